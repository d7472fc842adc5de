// Package history makes snapshots of protected volumes, backs them up and restores them.
//
// The history of a disk is in the logs of its nodes: see package chain. It stays on a node when that node's role
// changes, so the masters ask all of them and store nothing about it. Every restore is the same: a base and frames flow
// from a node or a target through a master, and the receiving node replays them into a new image. That image then
// replaces the writer's in a new epoch, or is only read.
package history
