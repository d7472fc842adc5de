package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/network"
)

// Member returns nil if the data directory belongs to a cluster. Otherwise it returns datadir.ErrNotMember or the error
// from reading the membership.
func Member(o config.Options) error {
	_, err := datadir.ReadMembership(o.WithDefaults().DataDir)
	return err
}

// Traces reports whether this machine has any node data that Reset would remove.
func Traces(o config.Options) (bool, error) {
	return datadir.Traces(o.WithDefaults().DataDir)
}

// Reset removes the node's identity, keys and cache and, on a master, the cluster's data. It leaves other files in the
// data directory alone, and fails if a daemon is using the directory.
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

// Clear removes the node's data and the cluster network from this machine. It unmounts protected volumes, and keeps
// their images and the list of anonymous volumes.
func Clear(ctx context.Context, o config.Options, dir *datadir.Dir) error {
	err := server.Stop(ctx, dir.Path())
	if len(o.Tunnel) > 0 {
		err = errors.Join(err, network.Remove(ctx))
	}
	if keepErr := anonymous.KeepList(dir.Path()); keepErr != nil {
		return errors.Join(err, keepErr)
	}
	return errors.Join(err, dir.Clear())
}
