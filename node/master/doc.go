// Package master is the control plane that runs on masters: it lets nodes in
// (registrar), keeps their records, and takes what they say over their sessions.
//
// The store's records are the truth. Every master mirrors them in memory and
// answers from the mirror; what changes all the time (heartbeats, figures)
// lives only in memory. A change of state is one transaction on one record
// that goes through the table in package topology, so that it does not matter
// which goroutine makes it.
//
// What has a purpose of its own has a room, which this package binds (adapters.go):
//
//	mirror     the store's records in memory, and how new they are
//	sessions   how the nodes are reached, from any master
//	validate   what nodes say, before anybody believes it
//	monitor    whether the nodes live, and what state that makes
//	apps       what people want to run, and where it runs
//	membership who is a master, who of them votes, and self-repair
//	history    what has happened, and who changed what
//	loop       how these wait, and try again
//
// The package never imports agent or api: what they need of it they declare
// as interfaces, and package node wires them together.
package master
