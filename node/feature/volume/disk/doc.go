// Package disk is the control plane of protected volumes. It groups volumes into mirrored disks, chooses their nodes,
// and drives the rules of package state. Records reach the nodes in plans, and statuses return in reports.
//
// The leader runs two loops. The first only applies [state.Step], so that a failover never waits for a node. The second
// follows the apps: it creates, grows and dissolves disks, and may call nodes for that.
package disk
