// Package replica stores the latest cluster backup on a sub, so that the cluster can be restored if all masters
// are lost.
package replica
