// Package placement is the scheduler. It computes a Schedule (the plans and rollouts to write) from a Situation (the
// leader's view of the cluster). See DESIGN.md for the rules.
//
// The package is pure: it does no I/O, starts no goroutines, and depends only on workload and topology.
package placement
