//go:build lint

//lint:file-ignore SA1019 This file checks the deprecated names.

package config

import (
	"context"

	"piccolo.io/piccolo/node"
)

// The released fields and methods of package node's aliased types must keep compiling. scripts/apidiff cannot check
// them, because it does not follow an alias into another package.

var _ func(context.Context, Options) error = node.Run

func _(o Options) []any {
	return []any{
		o.DataDir, o.RunDir, o.PodmanSocket, o.PodmanRoot, o.APIPort, o.GossipPort, o.EtcdPeerPort, o.RegistryProxy, o.Link,
		o.NetworkRange, o.NoDiscovery, o.Level, o.Logger, o.CertificateLifetime, o.KeyringStep, o.ReplaceAfter, o.SeatLimit,
		o.PairPatience, o.Network, o.Streams, o.SnapshotEvery, o.Version, o.BuildTime, o.ReleaseKeys, o.Wall, o.Ready, o.Status,
		o.Alive, o.Stopping, o.Guard, o.ReadUpload, o.SubConsole, o.Tunnel, o.Start, o.Launch, o.BeginUpgrade,
		o.Validate, o.Socket, o.WithDefaults,
	}
}

func _(c node.CheckOptions, i node.InitOptions, j node.JoinOptions, r node.RestoreOptions) []any {
	return []any{
		c.Master, c.Fix,
		i.Options, i.Name, i.Cluster, i.Advertise, i.Labels,
		j.Options, j.Master, j.Token, j.Role, j.Name, j.Advertise, j.Labels, j.Progress,
		r.InitOptions, r.Backup, r.Key, r.Progress,
	}
}

func _(i node.InitResult, j node.JoinResult, r node.RestoreResult, k node.Known, v node.Verified) []any {
	return []any{
		i.NodeID, i.Name, i.Cluster, i.ClusterID, i.API, i.Fingerprint, i.JoinToken, i.JoinCommand, i.AdminToken, i.RecoveryKey, i.Warnings,
		j.NodeID, j.Name, j.Cluster, j.Role, j.Master, j.Already, j.Warnings,
		r.NodeID, r.Name, r.Cluster, r.ClusterID, r.API, r.Fingerprint, r.BackupTime, r.Records, r.Epoch, r.Subs, r.Masters,
		r.Replaced, r.Warnings,
		k.ID, k.Name, k.IP,
		v.Info, v.Opened, v.Records,
	}
}
