// Package addresses stores the shared addresses at which clients reach the cluster, and orders the nodes that may hold
// each.
package addresses
