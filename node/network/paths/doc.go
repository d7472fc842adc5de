// Package paths finds how a node reaches the others for the cluster's network: directly, through the routers
// before them, or by way of a third node.
package paths
