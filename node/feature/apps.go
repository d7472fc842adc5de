package feature

import (
	"context"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/node/workload/keptproject"
	"piccolo.io/piccolo/node/workload/placement"
)

// These interfaces are the parts of [apps.Manager] that features may use. Its methods have the documentation.

// Status reports the state of apps and their instances.
type Status interface {
	Apps() []workload.AppStatus
	Overview() ([]workload.AppStatus, []workload.InstanceStatus)
	Instances(app string) []workload.InstanceStatus
	Placed(app string) []workload.InstanceStatus
	State(name string) (apps.State, bool)
	States() (out []apps.State)
	Paths() map[string]workload.KeptPaths
	AwaitsJob(app string) bool
	Removals() uint64
	Files(kind workload.FileKind) []workload.File
}

// Revisions reads what was deployed.
type Revisions interface {
	App(name string) (workload.AppRecord, workload.App, error)
	Revisions(name string) []workload.App
	Original(ctx context.Context, app string) (string, error)
	Project(ctx context.Context, revision workload.App) (*keptproject.Project, error)
	PinnedServices(ctx context.Context, revision workload.App) ([]string, error)
	Running(name string) (workload.App, error)
	FileOf(revision workload.App, kind workload.FileKind, name string) (workload.File, error)
}

// Planner computes what a change would do, and changes nothing.
type Planner interface {
	TryApp(app workload.App, changes []string) (placement.Schedule, []string, error)
	Situation() (placement.Situation, error)
	SituationWith(app workload.App) (placement.Situation, error)
	Adapt(app workload.App) (workload.App, []string)
	Unbalanced(all bool) (services, rollingOut []string, err error)
	RebalanceSetting() string
}

// Images resolves and pins images.
type Images interface {
	Images() []workload.Image
	Image(r imageref.Ref) (workload.Image, bool)
	FindImage(ref string) (found workload.Image, ok bool)
	SameImage(a, b workload.Image) bool
	Resolve(ctx context.Context, r imageref.Ref) (workload.Image, error)
	PutImage(ctx context.Context, i workload.Image) (workload.Image, bool, error)
	Repin(s *workload.Service, to workload.Image) error
}

// Deployer changes apps. It checks no permissions and writes no audit entries.
type Deployer interface {
	PutApp(ctx context.Context, app workload.App, c apps.Change) (workload.App, bool, error)
	ReviseApp(
		ctx context.Context,
		name string,
		c apps.Change,
		edit func(*workload.App) error,
	) (workload.App, bool, error)
	EditApp(
		ctx context.Context,
		name string,
		c apps.Change,
		edit func(*workload.AppRecord, workload.Rollout) error,
	) (workload.AppRecord, error)
	Restart(ctx context.Context, app string, c apps.Change, services ...string) error
	SetReplicas(ctx context.Context, app string, c apps.Change, service string, n int) error
	ForgetPath(ctx context.Context, key, node string) error
}

// Status returns the master's Status.
func (h *Host) Status() Status { return h.apps }

// Revisions returns the master's Revisions.
func (h *Host) Revisions() Revisions { return h.apps }

// Planner returns the master's Planner.
func (h *Host) Planner() Planner { return h.apps }

// Images returns the master's Images.
func (h *Host) Images() Images { return h.apps }

// Deployer returns the master's Deployer.
func (h *Host) Deployer() Deployer { return h.apps }

// File returns a secret or config with its content.
func (h *Host) File(kind workload.FileKind, name string) (workload.File, error) {
	return h.apps.File(kind, name)
}
