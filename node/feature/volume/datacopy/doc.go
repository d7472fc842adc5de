// Package datacopy keeps temporary copies of a service's data on a node, each for one one-off container.
//
// A copy is a directory that a master fills between [Begin] and [Copy.Offer]. The node deletes it when the master gives
// up, when no container has claimed it within a minute, and when that container has been removed. Only the daemon's
// memory records which copies are in use, so the next daemon deletes whatever a crash has left.
package datacopy
