// Package datadir is a node's data directory: which files are in it ([Dir]), who
// may use it, and to which cluster the node belongs ([Membership]).
//
// One process at a time holds it. What is written is there as a whole or not at
// all, whenever the power is cut, and what piccolo did not write is never touched.
package datadir
