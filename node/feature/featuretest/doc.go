// Package featuretest runs the API and features on a real master with embedded etcd, with the daemon's wiring,
// permission checks, audit log and event feed. The master's node is named main; a test can join subs and lose them. The
// nodes have no Podman and no gossip: for those, and for several masters, use package nodetest.
package featuretest
