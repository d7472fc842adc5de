package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Podman is all that is needed of the engine on the node.
type Podman interface {
	Inspect(ctx context.Context, id string) (podman.Container, error)
	Create(ctx context.Context, s podman.Spec) (string, error)
	Init(ctx context.Context, id string) error
	Route(ctx context.Context, id string, r podman.Routes) error
	Start(ctx context.Context, id string) error
	Stop(ctx context.Context, id string, grace time.Duration) error
	Remove(ctx context.Context, id string, force, volumes bool) error

	Image(ctx context.Context, ref string) (podman.Image, error)
	Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(line string)) (podman.Image, error)

	EnsureNetwork(ctx context.Context, n podman.Network) (podman.Network, error)
	Networks(ctx context.Context) ([]podman.Network, error)
	RemoveNetwork(ctx context.Context, name string) error
	EnsureVolume(ctx context.Context, v podman.Volume) (podman.Volume, error)
	Volumes(ctx context.Context) ([]podman.Volume, error)
	Displaced(ctx context.Context, ports []podman.Port, refused bool) (bool, error)

	Healthcheck(ctx context.Context, c podman.Container, test []string, timeout time.Duration) (podman.HealthResult, error)
	// WasHealthy reports whether a check of the container's present run has passed.
	WasHealthy(c podman.Container) bool
	Logs(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
}

// Options of a Runner. All fields without a stated default are needed.
type Options struct {
	// Cluster is the id of the cluster whose containers these are.
	Cluster string
	Podman  Podman
	// Files of secrets and configs.
	Files Files
	// Paths are the board's files that instances mount. Default: nothing is missing.
	Paths *hostpath.Paths
	// Silent is for how long no master had been heard when Run is called.
	Silent time.Duration
	// Unfinished and Completed are those of the Runner that ran before this one.
	Unfinished, Completed []string
	// Clock counts suspend.
	Clock Clock
	// Guard ends exclusive containers when this process does not. Default: nobody
	// does.
	Guard Guard
	// Kill ends a container's first process without Podman. Default: by the
	// machine's own means; see killContainer.
	Kill func(c podman.Container) error
	// Drain returns when clients are led to others than an instance that is to go.
	Drain func(ctx context.Context, i workload.Instance)
	// Settle writes to the disk what Podman has made.
	Settle func(ctx context.Context) error
	// Now is the clock that people read.
	Now func() time.Time
	// OnChange is told that Statuses, Volumes or Networks have changed. It must not
	// block.
	OnChange func()
	Logger   *slog.Logger

	// strict is told of a signal that the table of an instance's life refuses.
	strict func(error)
}

// Runner runs the instances of a node's plan. Make it with New and run it once.
type Runner struct {
	opts                                Options
	pulls, starts, stops, checks, looks *semaphore.Weighted
	news                                chan func()
	wake                                chan struct{}
	operations                          sync.WaitGroup
	first                               chan struct{}   // closed; see Looked
	ctx                                 context.Context // of Run

	// What others have told, and what they are told.
	mu       sync.Mutex
	told     inbox
	statuses []workload.InstanceStatus
	volumes  []string
	// networkNames is what Networks gives.
	networkNames []string
	// unfinished is what Unfinished gives, and completed what Completed does.
	unfinished, completed []string

	// The rest is the loop's own.
	units   map[string]*unit
	order   []*unit // by id
	planned bool
	older   bool
	up      bool
	// pictured: a picture has come; begun: first is closed.
	pictured, begun bool
	seen            bool // Podman has told what there is
	picture         []podman.Container
	resting         map[string]bool // by id: see Rest
	lease           lease
	now             time.Duration
	next            time.Duration // when something is due, 0 for never
	turns           int           // changes of a unit's state
	// imagesChecked is when each image was last looked at for damage.
	imagesChecked map[string]time.Duration
	// surveying: volumes and networks are being listed; surveyAgain: they may have changed since.
	surveying, surveyAgain bool
	listed                 []string // the names of all volumes, as of then
	// pathChanges counts when files of the board may have come.
	pathChanges int
	// compared are the definitions of networks that Podman's were compared with, by
	// app/name; comparing: that is under way, and not before compareAt.
	compared  map[string]string
	comparing bool
	// joined are Podman's names of changed networks that another app holds, by app/name.
	joined    map[string]string
	compareAt time.Duration
	// unsettled: Podman has made something since syncStorage began last; settling: it is
	// under way.
	unsettled, settling bool
	guarded             guarded
	unseen              []string // of Options.Unfinished
	unclaimed           []string // of Options.Completed, until the newest plan is known
}

// inbox is what others have told since the loop looked last; the newest counts.
type inbox struct {
	plan     []workload.Instance
	planned  bool
	older    bool // the plan is not the newest
	snapshot *podman.Snapshot
	acked    *lease
	// spoken is when the newest sign of life was sent that a master has answered.
	spoken time.Duration
	// resting and again are what was said on the machine itself.
	resting *map[string]bool
	again   []string
	// networks of Podman may have come or gone.
	networks bool
}

// New starts nothing. Without a cluster, containers that are not piccolo's would count as its own.
func New(o Options) (*Runner, error) {
	if o.Cluster == "" {
		return nil, errors.New("runner: Cluster is missing")
	}
	if o.Kill == nil {
		o.Kill = killContainer
	}
	return &Runner{
		opts: o, unseen: slices.Clone(o.Unfinished), unclaimed: slices.Clone(o.Completed), completed: o.Completed, units: map[string]*unit{}, imagesChecked: map[string]time.Duration{}, joined: map[string]string{}, news: make(chan func()), first: make(chan struct{}), wake: make(chan struct{}, 1),
		pulls: semaphore.NewWeighted(maxPulls), starts: semaphore.NewWeighted(maxStarts), stops: semaphore.NewWeighted(maxStops),
		checks: semaphore.NewWeighted(maxChecks), looks: semaphore.NewWeighted(maxLooks),
	}, nil
}

// Obey makes the instances, which Validate has found well, what the node is to run. Until the
// first call nothing is touched. older: the newest plan cannot be read, and this one is not
// it; a container of a slot that it does not have is left as it is.
func (w *Runner) Obey(instances []workload.Instance, older bool) {
	w.changed(func(in *inbox) { in.plan, in.planned, in.older = slices.Clone(instances), true, older })
}

// Validate refuses instances that cannot be obeyed.
func Validate(instances []workload.Instance) error {
	seen := map[string]bool{}
	for _, i := range instances {
		switch {
		case i.ID == "" || i.App == "" || i.Service == "" || i.Spec.Image == "":
			return fmt.Errorf("instance %q has no id, app, service or image", i.ID)
		case seen[i.ID]:
			return fmt.Errorf("instance %q is there twice", i.ID)
		}
		seen[i.ID] = true
	}
	return nil
}

// See takes Podman's picture of all containers.
func (w *Runner) See(s podman.Snapshot) { w.changed(func(in *inbox) { in.snapshot = &s }) }

// Acknowledged tells that a master has acknowledged a sign of life that was sent
// at sent, by Clock, and how long the node's lease lasts from then on; 0 is no
// lease. The plan that the masters held then must be obeyed already.
func (w *Runner) Acknowledged(sent, lasts time.Duration) {
	w.changed(func(in *inbox) { in.acked = &lease{heard: true, sent: sent, lasts: lasts} })
}

// Heard tells that a master has answered a sign of life that was sent at sent, by
// Clock. It gives no lease, but ends the silence after which some instances stop.
func (w *Runner) Heard(sent time.Duration) {
	w.changed(func(in *inbox) { in.spoken = max(in.spoken, sent) })
}

func (w *Runner) changed(f func(*inbox)) {
	w.mu.Lock()
	f(&w.told)
	w.mu.Unlock()
	wake.Up(w.wake)
}

// Looked is closed when Podman's first picture has been taken in, or that it does
// not answer: until then Statuses say less than the node can know.
func (w *Runner) Looked() <-chan struct{} { return w.first }

// Statuses of the plan's instances and of those that are still being removed, by
// their ids.
func (w *Runner) Statuses() []workload.InstanceStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.statuses
}

// Volumes are the names of Podman's volumes, without nameless ones, sorted.
func (w *Runner) Volumes() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.volumes
}

// Networks are the names of Podman's networks, sorted; empty while they are not known, since
// Podman always has one.
func (w *Runner) Networks() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.networkNames
}

// NetworksChanged tells that Podman's networks may have changed.
func (w *Runner) NetworksChanged() { w.changed(func(in *inbox) { in.networks = true }) }

// Run works until ctx ends. Then the exclusive instances are stopped, because
// nobody would do it when the node's lease is over; all others run on.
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
	w.lease.began, w.lease.before = w.opts.Clock.Now(), w.opts.Silent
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
		case <-alarm.C():
		}
	}
}

// step takes in what was told and decides what is to be done, until nothing more
// follows from it.
func (w *Runner) step() {
	w.now, w.next = w.opts.Clock.Now(), 0
	w.read()
	w.updateGuard()
	for before := -1; w.planned && before != w.turns; {
		before = w.turns
		w.next = 0
		for _, u := range slices.Clone(w.order) {
			w.expiry(u)
			if w.up {
				w.decide(u)
			}
			w.killOverdue(u)
		}
	}
	w.syncStorage()
	w.compareNetworks()
	changed := w.publish()
	if w.pictured && !w.begun {
		w.begun, changed = true, true
		close(w.first)
	}
	if changed {
		w.opts.OnChange()
	}
}

// read takes in what others have told.
func (w *Runner) read() {
	w.mu.Lock()
	in := w.told
	w.told = inbox{}
	w.mu.Unlock()
	w.readLease(in)
	if in.planned {
		w.older = in.older
		w.plan(in.plan)
	}
	w.readLocal(in)
	if in.snapshot != nil {
		w.setObserved(*in.snapshot)
		w.pictured = true
	}
	if in.planned && in.snapshot == nil && w.up {
		w.assign(false)
	}
	if in.networks {
		w.forgetRoutes()
	}
	if in.networks && w.up {
		w.survey()
	}
}

// plan takes in what is wanted.
func (w *Runner) plan(instances []workload.Instance) {
	if !w.planned && w.up {
		defer w.survey()
	}
	w.planned = true
	wanted := map[string]bool{}
	for _, i := range instances {
		wanted[i.ID] = true
		u := w.unit(i.ID)
		if u.want == nil || u.want.DataOn != i.DataOn {
			u.missingAt = -1 // it is looked at again
		}
		w.endBackOff(u, i)
		u.want, u.was = &i, &i
	}
	w.markCompleted()
	for id, u := range w.units {
		if !wanted[id] {
			u.want = nil
			if !u.held() && u.hint == nil && !u.doubt {
				w.forget(u)
			}
		}
	}
	w.redefineNetworks()
}

// unit is that of an id, a new one where there is none.
func (w *Runner) unit(id string) *unit {
	u := w.units[id]
	if u == nil {
		u = newUnit(id)
		u.asked = w.begun // the picture may be of a container that has just gone with an earlier unit of this id
		w.units[id] = u
		w.reorder()
		w.signal(u, workload.LifePlanned, "")
	}
	return u
}

func (w *Runner) reorder() {
	w.order = w.order[:0:0]
	for _, u := range w.units {
		w.order = append(w.order, u)
	}
	slices.SortFunc(w.order, func(a, b *unit) int { return strings.Compare(a.id, b.id) })
}

// publish has Statuses tell how all instances are, and reports whether that differs from before.
func (w *Runner) publish() (changed bool) {
	w.updateUnfinished()
	w.updateCompleted()
	statuses := make([]workload.InstanceStatus, 0, len(w.order))
	for _, u := range w.order {
		statuses = append(statuses, w.status(u))
	}
	w.mu.Lock()
	changed = !reflect.DeepEqual(statuses, w.statuses) && len(statuses)+len(w.statuses) > 0
	w.statuses = statuses
	w.mu.Unlock()
	return changed
}

// Rest keeps the instances of these ids from running by a person's word on the
// machine itself, whatever the plan says; it replaces what an earlier call said.
func (w *Runner) Rest(ids map[string]bool) { w.changed(func(in *inbox) { in.resting = &ids }) }

// Restart stops the containers of these instances and starts them again, by a
// person's word on the machine itself. What has failed is tried again at once. One
// that is not to run is left as it is.
func (w *Runner) Restart(ids []string) {
	w.changed(func(in *inbox) { in.again = append(in.again, ids...) })
}

// readLocal takes in what was said on the machine itself.
func (w *Runner) readLocal(in inbox) {
	if in.resting != nil {
		w.resting = *in.resting
	}
	for _, id := range in.again {
		if u := w.units[id]; u != nil && u.want != nil && w.mayNotRun(u) == "" {
			u.restart = true
		}
	}
}

// stoppedLocally reports whether a wanted unit is not to run by somebody's will.
func (w *Runner) stoppedLocally(u *unit) bool { return u.want.Stopped || w.resting[u.id] }

// resetBackoff lets a unit that somebody restarts start over.
func (u *unit) resetBackoff() {
	u.restart, u.retryAt, u.missing = false, 0, ""
	u.exitHistory.forget()
	if u.verdict != verdictNone {
		u.verdict = verdictRetry
	}
}

// restarted stops a container that is to be restarted, and reports whether it does.
func (w *Runner) restarted(u *unit) bool {
	if !u.restart || u.box.State == podman.StatePaused {
		return false
	}
	u.stop()
	w.setStopping(u, workload.RestartedLocally)
	w.stop(u, endingRest, grace(u))
	return true
}
