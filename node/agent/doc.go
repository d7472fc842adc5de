// Package agent implements the node agent, which runs on every node. It keeps a session with a master, reports the
// state of the node and its containers, and applies the latest plan.
//
// Containers are managed from the latest plan alone, whether or not a master is reachable. A plan is saved to disk
// before it is applied. The agent talks to a master only through [Uplink].
package agent
