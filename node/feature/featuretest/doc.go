// Package featuretest runs features on a real master with embedded etcd, behind the real REST handler, permission checks
// and audit log. The cluster has one node, named main, and runs no containers.
package featuretest
