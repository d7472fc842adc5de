// Package gossip implements the encrypted membership mesh between the nodes of a cluster. It is the only package that
// uses hashicorp/memberlist.
//
// A [Mesh] reports which nodes are alive, their metadata ([Meta]), and which nodes have failed or left. A reported
// failure is only a suspicion, because memberlist declares a node dead after any sufficiently long stall. Confirm it
// with [Mesh.Reach] before acting on it.
//
// On top of memberlist, the package redials known addresses until all views converge, distinguishes a graceful leave
// from a failure and an address change from a duplicate identity, and rotates keys without a restart. DESIGN.md
// explains why.
package gossip
