package feature

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// A Host holds the master behind these interfaces. Go compiles the methods of a generic type again in each package
// that can reach the type, even through private fields, and the master's tables would cost each feature seconds.

// controlPlane is the part of [master.Master] that a Host uses.
type controlPlane interface {
	Add(c master.Controller)
	AddSet(k records.Kind, set records.Input, table mirror.Any, fence func() store.Op)
	RecordOptions() records.Options
	Notify(change master.Change)
	Fresh(ctx context.Context) error

	Self() string
	Date() (time.Time, bool)
	Epoch() workload.Epoch
	Topology() topology.ClusterTopology
	TopologyChanged()

	Nodes() []topology.Node
	PlanOf(node string) workload.Plan
	ReportOf(node string) workload.Report
	SignalWith(ctx context.Context, id string, signal topology.Signal, with ...store.Op) error
	StatsOf(ctx context.Context, nodes []topology.Node) map[string]workload.ContainerStats
	Usage() *usage.History

	LogEvent(e workload.Event)
	RaiseAlert(ctx context.Context, a workload.Alert) bool
	ClearAlert(ctx context.Context, id string) bool
	AcknowledgeAlert(ctx context.Context, id string) error

	JoinToken(ctx context.Context, id string) (_ auth.JoinRecord, spend store.Op, _ error)
	UpdateAdminToken(ctx context.Context, id string, change func(*auth.APIRecord) error) error
}

// appManager is the part of the master's manager of apps that a Host uses.
type appManager interface {
	Status
	Revisions
	Planner
	Images
	Deployer

	Replan()
	Standing() []workload.App
	Rollout(app string) (workload.AppRecord, workload.Rollout, bool)
	Candidates(app workload.App, services []string) []string
	Users(key string) []string
	Outlives(n topology.Node, app string) bool
	MissingData() []workload.LeftData
	File(kind workload.FileKind, name string) (workload.File, error)
}

// auditLog is the part of the master's audit log that a Host uses.
type auditLog interface {
	Attach(ctx context.Context, e auth.AuditEntry) (_ context.Context, detach func() (written bool))
}
