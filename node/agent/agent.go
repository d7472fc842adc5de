package agent

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// Uplink is a connection to one master.
type Uplink interface {
	// Attach keeps a session open until ctx is done or the connection closes. It calls notice for each message from the
	// master, one at a time, and sends the values received from answers.
	Attach(ctx context.Context, h workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer) error
	Heartbeat(ctx context.Context, h workload.Heartbeat) (workload.HeartbeatReply, error)
	Report(ctx context.Context, r workload.Report) error
	// History uploads the node's events. With no entries, it only queries which ones the masters already have.
	History(ctx context.Context, h workload.History) (workload.HistoryReply, error)
	// Plan confirms the applied revision and returns a newer plan, or nil if there is none.
	Plan(ctx context.Context, node string, applied int64, applyError string) (*workload.Plan, error)
	// Stream opens a stream that the master requested. The stream stays open until ctx is done.
	Stream(ctx context.Context, node string, id uint64) (streamproto.Wire, error)
	Close() error
}

// Elsewhere discovers masters that changed address while the node was offline. A discovered master must authenticate
// with its certificate like any other.
type Elsewhere interface {
	// Found returns the discovered addresses as host:port, most likely first. It must not block.
	Found() []string
	// Seek is called before each attempt to attach to a master. It must not block. The implementation calls Agent.Retry
	// when it finds a master.
	Seek()
}

// Connector connects to the master at address (host:port). It also returns the connection's local address.
type Connector func(ctx context.Context, address string) (link Uplink, own string, err error)

// Podman is the subset of the container engine that the agent uses.
type Podman interface {
	Watch(ctx context.Context, deliver func(podman.Snapshot))
	Stats(ctx context.Context) ([]podman.Usage, error)
	runner.Podman
}

// Checker runs the readiness checks that are cheap enough for a running node.
type Checker interface {
	Run(ctx context.Context, gate readiness.Gate) readiness.Report
	// AwaitVoltageAlarm blocks until an undervoltage alarm occurs, which Run then reports. It returns false if ctx is
	// done first.
	AwaitVoltageAlarm(ctx context.Context) bool
}

// Status is a snapshot of the agent's state for display.
type Status struct {
	Mode   Mode
	Reason string
	Code   workload.ReasonCode
	// Since is when the agent entered Mode. In Online and CatchingUp, it is when the agent attached.
	Since time.Time
	// Waiting is the number of outbox entries not yet sent to the masters.
	Waiting int
	// Master is the address of the attached master.
	Master       string
	PlanRevision int64
	// PlanAsOf is when a master last sent the plan or confirmed it as the latest. It is zero if unknown.
	PlanAsOf time.Time
	// PlanTrouble describes a problem with the saved plan, if any. Only a master can clear it; a plan relayed by a
	// neighbor does not.
	PlanTrouble string
	// PlanConfirmed is true if, in the latest session, a master confirmed that it had no newer plan at that time.
	PlanConfirmed bool
	// NewestRevision is the latest plan revision that the masters have announced.
	NewestRevision int64
	ApplyError     string
	// Contested is the revision of a plan from the masters that this node rejects because its own is more recent, or 0.
	// See workload.Plan.Contests.
	Contested int64
}

// Agent is the node agent. Create it with New and call Run once.
type Agent struct {
	// announced holds the address in the last Hello, as a string.
	announced atomic.Value

	opts    Options
	board   *boardStats
	work    *runner.Runner
	paths   *hostpath.Paths
	devices *devices
	wake    struct {
		report, plan, suspect, interval, connect, check, moved, silence chan struct{}
	}

	// watched is marked after Podman's first snapshot or failure, examined after the first readiness checks.
	watched, examined first
	// streaming is a semaphore that limits the number of open streams.
	streaming chan struct{}
	// handlers serve the masters' requests. They are canceled with their session, but the next one does not
	// wait for them.
	handlers sync.WaitGroup
	// exitRecords is owned by watchExitRecords.
	exitRecords exitRecords

	// replacing is held while the plan is being replaced.
	replacing sync.Mutex
	// acting is held while local stops change. Acquire it before mu.
	acting sync.Mutex
	// publishing is held while the container list is published. Acquire it before mu.
	publishing sync.Mutex

	mu     sync.Mutex
	status Status
	// since is when the current status began; attached is when the current session opened.
	since, attached moment
	disconnection   disconnection
	// leave closes the current session. It is nil before the first session.
	leave context.CancelFunc
	// advertise is the address reported to the masters; see Identity.Advertise.
	advertise string
	// loggedReasons holds the kinds of reasons already logged in the current mode.
	loggedReasons map[string]bool
	epoch         workload.Epoch
	// epochUnsaved is true if SaveEpoch failed for epoch.
	epochUnsaved bool
	plan         workload.Plan
	stops        map[string]localStop // by instance ID
	// stopsUnsaved is true if stops could not be saved.
	stopsUnsaved bool
	takenAt      time.Time // when the plan was received from a master
	// view is the latest view from the masters. Its AsOf comes from lastContact, the time of the last message from a
	// master.
	view        workload.View
	lastContact moment
	containers  []workload.Container
	processes   []podman.Container // containers, in Podman's representation
	complete    bool
	podmanVer   string
	podmanErr   string
	podmanHint  string
	conditions  topology.Reasons
	findings    []readiness.Result
	warnings    map[string]warning // by kind
	upgrade     *upgradeplan.UpgradeProgress
	newestPlan  int64
	reportSeq   uint64
	// retryPlan is when a rejected plan may be retried; refusals is the backoff between retries.
	retryPlan time.Time
	refusals  *backoff.ExponentialBackOff
	// lease is the latest grant from a master. It takes effect once its plan revision is applied.
	lease leaseGrant
	// agreed is true if the contested plan contains all exclusive instances of the node's own plan.
	agreed    bool
	raised    map[string]moment // by alert kind
	resources topology.Resources
	// alerting holds the alerts recorded in the outbox as raised, by kind.
	alerting map[string]workload.Alert

	// received is the sequence number of the last outbox entry that the attached master has, or 0 if unknown.
	received      atomic.Uint64
	eventLimiters eventLimiters
	// instances holds the last recorded state of each instance. It is owned by the runner's goroutine.
	instances map[string]recordedInstance
}

// New returns an Agent with the plan and view loaded from disk.
func New(o Options) (*Agent, error) {
	o.complete()
	a := &Agent{
		opts:          o,
		epoch:         o.Epoch,
		loggedReasons: map[string]bool{},
		warnings:      map[string]warning{},
		raised:        map[string]moment{},
		board:         newBoardStats(o.Identity.DataDir, o.PodmanRoot, o.Now),
		advertise:     o.Identity.Advertise,
	}
	a.refusals = &backoff.ExponentialBackOff{
		InitialInterval: 10 * time.Second,
		Multiplier:      2,
		MaxInterval:     10 * time.Minute,
	}
	a.streaming = make(chan struct{}, maxStreams)
	a.watched.done = make(chan struct{})
	a.examined.done = make(chan struct{})
	for _, c := range []*chan struct{}{
		&a.wake.report,
		&a.wake.plan,
		&a.wake.suspect,
		&a.wake.interval,
		&a.wake.connect,
		&a.wake.check,
		&a.wake.moved,
		&a.wake.silence,
	} {
		*c = make(chan struct{}, 1)
	}
	a.status = Status{Mode: ModeOffline, Reason: "not connected to a master yet"}
	a.since = a.moment()
	a.resources = Resources(context.Background(), o.Identity.DataDir)
	a.devices = &devices{dir: o.DeviceDir, cdiDirs: o.CDIDirs, logger: o.Logger}
	silent := a.loadDisconnection()
	a.exitRecords = exitRecords{make(chan struct{}, 1), map[string][]string{}}
	a.loadPlan()
	a.paths = a.openPaths()
	var err error
	a.work, err = runner.New(runner.Options{
		Cluster:       o.Identity.ClusterID,
		Silent:        silent,
		Podman:        o.Podman,
		Files:         o.Files,
		Paths:         a.paths,
		Guard:         o.Guard,
		Drain:         o.Node.Drain,
		Settle:        o.Settle,
		Clock:         o.Clock,
		Now:           o.Now,
		Logger:        o.Logger,
		Unfinished:    a.loadExitRecords(unfinishedName),
		Completed:     a.loadExitRecords(completedName),
		Starting:      o.Starting,
		EnsureParent:  o.EnsureParent,
		Exited:        o.Exited,
		OOMKills:      o.OOMKills,
		Unverified:    o.Unverified,
		Anonymous:     a.loadAnonymous(),
		KeepAnonymous: a.saveAnonymous,
		MetElsewhere:  o.MetElsewhere,
		Host:          a.host,
		HookDir:       o.HookDir,
		BootID:        o.BootID,
		HookFailed: func(i workload.Instance, why workload.Text) {
			a.AppEvent("HookFailed", i.App, i.App+"/"+i.Service, workload.SeverityWarning, why)
		},
		OnChange: func() {
			wake.Up(a.exitRecords.changed)
			a.recordInstances()
			wake.Up(a.wake.report)
			a.publishContainers() // container health may have changed
		},
	})
	if err != nil {
		return nil, err
	}
	a.loadLocalStops()
	return a, nil
}

// Run runs the agent until ctx is done. It applies the saved plan before connecting to a master, and stops reconnecting
// once the node is removed from the cluster.
func (a *Agent) Run(ctx context.Context) error {
	kept := a.appliedPlan()
	switch {
	case kept.Revision == 0 && kept.Older:
		a.work.Apply(nil, true)
	case kept.Revision > 0:
		if err := a.applyPlan(kept); err != nil {
			a.opts.Logger.Error("cannot apply the saved plan", "revision", kept.Revision, "error", err)
			a.mu.Lock()
			a.plan = workload.Plan{}
			a.status.ApplyError = err.Error() // a master will resend it
			a.mu.Unlock()
		}
	}
	defer a.runOutbox()()
	uptime := a.opts.Clock.Now().Round(time.Second)
	message := fmt.Sprintf("piccolo %s started on %s (system uptime %s)",
		a.opts.Identity.Version, a.opts.Identity.Name, uptime)
	a.event("Started", workload.SeverityInfo, message)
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
	a.saveView() // for a cold start without a master
	if err != nil && outer.Err() == nil {
		return fmt.Errorf("run agent: %w", err)
	}
	return nil
}

func (a *Agent) devicesChanged() {
	a.work.DevicesChanged()
	wake.Up(a.wake.report)
}

// runOutbox runs the outbox until stop is called.
func (a *Agent) runOutbox() (stop func()) {
	if a.opts.Outbox == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	writing.Go(func() { _ = a.opts.Outbox.Run(ctx) }) // the outbox reports its own errors
	return func() {
		cancel()
		writing.Wait()
	}
}

// Status returns the agent's current state.
func (a *Agent) Status() Status {
	waiting := a.unsent()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.since = a.redated(a.since)
	s := a.status
	s.Since = a.since.at
	s.PlanRevision = a.plan.Revision
	s.NewestRevision = max(a.plan.Revision, a.newestPlan)
	s.Waiting = waiting
	s.PlanAsOf = a.takenAt
	if asOf := a.knownView().AsOf; asOf.After(s.PlanAsOf) && s.NewestRevision == s.PlanRevision && s.PlanTrouble == "" {
		s.PlanAsOf = asOf
	}
	if s.PlanRevision == 0 {
		s.PlanAsOf = time.Time{}
	}
	return s
}

// View returns the node's latest view of the cluster. Its AsOf is the time of the last message from a master.
func (a *Agent) View() workload.View {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.knownView()
}

// knownView is like View, but the caller must hold mu.
func (a *Agent) knownView() workload.View {
	a.lastContact = a.redated(a.lastContact)
	v := a.view
	v.AsOf = a.lastContact.at
	return v
}

// Containers returns the Podman containers on this node.
func (a *Agent) Containers() []workload.Container {
	containers, _ := a.AllContainers()
	return containers
}

// AllContainers is like Containers, but also reports whether the list is complete. It is incomplete until Podman first
// responds and while Podman is down.
func (a *Agent) AllContainers() (_ []workload.Container, complete bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.known(a.containers), a.complete
}

// Runner returns the runner of the plan's instances.
func (a *Agent) Runner() *runner.Runner { return a.work }

// FlashMBPerDay returns the average write rate since the daemon started, in MB (10^6 bytes) per day. It covers all
// processes on the disks that hold the data directory, Podman's storage and the journal. It is 0 for the first ten
// minutes.
func (a *Agent) FlashMBPerDay(ctx context.Context) float64 { return a.board.FlashMBPerDay(ctx) }

// ProgramMemory returns the memory used by piccolo, Podman and their helper processes, in bytes by process name.
func (a *Agent) ProgramMemory() map[string]uint64 { return a.board.programMemory() }

// MemoryOverhead returns the sum of ProgramMemory in MiB.
func (a *Agent) MemoryOverhead() int { return a.board.memoryOverhead() }

// CheckMaster makes the agent probe its master immediately. Call it when the master is suspected to be down.
func (a *Agent) CheckMaster() { wake.Up(a.wake.suspect) }

// Abandon closes the session with master, which gossip has found unreachable, so that the agent tries another one. It
// does nothing if the agent is attached to a different master.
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

// SendHeartbeat triggers an immediate heartbeat. Call it when the heartbeat's content has changed.
func (a *Agent) SendHeartbeat() { wake.Up(a.wake.interval) }

// ReportSoon schedules a report. Call it when the report's content has changed.
func (a *Agent) ReportSoon() { wake.Up(a.wake.report) }

// Retry skips the current reconnect delay. Call it when a master has been discovered.
func (a *Agent) Retry() { wake.Up(a.wake.connect) }

// SetAddress makes the agent reattach after the node's address has changed. The agent reports advertise as its address
// or, if that is empty, the local address of the new connection.
func (a *Agent) SetAddress(advertise string) {
	a.mu.Lock()
	a.advertise = advertise
	a.mu.Unlock()
	wake.Up(a.wake.moved)
}
