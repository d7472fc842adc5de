// Package workload defines the types that masters and nodes exchange: the Plan, which masters own, the Report, which
// nodes own, and the apps, services, instances and containers in them. Package placement decides where instances run.
//
// The package is pure: it does no I/O, starts no goroutines, and imports only topology and the standard library.
package workload
