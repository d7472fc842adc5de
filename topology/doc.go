// Package topology defines the core types of a Piccolo cluster: nodes, their roles, states, reasons and labels, and the
// cluster configuration.
//
// It imports only the standard library, performs no I/O and starts no goroutines, so any package may import it.
package topology
