// Package node runs a Piccolo node inside another Go program.
//
// The packages below it form layers; docs/dev/architecture.md lists them.
package node

import (
	"context"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/daemon"
)

// Options configures a node.
type Options = config.Options

// Run runs the daemon of a node that belongs to a cluster, until ctx is canceled or the node leaves the cluster.
// It starts from the data directory and needs neither a master nor a network.
func Run(ctx context.Context, o Options) error { return daemon.Run(ctx, o) }
