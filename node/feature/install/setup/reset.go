package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/network"
)

// Member returns nil where the data directory belongs to a cluster, and
// datadir.ErrNotMember, or why that cannot be told, where not.
func Member(o config.Options) error {
	_, err := datadir.ReadMembership(o.WithDefaults().DataDir)
	return err
}

// Traces reports whether there is anything of a node on this machine that
// Reset would remove.
func Traces(o config.Options) (bool, error) {
	return datadir.Traces(o.WithDefaults().DataDir)
}

// Reset makes this machine belong to nothing: it removes the identity, the
// keys, the cache and, on a master, the cluster's data. It refuses while a
// daemon runs on the data directory. What else lies there stays.
func Reset(ctx context.Context, o config.Options) (err error) {
	o = o.WithDefaults()
	traces, err := Traces(o)
	if err != nil {
		return fmt.Errorf("reset node: %w", err)
	}
	if !traces {
		return nil
	}
	dir, _, err := datadir.Take(ctx, o.DataDir)
	if err != nil {
		return fmt.Errorf("reset node: %w", err)
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	if err := Clear(ctx, o, dir); err != nil {
		return fmt.Errorf("reset node: %w", err)
	}
	if err := os.Remove(filepath.Join(o.RunDir, config.SocketName)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("reset node: %w", err)
	}
	return nil
}

// Clear removes what a node has on this machine, the cluster's network too.
func Clear(ctx context.Context, o config.Options, dir *datadir.Dir) error {
	if len(o.Tunnel) == 0 {
		return dir.Clear()
	}
	return errors.Join(network.Remove(ctx), dir.Clear())
}
