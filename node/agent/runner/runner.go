package runner

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/lean"
)

// Podman is the part of the container engine that a Runner uses.
type Podman interface {
	Inspect(ctx context.Context, id string) (podman.Container, error)
	Create(ctx context.Context, s podman.Spec) (string, error)
	Init(ctx context.Context, id string) error
	InitVolumes(ctx context.Context, id string, mounts []podman.Mount, keep bool) error
	Route(ctx context.Context, id string, r podman.Routes) error
	CorrectNames(ctx context.Context, id string, n podman.Names) error
	Start(ctx context.Context, id string) error
	Stop(ctx context.Context, id string, grace time.Duration) error
	Remove(ctx context.Context, id string, force, volumes bool) error
	Exec(ctx context.Context, id string, o podman.ExecOptions) (int, error)

	Image(ctx context.Context, ref string) (podman.Image, error)
	Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(line string)) (podman.Image, error)

	EnsureNetwork(ctx context.Context, n podman.Network) (podman.Network, error)
	Networks(ctx context.Context) ([]podman.Network, error)
	RemoveNetwork(ctx context.Context, name string) error
	EnsureVolume(ctx context.Context, v podman.Volume) (podman.Volume, error)
	Volumes(ctx context.Context) ([]podman.Volume, error)
	RemoveVolume(ctx context.Context, name string) error
	Displaced(ctx context.Context, ports []podman.Port, refused bool) (bool, error)

	Healthcheck(
		ctx context.Context, c podman.Container, test []string, timeout time.Duration,
	) (podman.HealthResult, error)
	// WasHealthy reports whether the container's current run has passed a check.
	WasHealthy(c podman.Container) bool
	// CheckReady is like Healthcheck for a ready probe. WasReady reports whether the current run passed its last one.
	CheckReady(
		ctx context.Context, c podman.Container, test []string, timeout time.Duration,
	) (podman.HealthResult, error)
	WasReady(c podman.Container) bool
	Logs(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
}

// Options configures a Runner. Fields without a documented default are required.
type Options struct {
	// Cluster is the ID of the cluster that owns the containers.
	Cluster string
	Podman  Podman
	// Host returns the node's address for hints. It must not block. Optional.
	Host func() string
	// Files provides secrets and configs.
	Files Files
	// Paths checks the host paths that instances mount. If nil, no path is considered missing.
	Paths *hostpath.Paths
	// Silent is how long the node has been without contact with a master when Run is called.
	Silent time.Duration
	// Unfinished and Completed are the results of the previous Runner's methods of the same names.
	Unfinished, Completed []string
	// Anonymous is the value last passed to KeepAnonymous, which saves it to disk. Both are optional.
	Anonymous     Anonymous
	KeepAnonymous func(Anonymous) error
	// HookDir, if set, holds the progress of hooks, which is valid while BootID is the same.
	HookDir, BootID string
	// HookFailed reports a failed pre_stop hook, which no status shows. It must not block.
	HookFailed func(i workload.Instance, why workload.Text)
	// Clock must keep counting while the machine is suspended.
	Clock Clock
	// Guard stops exclusive containers if this process fails to. Optional.
	Guard Guard
	// Kill kills a container's main process without Podman. The default sends SIGKILL.
	Kill func(c podman.Container) error
	// Exited reports whether a container's main process is gone, without Podman. Optional.
	Exited func(pid int) bool
	// OOMKills returns how many processes the kernel has killed for lack of memory. It must not block. Optional.
	OOMKills func() uint64
	// Drain blocks until traffic is no longer routed to an instance that is being removed.
	Drain func(ctx context.Context, i workload.Instance)
	// MetElsewhere reports whether an instance on another node satisfies a dependency of app. It must not
	// block. Optional.
	MetElsewhere func(app string, d workload.Dependency) bool
	// Starting is called before each start of a container. Optional.
	Starting func(podman.Container)
	// EnsureParent is called with the parent interface of each macvlan or ipvlan network before it is used. Optional.
	EnsureParent func(name string) error
	// Unverified reports whether a power cut may have interrupted the pull of an image. Optional.
	Unverified func(image string) bool
	// Settle flushes Podman's storage to disk.
	Settle func(ctx context.Context) error
	// Now returns the wall-clock time for status timestamps.
	Now func() time.Time
	// OnChange is called when Statuses, Volumes, Networks or Shares change. It must not block.
	OnChange func()
	Logger   *slog.Logger

	// strict, if set, is called on an invalid state transition.
	strict func(error)
}

// Runner runs the instances of a node's plan. Create it with New and call Run once.
type Runner struct {
	opts                                   Options
	pulls, starts, stops, checks, inspects *semaphore.Weighted
	news                                   chan func()
	wake                                   chan struct{}
	operations                             sync.WaitGroup
	first                                  chan struct{}   // see Listed
	ctx                                    context.Context // set by Run
	id                                     string          // see labelOneOff

	// homing keeps a home volume from being removed before its container exists. Podman would create an empty one.
	homing sync.RWMutex
	// anonymous is replaced under editing, never modified. unsaved is its value until that is on disk, and saving
	// serializes the writes.
	anonymous, unsaved atomic.Pointer[Anonymous]
	editing, saving    sync.Mutex
	keeper             Keeper // may be nil

	// mu guards the inputs and outputs shared with other goroutines.
	mu                    sync.Mutex
	pending               inbox
	statuses              []workload.InstanceStatus
	running               []podman.Container
	volumes               []string
	shares                workload.Shares
	networkNames          []string
	unfinished, completed []string
	pauses                []*pause

	// The remaining fields belong to the main loop.
	units   map[string]*unit
	order   []*unit // sorted by ID
	planned bool
	older   bool
	up      bool
	// pictured means that a snapshot has arrived, and begun that first is closed.
	pictured, begun bool
	seen            bool // a snapshot with Up set has arrived
	picture         []podman.Container
	suspended       []string // instance IDs; see Suspend
	jobs            []*job
	queued          []queuedOneOff
	claimData       ClaimData
	hooks           map[string]hookRecord // by container ID
	enabled         map[string]bool       // see Enable
	lease           lease
	now             time.Duration
	next            time.Duration // earliest deadline, or 0 for none
	turns           int           // counts unit state changes
	// inherited is the first picture, which shows what earlier daemons started.
	inherited []podman.Container
	// adoptUntil is how long replaced containers of jobs wait for their runs to be resumed. See awaitsAdoption.
	adoptUntil time.Duration
	// impaired holds the reasons passed to Impair, by dependency and container ID.
	impaired map[string]map[string]string
	// addresses is the last argument of SetAddresses.
	addresses map[netip.Addr]bool
	// imagesChecked records when each image was last verified.
	imagesChecked map[string]time.Duration
	// surveying means that volumes and networks are being listed, and surveyAgain that they may have changed since.
	surveying, surveyAgain bool
	listed                 []string // names of all volumes in the last survey
	// pathChanges counts change notifications from Options.Paths.
	pathChanges int
	// compared holds, by app/name, the network definitions already compared with Podman's networks. comparing means
	// that a comparison is in progress; the next one waits until compareAt.
	compared  map[string]string
	comparing bool
	// joined holds, by app/name, the Podman names of changed networks that another app still uses.
	joined    map[string]string
	compareAt time.Duration
	// unsettled means that Podman has written data since the last sync started, and settling that a sync is in
	// progress.
	unsettled, settling bool
	guarded             guarded
	unseen              []string // remaining entries of Options.Unfinished
	unclaimed           []string // remaining entries of Options.Completed, kept until the latest plan is known
}

// inbox collects inputs until the main loop reads them. Newer values replace older ones.
type inbox struct {
	plan     []workload.Instance
	planned  bool
	older    bool // the plan is stale
	snapshot *podman.Snapshot
	acked    *lease
	// expected holds the argument of Expect.
	expected []workload.Instance
	// answered is the send time of the latest heartbeat that a master answered.
	answered time.Duration
	// suspended and again hold local stop and restart requests.
	suspended *[]string
	again     []string
	// jobs and enabled hold the arguments of RunJob and Enable.
	jobs    []*job
	enabled map[string]bool
	// canceled lists the jobs whose Canceled has been closed.
	canceled []*job
	// networks and volumes mean that those of Podman may have changed.
	networks, volumes bool
	// addresses holds the argument of SetAddresses.
	addresses map[netip.Addr]bool
	// outdated holds the reasons passed to Recreate, by container ID.
	outdated map[string]string
	// impaired holds the arguments of Impair.
	impaired map[string]map[string]string
}

// New returns a Runner without starting it. Options.Cluster is required, or the Runner would claim unmanaged
// containers.
func New(o Options) (*Runner, error) {
	if o.Cluster == "" {
		return nil, errors.New("runner: Cluster is required")
	}
	if o.Kill == nil {
		o.Kill = killContainer
	}
	w := &Runner{
		opts:          o,
		id:            rand.Text(),
		unseen:        slices.Clone(o.Unfinished),
		unclaimed:     slices.Clone(o.Completed),
		completed:     o.Completed,
		units:         map[string]*unit{},
		imagesChecked: map[string]time.Duration{},
		joined:        map[string]string{},
		news:          make(chan func()),
		first:         make(chan struct{}),
		wake:          make(chan struct{}, 1),
		pulls:         semaphore.NewWeighted(maxPulls),
		starts:        semaphore.NewWeighted(maxStarts),
		stops:         semaphore.NewWeighted(maxStops),
		checks:        semaphore.NewWeighted(maxChecks),
		inspects:      semaphore.NewWeighted(maxInspects),
		shares:        o.Paths.Shares(),
		impaired:      map[string]map[string]string{},
	}
	w.hooks = loadHooks(o)
	w.anonymous.Store(new(o.Anonymous))
	return w, nil
}

// Apply sets the instances that the node should run. They must have passed Validate. No container is touched before the
// first call. older marks a stale plan, used when the latest one cannot be read; containers in slots that it lacks are
// left unchanged.
func (w *Runner) Apply(instances []workload.Instance, older bool) {
	w.changed(func(in *inbox) {
		in.plan = slices.Clone(instances)
		in.planned = true
		in.older = older
	})
}

// Expect announces the instances of a plan that is still being saved. If one is new, Podman's service, which exits when
// idle, starts in the meantime. Nothing changes before Apply.
func (w *Runner) Expect(instances []workload.Instance) {
	w.changed(func(in *inbox) { in.expected = slices.Clone(instances) })
}

// wakePodman sends Podman a cheap query if one of the expected instances is new.
func (w *Runner) wakePodman(expected []workload.Instance) {
	isNew := func(i workload.Instance) bool { return w.units[i.ID] == nil }
	if !w.up || !slices.ContainsFunc(expected, isNew) {
		return
	}
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		_, _ = w.opts.Podman.Networks(ctx) // the instance's own requests report a failure
	})
}

// Validate checks that the instances have their required fields and unique IDs.
func Validate(instances []workload.Instance) error {
	seen := map[string]bool{}
	for _, i := range instances {
		switch {
		case i.ID == "" || i.App == "" || i.Service == "" || i.Spec.Image == "":
			return fmt.Errorf("instance %q has no id, app, service or image", i.ID)
		case seen[i.ID]:
			return fmt.Errorf("duplicate instance %q", i.ID)
		}
		seen[i.ID] = true
	}
	return nil
}

// Observe passes a Podman snapshot to the Runner.
func (w *Runner) Observe(s podman.Snapshot) { w.changed(func(in *inbox) { in.snapshot = &s }) }

// Acknowledged records that a master acknowledged the heartbeat sent at Clock time sent. The node's lease is valid for
// lasts from that time; 0 grants no lease. The masters' plan as of that heartbeat must already have been passed to
// Apply.
func (w *Runner) Acknowledged(sent, lasts time.Duration) {
	w.changed(func(in *inbox) { in.acked = &lease{heard: true, sent: sent, lasts: lasts} })
}

// MasterSeen records that a master answered the heartbeat sent at Clock time sent. It grants no lease, but resets the
// StopAfter timeout of instances.
func (w *Runner) MasterSeen(sent time.Duration) {
	w.changed(func(in *inbox) { in.answered = max(in.answered, sent) })
}

func (w *Runner) changed(f func(*inbox)) {
	w.mu.Lock()
	f(&w.pending)
	w.mu.Unlock()
	wake.Up(w.wake)
}

// Listed returns a channel that is closed once the first snapshot has been processed, even if Podman is down. Until
// then, Statuses is incomplete.
func (w *Runner) Listed() <-chan struct{} { return w.first }

// Statuses returns the status of the planned instances and of those still being removed, sorted by ID.
func (w *Runner) Statuses() []workload.InstanceStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.statuses
}

// Running returns the containers of the instances that Statuses shows as running. They can be newer than the last
// snapshot.
func (w *Runner) Running() []podman.Container {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.running
}

// Volumes returns the sorted names of Podman's volumes, except anonymous ones.
func (w *Runner) Volumes() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.volumes
}

// Networks returns the sorted names of Podman's networks. Podman always has at least one, so an empty result means
// unknown.
func (w *Runner) Networks() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.networkNames
}

// Shares returns the node's network file systems.
func (w *Runner) Shares() workload.Shares {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.shares
}

// NetworksChanged notifies the Runner that Podman's networks may have changed.
func (w *Runner) NetworksChanged() { w.changed(func(in *inbox) { in.networks = true }) }

// Run runs the main loop until ctx is done. It then stops the exclusive instances, because it can no longer enforce the
// lease. Other instances keep running.
func (w *Runner) Run(ctx context.Context) error {
	operations, cancel := context.WithCancel(ctx)
	defer w.operations.Wait()
	defer cancel()
	w.ctx = operations
	alarm, err := w.opts.Clock.Alarm()
	if err != nil {
		return fmt.Errorf("run the plan's instances: %w", err)
	}
	defer alarm.Close()
	w.lease.began = w.opts.Clock.Now()
	w.lease.before = w.opts.Silent
	for {
		w.step()
		alarm.Set(w.next)
		select {
		case <-ctx.Done():
			cancel()
			w.operations.Wait()
			w.stopExclusive()
			return nil
		case <-w.wake:
		case f := <-w.news:
			w.now = w.opts.Clock.Now()
			f()
		case <-w.opts.Paths.Changed():
			w.pathChanges++
			w.compareVolumes()
			w.compareShares()
		case <-alarm.C():
		}
	}
}

// step reads the inbox and reconciles all units until their states stop changing.
func (w *Runner) step() {
	w.now = w.opts.Clock.Now()
	w.next = 0
	w.read()
	w.updateFencer()
	if w.adoptUntil == 0 && w.planned && w.seen {
		w.adoptUntil = w.now + briefRun
	}
	for _, u := range w.order {
		w.recordAnonymousOf(u)
	}
	for before := -1; w.planned && before != w.turns; {
		before = w.turns
		w.next = 0
		for _, j := range slices.Clone(w.jobs) {
			w.supervise(j)
		}
		for _, u := range w.byPriority() {
			w.expiry(u)
			if w.up {
				w.decide(u)
			} else {
				w.observeDirectly(u)
			}
			w.interruptPause(u)
			w.killOverdue(u)
		}
	}
	w.admitQueued()
	w.syncStorage()
	w.compareNetworks()
	changed := w.publish()
	if w.pictured && !w.begun {
		w.begun = true
		changed = true
		close(w.first)
	}
	if changed {
		w.opts.OnChange()
	}
}

// read processes and clears the inbox.
func (w *Runner) read() {
	w.mu.Lock()
	in := w.pending
	w.pending = inbox{}
	w.mu.Unlock()
	w.readLease(in)
	if in.planned {
		w.older = in.older
		w.plan(in.plan)
	}
	w.readLocal(in)
	w.readRepairs(in)
	w.readAddresses(in)
	w.jobs = append(w.jobs, in.jobs...)
	for _, j := range in.canceled {
		j.canceled = true
	}
	if in.enabled != nil {
		w.enabled = in.enabled
	}
	if in.snapshot != nil {
		w.setObserved(*in.snapshot)
		w.pictured = true
	}
	if in.planned && in.snapshot == nil && w.up {
		w.assign(false)
	}
	w.wakePodman(in.expected)
	if in.networks {
		for _, u := range w.order {
			u.routed = time.Time{} // so that restoreRoutes sets them again
		}
	}
	if (in.networks || in.volumes) && w.up {
		w.survey()
	}
}

// plan updates the units from a new plan.
func (w *Runner) plan(instances []workload.Instance) {
	if !w.planned && w.up {
		defer w.survey()
	}
	w.planned = true
	wanted := map[string]bool{}
	var adopted []workload.Instance
	for _, i := range instances {
		wanted[i.ID] = true
		u := w.unit(i.ID)
		if u.want == nil && u.ctr != nil {
			adopted = append(adopted, i)
		}
		if u.want == nil || u.want.DataOn != i.DataOn || !maps.Equal(u.want.Homes, i.Homes) {
			u.missingAt = -1 // force a new path check
		}
		w.endBackOff(u, i)
		u.want = &i
		u.was = &i
	}
	w.markCompleted()
	for id, u := range w.units {
		if !wanted[id] {
			u.want = nil
			if !u.held() && u.hint == nil && !u.uncertain {
				w.forget(u)
			}
		}
	}
	w.redefineNetworks()
	w.forgetComparisons(adopted)
}

// unit returns the unit for id, creating it if necessary.
func (w *Runner) unit(id string) *unit {
	u := w.units[id]
	if u == nil {
		u = newUnit(id)
		u.oomKills = w.oomKills()
		u.asked = w.begun // the snapshot may still show the container of a deleted unit with this ID
		w.units[id] = u
		w.reorder()
		w.signal(u, workload.LifePlanned, noReason)
	}
	return u
}

func (w *Runner) reorder() {
	w.order = lean.SortedFunc(maps.Values(w.units), func(a, b *unit) int { return strings.Compare(a.id, b.id) })
}

// publish updates the results of Statuses and Running, and reports whether the former changed.
func (w *Runner) publish() (changed bool) {
	w.updateUnfinished()
	w.updateCompleted()
	statuses := make([]workload.InstanceStatus, 0, len(w.order))
	var running []podman.Container
	for _, u := range w.order {
		s := w.status(u)
		statuses = append(statuses, s)
		if s.State.Runs() && u.ctr != nil && u.ctr.State == podman.StateRunning {
			running = append(running, *u.ctr)
		}
	}
	w.mu.Lock()
	changed = !reflect.DeepEqual(statuses, w.statuses) && len(statuses)+len(w.statuses) > 0
	w.statuses = statuses
	w.running = running
	w.mu.Unlock()
	return changed
}

// Suspend keeps the given instances stopped at the local user's request, regardless of the plan. It replaces the set
// from the previous call.
func (w *Runner) Suspend(ids []string) { w.changed(func(in *inbox) { in.suspended = &ids }) }

// Restart restarts the given instances at the local user's request. Failed instances are retried immediately. Instances
// that may not run are skipped.
func (w *Runner) Restart(ids []string) {
	w.changed(func(in *inbox) { in.again = append(in.again, ids...) })
}

// readLocal processes local stop and restart requests.
func (w *Runner) readLocal(in inbox) {
	if in.suspended != nil {
		w.suspended = *in.suspended
	}
	for _, id := range in.again {
		if u := w.units[id]; u != nil && u.want != nil && w.mayNotRun(u) == noReason {
			u.restart = true
		}
	}
}

// stoppedLocally reports whether a planned unit was stopped on request, either by the plan or by Suspend.
func (w *Runner) stoppedLocally(u *unit) bool {
	return u.stopsNow() || slices.Contains(w.suspended, u.id)
}

// resetBackoff clears the failure state of a unit that the user restarts.
func (u *unit) resetBackoff() {
	u.restart = false
	u.retryAt = 0
	u.missing = ""
	u.exitHistory.forget()
	if u.verdict != verdictNone {
		u.verdict = verdictRetry
	}
}

// restarted stops the container if a restart was requested, and reports whether it did.
func (w *Runner) restarted(u *unit) bool {
	if !u.restart || u.ctr.State == podman.StatePaused {
		return false
	}
	u.stop()
	w.setStopping(u, workload.Say(workload.RestartedLocally))
	w.stop(u, endingRest, grace(u))
	return true
}
