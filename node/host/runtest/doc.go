// Package runtest runs one component of a node in a test, and waits for conditions. It imports no other component,
// so that every package's tests can use it. For whole clusters, see package nodetest.
package runtest
