// Package master implements the control plane. It admits nodes, stores their records and serves their sessions.
//
// The store is the source of truth. Every master mirrors it in memory and answers from the mirror. Data that changes
// constantly (heartbeats, usage) is never stored. Each state change is one transaction on one record, checked against
// the transition table in package topology, so any goroutine may make it.
//
// Subpackages implement the parts of the control plane, adapters.go connects them, and controller.go lists them.
// Features add their own controllers. The package never imports agent or api: they declare the interfaces they need.
package master
