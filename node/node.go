// Package node runs a Piccolo node inside another Go program.
//
// The packages below it form layers; docs/dev/architecture.md lists them.
package node

import (
	"context"
	"io"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/readiness"
)

// Options configures a node.
type Options = config.Options

// Run runs the daemon of a node that belongs to a cluster, until ctx is canceled or the node leaves the cluster.
// It starts from the data directory and needs neither a master nor a network.
func Run(ctx context.Context, o Options) error { return daemon.Run(ctx, o) }

// Defaults of Options.
//
// Deprecated: Leave an option empty to select its default.
const (
	DefaultCluster      = setup.DefaultCluster
	DefaultDataDir      = config.DefaultDataDir
	DefaultRunDir       = config.DefaultRunDir
	DefaultConfigFile   = config.DefaultConfigFile
	DefaultPodmanSocket = config.DefaultPodmanSocket
	DefaultAPIPort      = config.DefaultAPIPort
	DefaultGossipPort   = config.DefaultGossipPort
	DefaultEtcdPeerPort = config.DefaultEtcdPeerPort
	SocketName          = config.SocketName
	LinkAuto            = config.LinkAuto
)

// Errors of the setup functions.
//
// Deprecated: Set up nodes with the piccolo command.
var (
	ErrLocked    = datadir.ErrLocked
	ErrNotMember = datadir.ErrNotMember
	ErrMember    = datadir.ErrMember
	ErrNotReady  = preflight.ErrNotReady
)

// Options and results of the setup functions.
//
// Deprecated: Set up nodes with the piccolo command.
type (
	CheckOptions   = preflight.CheckOptions
	InitOptions    = setup.InitOptions
	InitResult     = setup.InitResult
	JoinOptions    = setup.JoinOptions
	JoinResult     = setup.JoinResult
	RestoreOptions = setup.RestoreOptions
	RestoreResult  = setup.RestoreResult
	Known          = setup.Known
	Verified       = setup.Verified
)

// Check runs the readiness checks on this machine.
//
// Deprecated: Run piccolo check.
func Check(ctx context.Context, o Options, c CheckOptions) (readiness.Report, []readiness.FixResult, error) {
	return preflight.Check(ctx, o, c)
}

// Init creates a cluster with this machine as its first master.
//
// Deprecated: Run piccolo init.
func Init(ctx context.Context, o InitOptions) (InitResult, error) { return setup.Init(ctx, o) }

// Join adds this machine to a cluster.
//
// Deprecated: Run piccolo join.
func Join(ctx context.Context, o JoinOptions) (JoinResult, error) { return setup.Join(ctx, o) }

// Restore recreates a cluster from a backup.
//
// Deprecated: Run piccolo backup restore.
func Restore(ctx context.Context, o RestoreOptions) (RestoreResult, error) {
	return setup.Restore(ctx, o)
}

// VerifyBackup checks a backup, and its encrypted contents if key is not nil.
//
// Deprecated: Run piccolo backup verify.
func VerifyBackup(ctx context.Context, r io.Reader, key *clusterbackup.Key) (Verified, error) {
	return setup.VerifyBackup(ctx, r, key)
}

// Reset deletes this machine's node data.
//
// Deprecated: Run piccolo reset.
func Reset(ctx context.Context, o Options) error { return setup.Reset(ctx, o) }

// Member returns nil if this machine belongs to a cluster.
//
// Deprecated: Run piccolo status.
func Member(o Options) error { return setup.Member(o) }

// Traces reports whether the data directory contains node data.
//
// Deprecated: Run piccolo status.
func Traces(o Options) (bool, error) { return setup.Traces(o) }
