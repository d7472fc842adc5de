package workload

import (
	"encoding/json"
	"time"

	"piccolo.io/piccolo/topology"
)

// The released fields, methods, constants and comparability of the types in aliases.go must keep compiling.
// scripts/apidiff cannot check them, because it does not follow an alias into another package.

// A literal {false: {}, CONDITION: {}} has a duplicate key, and does not compile, unless the condition is true.
type holds map[bool]struct{}

func isComparable[T comparable]() {}
func isString[T ~string]()        {}
func isUint8[T ~uint8]()          {}

var (
	_ **RecoveryKey = &new(Backups).Key
	_ *string       = &new(Backups).KeyFile
	_ *string       = &new(Backups).Fingerprint
	_ *[]Snapshot   = &new(Backups).Snapshots
	_ *[]HeldBackup = &new(Backups).Held
)

var (
	_            = isComparable[RecoveryKey]
	_ *string    = &new(RecoveryKey).Recipient
	_ *time.Time = &new(RecoveryKey).CreatedAt
	_ *string    = &new(RecoveryKey).OnMaster
)

var (
	_            = isComparable[Snapshot]
	_ *string    = &new(Snapshot).Path
	_ *int64     = &new(Snapshot).Revision
	_ *time.Time = &new(Snapshot).Time
	_ *int64     = &new(Snapshot).Bytes
)

var (
	_            = isComparable[Held]
	_ *int64     = &new(Held).Revision
	_ *uint64    = &new(Held).Epoch
	_ *time.Time = &new(Held).Time
	_ *int64     = &new(Held).Bytes
	_ *string    = &new(Held).Recipient
)

var (
	_            = isComparable[HeldBackup]
	_ *Held      = &new(HeldBackup).Held
	_ *string    = &new(HeldBackup).Node
	_ *string    = &new(HeldBackup).NodeName
	_ *string    = &new(HeldBackup).Path
	_ *int64     = &new(HeldBackup).Revision
	_ *uint64    = &new(HeldBackup).Epoch
	_ *time.Time = &new(HeldBackup).Time
	_ *int64     = &new(HeldBackup).Bytes
	_ *string    = &new(HeldBackup).Recipient
)

var (
	_                             = isComparable[MetricsEndpoint]
	_ *int                        = &new(MetricsEndpoint).Port
	_ *string                     = &new(MetricsEndpoint).Path
	_ func(MetricsEndpoint) error = MetricsEndpoint.Validate
)

var (
	_                  = isComparable[ScrapeRequest]
	_ *string          = &new(ScrapeRequest).Instance
	_ *MetricsEndpoint = &new(ScrapeRequest).Endpoint
)

var (
	_ *string                = &new(UsageHistory).Node
	_ *string                = &new(UsageHistory).Name
	_ *time.Time             = &new(UsageHistory).From
	_ *int                   = &new(UsageHistory).StepSeconds
	_ *map[string][]*float32 = &new(UsageHistory).Figures
)

var (
	_            = isComparable[LogRequest]
	_ *string    = &new(LogRequest).Container
	_ *bool      = &new(LogRequest).Follow
	_ *int       = &new(LogRequest).Tail
	_ *time.Time = &new(LogRequest).Since
	_ *time.Time = &new(LogRequest).Until
)

var (
	_            = isComparable[LogLine]
	_ *string    = &new(LogLine).Node
	_ *string    = &new(LogLine).NodeName
	_ *string    = &new(LogLine).Container
	_ *string    = &new(LogLine).App
	_ *string    = &new(LogLine).Service
	_ *int       = &new(LogLine).Slot
	_ *time.Time = &new(LogLine).Time
	_ *string    = &new(LogLine).Stream
	_ *string    = &new(LogLine).Text
)

var (
	_ *string                             = &new(ExecRequest).Container
	_ *[]string                           = &new(ExecRequest).Command
	_ *[]string                           = &new(ExecRequest).Env
	_ *string                             = &new(ExecRequest).User
	_ *string                             = &new(ExecRequest).WorkDir
	_ *bool                               = &new(ExecRequest).Stdin
	_ *bool                               = &new(ExecRequest).TTY
	_ *uint16                             = &new(ExecRequest).Rows
	_ *uint16                             = &new(ExecRequest).Cols
	_ *bool                               = &new(ExecRequest).OneOff
	_ *bool                               = &new(ExecRequest).NoEntrypoint
	_ func(ExecRequest) map[string]string = ExecRequest.Variables
)

var (
	_                            = isComparable[StreamRequest]
	_ **LogRequest               = &new(StreamRequest).Logs
	_ **ExecRequest              = &new(StreamRequest).Exec
	_ *string                    = &new(StreamRequest).Free
	_ **ScrapeRequest            = &new(StreamRequest).Scrape
	_ **FeatureRequest           = &new(StreamRequest).Feature
	_ func(StreamRequest) string = StreamRequest.Container
	_ func(StreamRequest) error  = StreamRequest.Validate
)

var (
	_ *string          = &new(FeatureRequest).Name
	_ *json.RawMessage = &new(FeatureRequest).Body
)

var (
	_ = isUint8[PieceKind]
	_ = holds{false: {}, PieceStdin == PieceKind(1): {}}
	_ = holds{false: {}, PieceStdout == PieceKind(2): {}}
	_ = holds{false: {}, PieceStderr == PieceKind(3): {}}
	_ = holds{false: {}, PieceClosed == PieceKind(4): {}}
	_ = holds{false: {}, PieceResize == PieceKind(5): {}}
	_ = holds{false: {}, PieceCredit == PieceKind(6): {}}
	_ = holds{false: {}, PieceEnd == PieceKind(7): {}}
)

var (
	_ *PieceKind = &new(Piece).Kind
	_ *[]byte    = &new(Piece).Data
	_ *uint16    = &new(Piece).Rows
	_ *uint16    = &new(Piece).Cols
	_ *uint32    = &new(Piece).Credit
	_ *StreamEnd = &new(Piece).End
)

var (
	_         = isComparable[StreamEnd]
	_ *int    = &new(StreamEnd).ExitCode
	_ *Fault  = &new(StreamEnd).Fault
	_ *string = &new(StreamEnd).Message
	_ *string = &new(StreamEnd).Hint
)

var (
	_ = isString[Fault]
	_ = holds{false: {}, FaultInvalid == Fault("invalid"): {}}
	_ = holds{false: {}, FaultNotFound == Fault("not-found"): {}}
	_ = holds{false: {}, FaultConflict == Fault("conflict"): {}}
	_ = holds{false: {}, FaultTooMany == Fault("too-many"): {}}
	_ = holds{false: {}, FaultUnavailable == Fault("unavailable"): {}}
	_ = holds{false: {}, FaultInterrupted == Fault("interrupted"): {}}
	_ = holds{false: {}, FaultFailed == Fault("failed"): {}}
)

type releasedWire interface {
	Send(Piece) error
	Receive() (Piece, error)
	Close() error
}

var (
	_ Wire         = releasedWire(nil)
	_ releasedWire = Wire(nil)
)

var (
	_                = isComparable[Open]
	_ *uint64        = &new(Open).ID
	_ *StreamRequest = &new(Open).Request
)

var (
	_ = isString[UpgradeState]
	_ = holds{false: {}, UpgradeRunning == UpgradeState("Running"): {}}
	_ = holds{false: {}, UpgradePaused == UpgradeState("Paused"): {}}
	_ = holds{false: {}, UpgradeStopped == UpgradeState("Stopped"): {}}
	_ = holds{false: {}, UpgradeDone == UpgradeState("Done"): {}}
)

var (
	_ = isString[StepState]
	_ = holds{false: {}, StepWaiting == StepState("Waiting"): {}}
	_ = holds{false: {}, StepFetching == StepState("Fetching"): {}}
	_ = holds{false: {}, StepPrepared == StepState("Prepared"): {}}
	_ = holds{false: {}, StepInstalling == StepState("Installing"): {}}
	_ = holds{false: {}, StepDone == StepState("Done"): {}}
	_ = holds{false: {}, StepFailed == StepState("Failed"): {}}
	_ = holds{false: {}, StepSkipped == StepState("Skipped"): {}}
)

var (
	_ *string                           = &new(Upgrade).ID
	_ *string                           = &new(Upgrade).Version
	_ *time.Time                        = &new(Upgrade).Built
	_ *string                           = &new(Upgrade).Key
	_ *bool                             = &new(Upgrade).Back
	_ *UpgradeState                     = &new(Upgrade).State
	_ *string                           = &new(Upgrade).Message
	_ *[]UpgradeStep                    = &new(Upgrade).Steps
	_ *map[string]UpgradeTarball        = &new(Upgrade).Tarballs
	_ *UpgradeGate                      = &new(Upgrade).Gate
	_ *int                              = &new(Upgrade).Voters
	_ *uint64                           = &new(Upgrade).Epoch
	_ *bool                             = &new(Upgrade).NewStore
	_ *string                           = &new(Upgrade).By
	_ *time.Time                        = &new(Upgrade).StartedAt
	_ *time.Time                        = &new(Upgrade).EndedAt
	_ func(Upgrade) string              = Upgrade.Title
	_ func(Upgrade) (UpgradeStep, bool) = Upgrade.Installing
)

var (
	_ *string        = &new(UpgradeStep).Node
	_ *string        = &new(UpgradeStep).Name
	_ *topology.Role = &new(UpgradeStep).Role
	_ *string        = &new(UpgradeStep).Arch
	_ *string        = &new(UpgradeStep).From
	_ *string        = &new(UpgradeStep).To
	_ *[]string      = &new(UpgradeStep).Restarts
	_ *StepState     = &new(UpgradeStep).State
	_ *string        = &new(UpgradeStep).Message
	_ *int           = &new(UpgradeStep).Attempt
	_ *time.Time     = &new(UpgradeStep).StartedAt
	_ *time.Time     = &new(UpgradeStep).EndedAt
)

var (
	_         = isComparable[UpgradeTarball]
	_ *string = &new(UpgradeTarball).Digest
	_ *int64  = &new(UpgradeTarball).Size
	_ *int64  = &new(UpgradeTarball).UnpackedSize
)

var (
	_                         = isComparable[UpgradeGate]
	_ *topology.Duration      = &new(UpgradeGate).Watch
	_ *topology.Duration      = &new(UpgradeGate).Timeout
	_ func(UpgradeGate) error = UpgradeGate.Validate
)

var (
	_ *string         = &new(UpgradeOrder).ID
	_ *string         = &new(UpgradeOrder).Version
	_ *time.Time      = &new(UpgradeOrder).Built
	_ *UpgradeTarball = &new(UpgradeOrder).Tarball
	_ *bool           = &new(UpgradeOrder).Install
	_ *uint64         = &new(UpgradeOrder).Epoch
	_ *UpgradeGate    = &new(UpgradeOrder).Gate
	_ *[]string       = &new(UpgradeOrder).Serve
)

var (
	_            = isComparable[UpgradeProgress]
	_ *string    = &new(UpgradeProgress).ID
	_ *StepState = &new(UpgradeProgress).State
	_ *string    = &new(UpgradeProgress).Message
)

var (
	_ *[]byte      = &new(UpgradeRequest).Manifest
	_ *[]byte      = &new(UpgradeRequest).Signature
	_ *UpgradeGate = &new(UpgradeRequest).Gate
	_ *[]string    = &new(UpgradeRequest).Except
)

var (
	_         = isComparable[ReleaseKey]
	_ *string = &new(ReleaseKey).ID
	_ *string = &new(ReleaseKey).Key
	_ *bool   = &new(ReleaseKey).BuiltIn
)

// The uses of those types in this package.
var (
	_ **MetricsEndpoint                     = &new(Service).Metrics
	_ **UpgradeOrder                        = &new(Plan).Upgrade
	_ **UpgradeProgress                     = &new(Report).Upgrade
	_ **Held                                = &new(Heartbeat).Held
	_ **Open                                = &new(Notice).Open
	_ func(string) (MetricsEndpoint, error) = ParseMetricsEndpoint
)
