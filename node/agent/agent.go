package agent

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// Uplink is one connection to one master.
type Uplink interface {
	// Attach keeps a session open. It calls notice for each message from the
	// master, one at a time, and sends what comes from answers. It returns
	// when ctx ends or the connection does.
	Attach(ctx context.Context, h workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer) error
	Heartbeat(ctx context.Context, h workload.Heartbeat) (workload.HeartbeatReply, error)
	Report(ctx context.Context, r workload.Report) error
	// History hands over what has happened on the node; without entries it asks how
	// far the masters have it.
	History(ctx context.Context, h workload.History) (workload.HistoryReply, error)
	// Plan confirms what the node obeys and returns a newer plan, or nil.
	Plan(ctx context.Context, node string, applied int64, applyError string) (*workload.Plan, error)
	// Stream opens the stream that the master asked for. It lives until ctx ends.
	Stream(ctx context.Context, node string, id uint64) (workload.Wire, error)
	Close() error
}

// Elsewhere finds masters that have moved while the node heard of none. Whoever
// is found proves to be a master with its certificate, like any other.
type Elsewhere interface {
	// Found lists their addresses, host:port, the likeliest first. It must not
	// block.
	Found() []string
	// Seek is called before each attempt to attach to one. It must not block; who
	// finds one calls Agent.Retry.
	Seek()
}

// Connector makes an Uplink to the master at address, host:port, and tells
// the own address that it was made from.
type Connector func(ctx context.Context, address string) (link Uplink, own string, err error)

// Podman is what the agent needs of the engine on its board.
type Podman interface {
	Watch(ctx context.Context, deliver func(podman.Snapshot))
	Stats(ctx context.Context) ([]podman.Usage, error)
	runner.Podman
}

// Checker runs the readiness checks that are cheap enough for a running node.
type Checker interface {
	Run(ctx context.Context, gate readiness.Gate) readiness.Report
	// AwaitVoltageAlarm returns true at an alarm, which Run reports from then on, and false when ctx ends.
	AwaitVoltageAlarm(ctx context.Context) bool
}

// Status is the agent's state as a person may ask for it.
type Status struct {
	Mode   Mode
	Reason string
	// Since when it is in the mode; while Online or CatchingUp, since when it is
	// attached.
	Since time.Time
	// Waiting counts what is to be sent to the masters and is not yet.
	Waiting int
	// Master is the address of the master that it is attached to.
	Master       string
	PlanRevision int64
	// PlanAsOf is when a master said last that this is the newest plan, or gave it;
	// zero where that is not known.
	PlanAsOf time.Time
	// PlanTrouble says what is wrong with the plan that the node has kept, until a
	// master has given one; empty where nothing is. A neighbour's does not end it.
	PlanTrouble string
	// PlanConfirmed: in the newest session a master has said that it holds no newer plan than the node had then.
	PlanConfirmed bool
	// NewestRevision of the plan that the masters hold, as far as they told.
	NewestRevision int64
	ApplyError     string
	// Contested is the masters' plan that this node does not obey because it knows
	// a newer one than they do; 0 for none. See workload.Plan.Contests.
	Contested int64
}

// Agent is the NodeAgent. Make it with New and run it once.
type Agent struct {
	opts    Options
	figures *boardStats
	work    *runner.Runner
	paths   *hostpath.Paths
	devices *devices
	wake    struct {
		report, plan, doubt, interval, connect, check, moved, silence chan struct{}
	}

	// watched: Podman has told what runs, or that it is down; examined: the
	// checks have run.
	watched, examined first
	// streaming has a place for each stream that is open.
	streaming chan struct{}
	// exitRecords are watchExitRecords'.
	exitRecords exitRecords

	// taking is held while a plan takes another one's place.
	taking sync.Mutex
	// acting is held while what is stopped on the machine itself changes, before mu.
	acting sync.Mutex
	// telling is held while others are told of the containers, before mu.
	telling sync.Mutex

	mu     sync.Mutex
	status Status
	// since is when what status tells began, attached when the session was opened
	// that is open.
	since, attached moment
	disconnection   disconnection
	// leave ends the session that is open; nil before the first.
	leave context.CancelFunc
	// advertise is the address that is told; see Identity.Advertise.
	advertise string
	// loggedReasons are the kinds of reasons that were said in this mode.
	loggedReasons map[string]bool
	epoch         workload.Epoch
	// epochUnkept: SaveEpoch has failed for it.
	epochUnkept bool
	plan        workload.Plan
	stops       map[string]localStop // by instance
	// stopsUnkept: they are not on the disk.
	stopsUnkept bool
	takenAt     time.Time // when a master gave the plan
	// view is what the masters told last; its AsOf is that of heardLast, which is when
	// one said something last.
	view       workload.View
	heardLast  moment
	containers []workload.Container
	processes  []podman.Container // the same, as Podman tells them
	complete   bool
	podmanVer  string
	podmanErr  string
	podmanHint string
	conditions topology.Reasons
	findings   []readiness.Result
	warnings   map[string]warning // by kind
	upgrade    *workload.UpgradeProgress
	newestPlan int64
	// retryPlan is when a refused plan may be tried again, and refusals how long that is each time.
	retryPlan time.Time
	refusals  *backoff.ExponentialBackOff
	// lease is a master's word that counts once its plan is obeyed.
	lease leaseGrant
	// agreed: the masters' plan that this node does not obey has all exclusive
	// instances of the one that it keeps.
	agreed    bool
	reportSeq uint64
	raised    map[string]moment // by kind of alert
	resources topology.Resources
	// alerting are the alerts that are kept as raised, by their kinds.
	alerting map[string]workload.Alert

	// received is the newest entry of the outbox that the attached master has, 0
	// while it is not known.
	received      atomic.Uint64
	eventLimiters eventLimiters
	// instances are what was told of them; the loop of the instances owns it.
	instances map[string]recordedInstance
}

// New loads the plan and the view that the node kept.
func New(o Options) (*Agent, error) {
	o.complete()
	a := &Agent{opts: o, epoch: o.Epoch, loggedReasons: map[string]bool{}, warnings: map[string]warning{}, raised: map[string]moment{}, figures: newBoardStats(o.Identity.DataDir, o.PodmanRoot, o.Now), advertise: o.Identity.Advertise}
	a.refusals = &backoff.ExponentialBackOff{InitialInterval: 10 * time.Second, Multiplier: 2, MaxInterval: 10 * time.Minute}
	a.streaming = make(chan struct{}, maxStreams)
	a.watched.done, a.examined.done = make(chan struct{}), make(chan struct{})
	for _, c := range []*chan struct{}{&a.wake.report, &a.wake.plan, &a.wake.doubt, &a.wake.interval, &a.wake.connect, &a.wake.check, &a.wake.moved, &a.wake.silence} {
		*c = make(chan struct{}, 1)
	}
	a.status = Status{Mode: ModeOffline, Reason: "no master has been reached yet"}
	a.since = a.moment()
	a.resources = Resources(context.Background(), o.Identity.DataDir)
	a.devices = &devices{dir: o.DeviceDir, logger: o.Logger}
	silent := a.loadDisconnection()
	a.exitRecords = exitRecords{make(chan struct{}, 1), map[string][]string{}}
	a.loadPlan()
	a.paths = a.openPaths()
	var err error
	a.work, err = runner.New(runner.Options{
		Cluster: o.Identity.ClusterID, Silent: silent, Podman: o.Podman, Files: o.Files, Paths: a.paths, Guard: o.Guard, Drain: o.Node.Drain, Settle: o.Settle, Clock: o.Clock, Now: o.Now, Logger: o.Logger,
		Unfinished: a.loadExitRecords(unfinishedName), Completed: a.loadExitRecords(completedName),
		OnChange: func() {
			wake.Up(a.exitRecords.changed)
			a.recordInstances()
			wake.Up(a.wake.report)
			a.publishContainers() // their health
		},
	})
	if err != nil {
		return nil, err
	}
	a.loadLocalStops()
	return a, nil
}

// Run works until ctx ends. It obeys the plan from the disk before it looks
// for a master, and looks for none any more once the cluster has removed the
// node.
func (a *Agent) Run(ctx context.Context) error {
	kept := a.inForce()
	switch {
	case kept.Revision == 0 && kept.Older:
		a.work.Obey(nil, true)
	case kept.Revision > 0:
		if err := a.obey(kept); err != nil {
			a.opts.Logger.Error("the kept plan is not obeyed", "revision", kept.Revision, "error", err)
			a.mu.Lock()
			a.plan, a.status.ApplyError = workload.Plan{}, err.Error() // a master sends it again
			a.mu.Unlock()
		}
	}
	defer a.runOutbox()()
	a.event("Started", workload.SeverityInfo, fmt.Sprintf("piccolo %s starts on %s, whose machine has been up for %s", a.opts.Identity.Version, a.opts.Identity.Name, a.opts.Clock.Now().Round(time.Second)))
	if trouble := a.Status().PlanTrouble; trouble != "" {
		a.event("PlanDamaged", workload.SeverityWarning, trouble)
	}
	outer := ctx
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		a.opts.Podman.Watch(ctx, a.podmanChanged)
		return nil
	})
	g.Go(func() error { return a.work.Run(ctx) })
	g.Go(func() error { return a.paths.Run(ctx) })
	g.Go(func() error { return a.watchExitRecords(ctx) })
	g.Go(func() error { return a.devices.watch(ctx, a.devicesChanged) })
	g.Go(func() error { return a.watchNetworks(ctx) })
	g.Go(func() error { return a.checkConditions(ctx) })
	g.Go(func() error { return a.watchVoltage(ctx) })
	g.Go(func() error { return a.watchDisconnection(ctx.Done()) })
	g.Go(func() error { return a.stayConnected(ctx) })
	err := g.Wait()
	a.saveExitRecords()
	a.keepView() // what is known now is what a cold start without a master tells
	if err != nil && outer.Err() == nil {
		return fmt.Errorf("run agent: %w", err)
	}
	return nil
}

func (a *Agent) devicesChanged() {
	a.work.DevicesChanged()
	wake.Up(a.wake.report)
}

// runOutbox writes down what happens until the function that it returns is called.
func (a *Agent) runOutbox() (stop func()) {
	if a.opts.Outbox == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	writing.Go(func() { _ = a.opts.Outbox.Run(ctx) }) // it tells of its troubles itself
	return func() {
		cancel()
		writing.Wait()
	}
}

// Status tells how the agent stands now.
func (a *Agent) Status() Status {
	waiting := a.unsent()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since = a.redated(a.since)
	s := a.status
	s.Since = a.since.at
	s.PlanRevision, s.NewestRevision = a.plan.Revision, max(a.plan.Revision, a.newestPlan)
	s.Waiting, s.PlanAsOf = waiting, a.takenAt
	if asOf := a.knownView().AsOf; asOf.After(s.PlanAsOf) && s.NewestRevision == s.PlanRevision && s.PlanTrouble == "" {
		s.PlanAsOf = asOf
	}
	if s.PlanRevision == 0 {
		s.PlanAsOf = time.Time{}
	}
	return s
}

// View returns what the node knows of the cluster, and when a master was heard
// of last.
func (a *Agent) View() workload.View {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.knownView()
}

// knownView is the view with the time of a master's last word. The caller holds mu.
func (a *Agent) knownView() workload.View {
	a.heardLast = a.redated(a.heardLast)
	v := a.view
	v.AsOf = a.heardLast.at
	return v
}

// Containers returns what Podman runs on this board.
func (a *Agent) Containers() []workload.Container {
	containers, _ := a.AllContainers()
	return containers
}

// AllContainers is Containers, and whether they are all: not before Podman has answered, nor while it does not.
func (a *Agent) AllContainers() (_ []workload.Container, complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.known(a.containers), a.complete
}

// FlashMBPerDay is what is written to the disks that hold the data directory,
// Podman's storage and the journal, by everything on the board, in MB (10^6 bytes)
// a day, at the pace since the daemon's start; 0 until ten minutes have passed.
func (a *Agent) FlashMBPerDay(ctx context.Context) float64 { return a.figures.FlashMBPerDay(ctx) }

// ProgramMemory is what the programs hold that the board runs to be in a cluster, in
// bytes, by their names.
func (a *Agent) ProgramMemory() map[string]uint64 { return a.figures.programMemory() }

// MemoryOverhead is the sum of ProgramMemory, in MiB.
func (a *Agent) MemoryOverhead() int { return a.figures.memoryOverhead() }

// CheckMaster asks the agent to find out at once whether its master still answers:
// gossip has lost it.
func (a *Agent) CheckMaster() { wake.Up(a.wake.doubt) }

// Abandon ends the session with a master, so that another one is looked for:
// the mesh knows for certain that it is not reached. One with another master
// goes on.
func (a *Agent) Abandon(master string) {
	a.mu.Lock()
	leave := a.leave
	if !a.status.Mode.Attached() || a.status.Master != master {
		leave = nil
	}
	a.mu.Unlock()
	if leave != nil {
		leave()
	}
}

// SendHeartbeat sends a heartbeat now: something that goes with it has changed.
func (a *Agent) SendHeartbeat() { wake.Up(a.wake.interval) }

// ReportSoon sends a report soon: something in it has changed.
func (a *Agent) ReportSoon() { wake.Up(a.wake.report) }

// Retry asks an agent that is waiting to look for a master now: gossip has
// seen one.
func (a *Agent) Retry() { wake.Up(a.wake.connect) }

// SetAddress says that this node has another address than before: it attaches
// again and tells advertise, or, where that is empty, the one from which it
// reaches its master then.
func (a *Agent) SetAddress(advertise string) {
	a.mu.Lock()
	a.advertise = advertise
	a.mu.Unlock()
	wake.Up(a.wake.moved)
}
