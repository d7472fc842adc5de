// Package planrelay lets nodes that are cut off together hand each other the newest
// plans of the masters.
//
// A plan is its node's alone: a neighbour carries it as a SealedPlan, which only that
// node can open and only a master can have written. A Carrier fetches those of the
// others while a master is there, keeps them over a restart, and answers a node
// that has lost the masters and asks for what is newer than its own. See DESIGN.md.
package planrelay
