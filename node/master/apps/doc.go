// Package apps stores apps with their revisions, secrets, configs and images, and derives the nodes' plans from them.
//
// Every master serves reads and accepts changes. Only the leader places instances ([Manager.Lead]). Package placement
// computes the plans from a snapshot of the cluster, and they are written in one transaction that fails if the snapshot
// is stale.
package apps
