// Package planrelay lets nodes that are cut off from the masters pass their newest plans to each other.
//
// A neighbor stores a plan as a [SealedPlan], which is signed by a master and encrypted for the plan's node. A
// [Carrier] fetches the plans of other nodes while a master is reachable, keeps them across restarts, and serves them
// to nodes that have lost the masters. See DESIGN.md.
package planrelay
