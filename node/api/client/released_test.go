package client_test

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/workload"
)

// The released declarations that use the aliased types of package workload must keep compiling. scripts/apidiff cannot
// check them, because it does not follow an alias into another package.

var _ func(string, workload.StreamEnd) error = api.FromStreamEnd
var _ func(error) workload.StreamEnd = api.ToStreamEnd
var _ func(api.Streams, context.Context, string, workload.StreamRequest) (workload.Wire, error) = api.Streams.OpenStream
var _ func(api.StreamHub, context.Context, string, string, uint64, workload.Wire) error = api.StreamHub.AcceptStream
var _ func(api.StreamHub, context.Context, string, string, workload.StreamRequest) (workload.Wire, error) = api.StreamHub.RelayStream
var _ *workload.LogRequest = &new(api.AppLogRequest).LogRequest
var _ *workload.ExecRequest = &new(api.Command).Request
var _ op.Op[api.Command, workload.Wire] = api.RunInContainer
var _ op.Op[api.Terminal, workload.Wire] = api.OpenTerminal

var _ func(api.Backups, context.Context) (workload.Backups, error) = api.Backups.List
var _ func(api.Backups, context.Context, string, bool) (workload.RecoveryKey, error) = api.Backups.SetKey
var _ op.Op[op.None, workload.Backups] = api.ListBackups
var _ op.Op[api.RecoveryKeyRequest, workload.RecoveryKey] = api.SetRecoveryKey

var _ func(api.UsageHistory, string, time.Duration) workload.UsageHistory = api.UsageHistory.UsageSince
var _ op.Op[api.UsageQuery, []workload.UsageHistory] = api.GetUsage

var _ *workload.UpgradeRequest = &new(api.UpgradeStart).Request
var _ op.Op[op.None, workload.Upgrade] = api.GetUpgrade
var _ op.Op[api.UpgradeStart, workload.Upgrade] = api.StartUpgrade
var _ op.Op[op.None, workload.Upgrade] = api.PauseUpgrade
var _ op.Op[op.None, workload.Upgrade] = api.ResumeUpgrade
var _ op.Op[api.UpgradeOptions, workload.Upgrade] = api.UndoUpgrade
var _ op.Op[op.None, []workload.ReleaseKey] = api.ListReleaseKeys
var _ op.Op[api.TrustRequest, workload.ReleaseKey] = api.TrustKey

var _ func(*client.Agent, context.Context, string, uint64) (workload.Wire, error) = (*client.Agent).Stream
var _ func(*client.Agent, context.Context, string, workload.StreamRequest) (workload.Wire, error) = (*client.Agent).RelayStream
var _ func(*client.HTTP, context.Context, string, workload.LogRequest, func(workload.LogLine) error) (bool, error) = (*client.HTTP).Logs
var _ func(*client.HTTP, context.Context, string, string, workload.LogRequest, func(workload.LogLine) error) (bool, error) = (*client.HTTP).AppLogs
var _ func(*client.HTTP, context.Context, string, workload.ExecRequest, client.Terminal) (int, error) = (*client.HTTP).Exec

var _ func(*client.HTTP, context.Context) (client.Answer[workload.Backups], error) = (*client.HTTP).Backups
var _ func(*client.HTTP, context.Context, string, bool) (workload.RecoveryKey, error) = (*client.HTTP).SetRecoveryKey

var _ func(*client.HTTP, context.Context, time.Duration) ([]workload.UsageHistory, error) = (*client.HTTP).Usage

var _ func(*client.HTTP, context.Context) (workload.Upgrade, error) = (*client.HTTP).Upgrade
var _ func(*client.HTTP, context.Context, workload.UpgradeRequest, bool) (workload.Upgrade, error) = (*client.HTTP).StartUpgrade
var _ func(*client.HTTP, context.Context) (workload.Upgrade, error) = (*client.HTTP).PauseUpgrade
var _ func(*client.HTTP, context.Context) (workload.Upgrade, error) = (*client.HTTP).ResumeUpgrade
var _ func(*client.HTTP, context.Context) (workload.Upgrade, error) = (*client.HTTP).UndoUpgrade
var _ func(*client.HTTP, context.Context) (workload.Upgrade, error) = (*client.HTTP).PlanUndoUpgrade
var _ func(*client.HTTP, context.Context) ([]workload.ReleaseKey, error) = (*client.HTTP).ReleaseKeys
var _ func(*client.HTTP, context.Context, string) (workload.ReleaseKey, error) = (*client.HTTP).TrustKey

var _ func(workload.StreamRequest) *piccolov1.StreamRequest = piccolov1.FromStreamRequest
var _ func(*piccolov1.StreamRequest) workload.StreamRequest = (*piccolov1.StreamRequest).ToStreamRequest
var _ func(workload.Piece) *piccolov1.StreamPiece = piccolov1.FromPiece
var _ func(*piccolov1.StreamPiece) workload.Piece = (*piccolov1.StreamPiece).ToPiece
