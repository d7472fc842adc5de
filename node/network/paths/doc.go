// Package paths finds the route from this node to each other node on the cluster network: direct, through NAT, or
// relayed by a third node.
package paths
