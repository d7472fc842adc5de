package workload

import (
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// This file keeps the released names of what has moved to subpackages. Piccolo's own code uses those directly.

// Types of package [upgradeplan].
type (
	UpgradeState    = upgradeplan.UpgradeState
	StepState       = upgradeplan.StepState
	Upgrade         = upgradeplan.Upgrade
	UpgradeStep     = upgradeplan.UpgradeStep
	UpgradeTarball  = upgradeplan.UpgradeTarball
	UpgradeGate     = upgradeplan.UpgradeGate
	UpgradeOrder    = upgradeplan.UpgradeOrder
	UpgradeProgress = upgradeplan.UpgradeProgress
	UpgradeRequest  = upgradeplan.UpgradeRequest
	ReleaseKey      = upgradeplan.ReleaseKey
)

// Constants of package [upgradeplan].
const (
	UpgradeRunning        = upgradeplan.UpgradeRunning
	UpgradePaused         = upgradeplan.UpgradePaused
	UpgradeStopped        = upgradeplan.UpgradeStopped
	UpgradeDone           = upgradeplan.UpgradeDone
	StepWaiting           = upgradeplan.StepWaiting
	StepFetching          = upgradeplan.StepFetching
	StepPrepared          = upgradeplan.StepPrepared
	StepInstalling        = upgradeplan.StepInstalling
	StepDone              = upgradeplan.StepDone
	StepFailed            = upgradeplan.StepFailed
	StepSkipped           = upgradeplan.StepSkipped
	DefaultUpgradeWatch   = upgradeplan.DefaultUpgradeWatch
	DefaultUpgradeTimeout = upgradeplan.DefaultUpgradeTimeout
)

// UpgradeRank calls [upgradeplan.UpgradeRank].
func UpgradeRank(role topology.Role, trial, leader bool) int {
	return upgradeplan.UpgradeRank(role, trial, leader)
}

// Types of package [backuprecord].
type (
	Backups     = backuprecord.Backups
	RecoveryKey = backuprecord.RecoveryKey
	Snapshot    = backuprecord.Snapshot
	Held        = backuprecord.Held
	HeldBackup  = backuprecord.HeldBackup
)

// Constants of package [backuprecord].
const (
	RecoveryKeyCheck = backuprecord.RecoveryKeyCheck
	HoldersWanted    = backuprecord.HoldersWanted
)

// Holders calls [backuprecord.Holders].
func Holders(subs []string) []string {
	return backuprecord.Holders(subs)
}

// Types of package [metrics].
type (
	MetricsEndpoint = metrics.MetricsEndpoint
	ScrapeRequest   = metrics.ScrapeRequest
	UsageHistory    = metrics.UsageHistory
)

// Constants of package [metrics].
const (
	MaxScrape = metrics.MaxScrape
)

// ParseMetricsEndpoint calls [metrics.ParseMetricsEndpoint].
func ParseMetricsEndpoint(text string) (MetricsEndpoint, error) {
	return metrics.ParseMetricsEndpoint(text)
}

// UsageFigures calls [metrics.UsageFigures].
func UsageFigures() [8]string {
	return metrics.UsageFigures()
}

// Types of package [streamproto].
type (
	LogRequest     = streamproto.LogRequest
	LogLine        = streamproto.LogLine
	ExecRequest    = streamproto.ExecRequest
	StreamRequest  = streamproto.StreamRequest
	FeatureRequest = streamproto.FeatureRequest
	PieceKind      = streamproto.PieceKind
	Piece          = streamproto.Piece
	StreamEnd      = streamproto.StreamEnd
	Fault          = streamproto.Fault
	Wire           = streamproto.Wire
	Open           = streamproto.Open
)

// Constants of package [streamproto].
const (
	AllLines         = streamproto.AllLines
	FromPiccolo      = streamproto.FromPiccolo
	MaxPiece         = streamproto.MaxPiece
	MaxLogText       = streamproto.MaxLogText
	MaxLogSources    = streamproto.MaxLogSources
	MaxNodeStreams   = streamproto.MaxNodeStreams
	PieceStdin       = streamproto.PieceStdin
	PieceStdout      = streamproto.PieceStdout
	PieceStderr      = streamproto.PieceStderr
	PieceClosed      = streamproto.PieceClosed
	PieceResize      = streamproto.PieceResize
	PieceCredit      = streamproto.PieceCredit
	PieceEnd         = streamproto.PieceEnd
	FaultInvalid     = streamproto.FaultInvalid
	FaultNotFound    = streamproto.FaultNotFound
	FaultConflict    = streamproto.FaultConflict
	FaultTooMany     = streamproto.FaultTooMany
	FaultUnavailable = streamproto.FaultUnavailable
	FaultInterrupted = streamproto.FaultInterrupted
	FaultFailed      = streamproto.FaultFailed
)
