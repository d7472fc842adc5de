package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/files"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/store/outbox"
)

// modelWorld is a board, its masters, and what must be true of them.
type modelWorld struct {
	t      *testing.T
	rng    *rand.Rand
	dir    string
	master *modelMaster
	engine *modelEngine
	began  time.Time
	run    *modelRun // of the daemon; nil while the board is off

	mu       sync.Mutex
	boots    map[string]time.Time // when each boot began
	boot     string
	clockSet bool
	applied  workload.Plan
	// starting: the daemon has not taken up its kept plan yet. damaged: the newest kept
	// one is; fallback: the one before is not; older: what is applied is that, or
	// nothing.
	starting, damaged, fallback, older bool
	// offered: a neighbour offers a plan at this moment.
	offered bool
	// planned are the applied plan's instances, and wanted those of them that are to
	// run, each since when.
	planned, wanted map[string]time.Time
	// stops are those made on the machine itself; true: while no master was reached.
	// keptStops are on the disk.
	stops, keptStops map[string]bool
	// full: the disk takes no new files.
	full bool
	// ram is a directory that a reboot empties, link the open connection to a master,
	// and copies the secrets of which the node has had one.
	ram     string
	link    *modelLink
	copies  map[string]bool
	asked   map[string]time.Time // when something was asked for there
	durable map[uint64]outbox.Entry
	epoch   workload.Epoch // that the node has written down
	alone   modelAlone
	serial  int
	trace   []string
	problem string
}

// modelRun is one run of the daemon.
type modelRun struct {
	*Agent
	box    *outbox.Outbox
	files  *files.Files
	gone   chan struct{} // closed at the moment that it dies
	cancel context.CancelFunc
	ended  chan error
}

func newModelWorld(t *testing.T, seed uint64) *modelWorld {
	w := &modelWorld{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), dir: t.TempDir(), master: newModelMaster(rand.New(rand.NewPCG(seed, 2))), engine: newModelEngine(), began: time.Now(), boots: map[string]time.Time{},
		ram: filepath.Join(t.TempDir(), "ram"), copies: map[string]bool{}, stops: map[string]bool{}, keptStops: map[string]bool{}, asked: map[string]time.Time{}, durable: map[uint64]outbox.Entry{},
	}
	w.engine.judge, w.engine.mounted = w.judge, w.mounted
	return w
}

// note adds a line to the trace that a failure prints.
func (w *modelWorld) note(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.trace = append(w.trace, fmt.Sprintf("%12s ", time.Since(w.began).Round(time.Millisecond))+fmt.Sprintf(format, args...))
	w.trace = w.trace[max(0, len(w.trace)-400):]
}

// fail keeps the first thing that is wrong.
func (w *modelWorld) fail(format string, args ...any) {
	w.note("WRONG: "+format, args...)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...) + "\n" + strings.Join(w.trace, "\n")
	}
}

// now is the board's clock: it begins in 1970 with each boot until a master has sent
// the time.
func (w *modelWorld) now() time.Time {
	m := w.moment()
	return m.At
}

func (w *modelWorld) moment() outbox.Moment {
	w.mu.Lock()
	defer w.mu.Unlock()
	up := time.Since(w.boots[w.boot])
	if w.clockSet {
		return outbox.Moment{Up: up, At: time.Now(), Trusted: true}
	}
	return outbox.Moment{Up: up, At: time.Unix(0, 0).Add(up)}
}

// bootUp gives the board power.
func (w *modelWorld) bootUp() {
	w.mu.Lock()
	w.boot, w.clockSet = fmt.Sprint("boot-", len(w.boots)+1), false
	w.boots[w.boot] = time.Now()
	w.mu.Unlock()
	w.start()
}

// start starts the daemon.
func (w *modelWorld) start() {
	gone := make(chan struct{})
	w.mu.Lock()
	w.alone.starts(w.full)
	w.starting, w.older, w.stops = true, w.damaged, maps.Clone(w.keptStops)
	if w.damaged && !w.fallback {
		w.starting, w.applied = false, workload.Plan{}
		w.want()
	}
	w.mu.Unlock()
	r := &modelRun{gone: gone, ended: make(chan error, 1)}
	r.files = w.newFiles(r)
	disk, err := cache.New(cache.Options{Dir: filepath.Join(w.dir, "cache"), Full: w.room})
	runtest.OK(w.t, err)
	r.box, err = outbox.New(outbox.Options{
		Dir: filepath.Join(w.dir, "outbox"), Boot: w.boot, Now: w.moment, SegmentBytes: 64 << 10, MaxBytes: 256 << 10, KeepSent: 64 << 10,
		OnDurable: func(entries []outbox.Entry) { w.keep(gone, entries) }, Full: w.room,
	})
	runtest.OK(w.t, err)
	o := Options{
		Identity: Identity{ID: "n-1", Name: "kitchen", ClusterID: "c-1", GossipPort: 7946, Version: "v1", MachineID: "m-1", Instance: "run", DataDir: w.dir},
		Masters:  []string{"10.0.0.1:7443", "10.0.0.3:7443"}, Connect: func(ctx context.Context, address string) (Uplink, string, error) {
			return w.connect(ctx, gone, address)
		},
		Podman: modelClient{modelEngine: w.engine, gone: gone}, Checker: &checker{}, Cache: disk, DeviceDir: filepath.Join(w.dir, "dev"),
		Files: r.files, Settle: func(context.Context) error { return nil },
		Node: &testNode{setView: func(workload.View) { r.files.Wake() }, apply: func(p workload.Plan) error {
			return errors.Join(r.files.Apply(p.Instances, p.Network.Hosts()), w.apply(gone, p))
		}, saveEpoch: func(e workload.Epoch) error {
			if err := w.room(); err != nil {
				return err
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			w.epoch = e
			return nil
		}, observeTime: func(time.Time) {
			w.mu.Lock()
			w.clockSet = true
			w.mu.Unlock()
		}},
		Clock: modelClock{w.boots[w.boot]}, BootID: w.boot, Epoch: w.epoch, Outbox: r.box, Moment: w.moment, Now: w.now, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
	r.Agent, err = New(o)
	runtest.OK(w.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel, w.run = cancel, r
	go func() {
		var copying sync.WaitGroup
		copying.Go(func() { _ = r.files.Run(ctx) }) // ends with ctx
		err := r.Run(ctx)
		copying.Wait()
		r.ended <- err
	}()
}

// end ends the daemon in order; its last writes count.
func (w *modelWorld) end() {
	w.mu.Lock()
	w.alone.ending = true
	w.mu.Unlock()
	w.run.cancel()
	if err := <-w.run.ended; err != nil {
		w.fail("the daemon ended with %v", err)
	}
	w.run = nil
	w.lasted()
}

func (w *modelWorld) connect(ctx context.Context, gone chan struct{}, address string) (Uplink, string, error) {
	l := &modelLink{m: w.master, address: address, gone: gone, answered: w.answered, closed: w.unlink, confirmed: func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.lift(true)
		w.want()
	}}
	w.master.mu.Lock()
	x := w.master.memory[address]
	if x != nil {
		l.life = x.life
	}
	w.master.mu.Unlock()
	if x == nil {
		return nil, "", errModelCut
	}
	if err := l.pass(ctx, func(*modelMemory) error { return nil }); err != nil {
		return nil, "", err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.link = l
	return l, "10.0.0.2", nil
}

// apply records the plan that the node follows from now on.
func (w *modelWorld) apply(gone chan struct{}, p workload.Plan) error {
	select {
	case <-gone:
		return nil
	default:
	}
	w.note("applies %d: %s", p.Revision, modelNames(p.Instances))
	w.master.mu.Lock()
	_, known := w.master.plans[p.Revision]
	w.master.mu.Unlock()
	w.mu.Lock()
	before, undone := w.applied.Revision, !w.starting && w.undoes(p)
	if w.starting && w.damaged {
		before = 0
	}
	w.applied = p
	switch {
	case w.starting:
	case w.offered && w.damaged: // it may be older than the damaged one, after the next start too
		w.fallback = true
	default:
		w.damaged, w.older = false, false
		w.lift(false)
	}
	w.starting = false
	w.want()
	w.mu.Unlock()
	if !known || undone || p.Revision < before {
		w.fail("plan %d is applied after %d; made by a master: %v, undoes what the masters have lost: %v", p.Revision, before, known, undone)
	}
	return nil
}

// lift ends the stops that the plan ends: of what it has no more or stops itself, and,
// once a master has confirmed it, those from when none was reached. The caller holds mu.
func (w *modelWorld) lift(confirmed bool) {
	for id, offline := range w.stops {
		if confirmed && offline || !slices.ContainsFunc(w.applied.Instances, func(i workload.Instance) bool { return i.ID == id && !i.Stopped }) {
			delete(w.stops, id)
		}
	}
	w.keepStops()
}

// want computes what is to run, and since when. The caller holds mu.
func (w *modelWorld) want() {
	planned, wanted := map[string]time.Time{}, map[string]time.Time{}
	now := time.Now()
	for _, i := range w.applied.Instances {
		planned[i.ID] = now
		if since, ok := w.planned[i.ID]; ok {
			planned[i.ID] = since
		}
		if _, stopped := w.stops[i.ID]; i.Stopped || stopped {
			continue
		}
		wanted[i.ID] = now
		if since, ok := w.wanted[i.ID]; ok {
			wanted[i.ID] = since
		}
	}
	w.planned, w.wanted = planned, wanted
}

const (
	// modelGrace is how long an act may come after its cause has gone.
	modelGrace = time.Second
	// modelAsked is how long what was asked for may take.
	modelAsked = 5 * time.Second
)

// judge says whether there is a cause for what a daemon is about to do to a container.
func (w *modelWorld) judge(op, name string) {
	w.note("%s %s", op, name)
	unhealthy := w.engine.isUnhealthy(name)
	w.mu.Lock()
	long := func(since map[string]time.Time) bool {
		at, ok := since[name]
		return ok && time.Since(at) > modelGrace
	}
	rests := op == "stop" && w.mayRest(name)
	spared := w.older && !w.hasSlot(name) && !rests
	asked := time.Since(w.asked[name]) < modelAsked
	bad := op == "stop" && long(w.wanted) && !asked && !rests && !unhealthy || op == "remove" && long(w.planned) || op != "create" && spared
	late := ""
	if op == "start" || op == "stop" {
		late = w.mustRest(name)
	}
	w.mu.Unlock()
	if bad {
		w.fail("%s %s without a cause", op, name)
	}
	if late != "" {
		w.fail("%s %s, and %s", op, name, late)
	}
}

// hasSlot reports whether the applied plan has something in the place of a container.
// What an older plan does not have is left alone. The caller holds mu.
func (w *modelWorld) hasSlot(name string) bool {
	return slices.ContainsFunc(w.applied.Instances, func(i workload.Instance) bool {
		return strings.HasPrefix(name, i.App+"-"+i.Service+"-"+i.Slot+"-")
	})
}

// keep takes note of what is durable from now on.
func (w *modelWorld) keep(gone chan struct{}, entries []outbox.Entry) {
	select {
	case <-gone:
		return
	default:
	}
	w.mu.Lock()
	var twice []uint64
	for _, e := range entries {
		if before, ok := w.durable[e.Sequence]; ok && (before.Message != e.Message || before.Boot != e.Boot || before.Up != e.Up) {
			twice = append(twice, e.Sequence)
		}
		w.durable[e.Sequence] = e
	}
	w.mu.Unlock()
	if len(twice) > 0 {
		w.fail("sequences %v were used twice", twice)
	}
}
