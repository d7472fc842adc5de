// Package upgrade moves a cluster to another release, one node at a time, and rolls a node back if the
// new binary fails.
//
// On the masters, manager.go serves the API. plan.go orders the nodes and advance.go computes the next state; both are
// pure. The state is a single record, so any new leader can continue.
//
// The [Installer] runs in the daemon: it executes the order in the node's plan and reports progress. [Begin] and
// [Watch] run outside the daemon, in a copy of the binary that is known to work. See DESIGN.md for details.
package upgrade
