// Package datadir manages a node's data directory ([Dir]) and its record of cluster membership ([Membership]).
//
// Only one process can hold the directory at a time. Writes are atomic, even across a power failure, and files that
// Piccolo did not write are never touched.
package datadir
