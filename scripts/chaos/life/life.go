package life

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/scripts/chaos/witness"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	boardCount, masters, appCount = 4, 3, 5
	// perRound is the number of operations on each app between two operations on the cluster.
	perRound = 3
)

// Options configures a run.
type Options struct {
	// Lab has not been booted. If its binary is not Binary, the first operation is an upgrade to Binary.
	Lab    *lab.Cluster
	Binary string
	// Simulation is used if Lab is nil.
	Simulation Simulation
	Seed       uint64
	// The run ends after the round in which it reaches Operations or, if that is 0, Duration.
	Operations int
	Duration   time.Duration
	// Losses, unless it is 0, replaces the operations by this many power cuts. The cluster then has 1 + Seed%3 masters.
	Losses int
	// Edits, unless it is empty, replaces the operations by these edits of journals; see ParseEdits. Otherwise the last third
	// of the run consists of all edits.
	Edits []string
	// Fault injects a fault on one of the lab's boards, logs it, and ends it.
	Fault func(ctx context.Context, random *rand.Rand, boards []*lab.Host, log func(string, ...any), f Forecaster) error
	// Note adds to the timeline, and Say also prints.
	Note, Say func(format string, args ...any)
	Violation func(promise, format string, args ...any)
}

// world is what the users share.
type world struct {
	Options
	site Site
	ctx  context.Context
	// dir has the users' files. It is in /srv, because earlier releases use the same path for ./data on a node.
	dir    string
	forge  *forge
	admin  user
	apps   []*app
	byName sync.Map     // all apps of the run
	active atomic.Value // the []*lab.Host in the cluster, in a lab
	// journals has one journal for each kind of data. journalsMade also counts those that were replaced.
	journals     []*journal
	journalsMade int
	witnesses    *witness.Panel
	// disturbed is set while services may stop or move, and alerting while alerts have a cause.
	disturbed, alerting atomic.Bool
	// calm is closed when the operation on the cluster has ended. It is nil unless all operations overlap a disturbance.
	calm chan struct{}
	// overlapping is the impact of the operation that calm belongs to.
	overlapping impact
	// rolesChange is set during a round in which nodes are promoted and demoted.
	rolesChange atomic.Bool
	// masterCount includes a standby.
	masterCount int
	// off names the board that has no power while a forecast is compared.
	off atomic.Value
	// changed lists the board of each call of changeBoard.
	changed []string
	// term is the last known term of the leader.
	term       atomic.Uint64
	background sync.WaitGroup

	counting sync.Mutex
	counts   map[string]int
	total    int
}

// Run creates the cluster, uses it, and returns a summary of the operations. The caller removes the lab.
func Run(ctx context.Context, o Options) string {
	ctx, cancel := context.WithCancel(ctx)
	w := &world{Options: o, ctx: ctx, site: o.Simulation.Site, dir: o.Simulation.Dir, counts: map[string]int{}}
	if w.inLab() {
		w.site, w.dir = labSite{w}, "/srv/piccolo-"+o.Lab.Name
	}
	defer os.RemoveAll(w.dir)
	w.admin = user{world: w, name: "cluster", random: rand.New(rand.NewPCG(o.Seed, 0))}
	if len(o.Edits) == 0 {
		w.apps = make([]*app, appCount)
	}
	w.masterCount = masters
	if o.Losses > 0 {
		w.apps = []*app{w.newApp(1), w.newApp(2), w.newApp(4)} // one for each kind of storage
		w.masterCount = 1 + int(o.Seed%masters)
	}
	end := time.Now().Add(o.Duration)
	w.admin.report(catch(func() {
		w.start()
		if o.Losses > 0 {
			w.admin.loseBoards()
			w.removeAll()
		} else {
			w.live(end)
		}
	}), "status", "node ls", "app ls", "volume ls", "events --since 3m")
	cancel()
	w.background.Wait()
	if w.forge != nil {
		_ = w.forge.server.Close()
	}
	summary := fmt.Sprintf("%d operations:", w.total)
	for _, name := range slices.Sorted(maps.Keys(w.counts)) {
		summary += fmt.Sprintf("\n  %4d %s", w.counts[name], name)
	}
	return summary
}

// live uses the apps for two thirds of the run, and edits journals for the rest.
func (w *world) live(end time.Time) {
	if len(w.Edits) == 0 {
		w.useApps(w.Operations-w.Operations/3, end.Add(-w.Duration/3))
		w.startJournals()
	}
	w.editJournals(end)
	if w.inLab() && w.Operations > 0 && len(w.Edits) == 0 {
		w.admin.correctClocks()
	}
}

// continues reports whether the run has fewer than the operations or, if that is 0, has not reached the end.
func (w *world) continues(operations int, end time.Time) bool {
	if operations == 0 {
		return time.Now().Before(end)
	}
	return w.total < operations
}

// useApps runs rounds of operations, and removes the apps.
func (w *world) useApps(operations int, end time.Time) {
	for round := 0; w.continues(operations, end); round++ {
		if round == 1 && !w.inLab() {
			w.admin.correctClocks()
			w.eachApp((*app).check)
		}
		w.round()
		w.Say("%d operations", w.total)
	}
	w.removeAll()
}

func (w *world) start() {
	u := &w.admin
	if w.inLab() {
		u.startLab()
	} else {
		u.startSimulation()
	}
	u.promoteMasters()
	u.piccolo("backup target add usb /mnt/usb --node %s", w.site.Boards()[0])
	u.addOperator(stranger)
	w.createApps()
	if len(w.Edits) > 0 {
		if !w.inLab() { // as in a whole run, files that have the real time are then older than those that a service has written
			u.correctClocks()
		}
		w.startJournals()
	}
	if w.awaitsUpgrade() {
		u.begin("upgrade")
		u.upgrade()
		w.Lab.Binary = w.Binary
		w.eachApp((*app).check)
		w.eachJournal((*journal).check)
	}
	w.background.Go(w.watchAlerts)
}

// createApps creates the apps, or replaces those that are retired. Each gets a client that commits a row every second.
func (w *world) createApps() {
	for i, old := range w.apps {
		if old == nil {
			w.apps[i] = w.newApp(i)
		} else if old.retired.Load() {
			w.apps[i] = w.newApp(old.number + appCount)
		}
	}
	var turn sync.Mutex
	w.eachApp(func(a *app) {
		if _, exists := w.byName.LoadOrStore(a.name, a); exists {
			return
		}
		if w.awaitsUpgrade() { // older releases refuse a deploy while other pulls stall their disks
			turn.Lock()
			defer turn.Unlock()
		}
		a.begin("create an app")
		a.create()
		a.check()
		w.background.Go(func() {
			for lab.Sleep(w.ctx, time.Second) == nil && !a.retired.Load() {
				_, _ = a.addRow() // only acknowledged rows count
			}
		})
	})
}

// eachApp lets all users work at once. After a violation it removes the app, so that the run can find more.
func (w *world) eachApp(do func(*app)) {
	var users sync.WaitGroup
	for _, a := range w.apps {
		users.Go(func() {
			if a.retired.Load() {
				return
			}
			if v := catch(func() { do(a) }); v != nil {
				a.retired.Store(true)
				a.report(v, "app show "+a.name, "volume show "+a.name+"/data", "events --since 3m --app "+a.name, "app rm --yes "+a.name)
			}
		})
	}
	users.Wait()
	require(harness, w.ctx.Err())
}

// report records a violation with the commands that led to it, and adds the output of further commands to the timeline.
func (u *user) report(v *violation, commands ...string) {
	if v == nil || u.ctx.Err() != nil {
		return
	}
	u.Violation(v.promise, "%s: %s\n    seed %d, after:\n%s", u.name, v.text, u.Seed, tail(strings.Join(u.typed, "\n"), 14))
	for _, line := range commands {
		catch(func() { u.command(admin, answerLimit, line) })
	}
}

// begin counts an operation.
func (u *user) begin(name string) {
	u.log("# %s", name)
	u.counting.Lock()
	defer u.counting.Unlock()
	u.counts[name]++
	u.total++
}

// tally adds to a line of the summary that is not an operation.
func (w *world) tally(name string) {
	w.counting.Lock()
	defer w.counting.Unlock()
	w.counts[name]++
}

// pick returns a random element, in proportion to its weight.
func pick[T any](random *rand.Rand, list []T, weight func(T) int) T {
	var pool []T
	for _, item := range list {
		pool = append(pool, slices.Repeat([]T{item}, weight(item))...)
	}
	return pool[random.IntN(len(pool))]
}

// next begins the app's next operation.
func (a *app) next() appOperation {
	op := pick(a.random, appOperations, func(op appOperation) int {
		if op.applies != nil && !op.applies(a) {
			return 0
		}
		if a.inLab() && a.disturbed.Load() && !op.anytime {
			return 0
		}
		return op.weight
	})
	a.begin(op.name)
	return op
}

// round runs some operations on every app, and one on the cluster.
func (w *world) round() {
	w.readTerm()
	w.rolesChange.Store(false)
	w.createApps()
	w.eachApp(func(a *app) { a.resting.Store(false) })
	op := pick(w.admin.random, clusterOperations, func(op clusterOperation) int {
		if op.labOnly && !w.inLab() {
			return 0
		}
		return op.weight
	})
	work := func(a *app) {
		for i := range perRound {
			a.next().do(a)
			if i == perRound-1 || !a.oneIn(3) { // otherwise the next command follows at once
				a.check()
			}
		}
	}
	switch {
	case op.impact == unnoticed:
		w.during(op, work)
	case !w.inLab() && op.impact != outage:
		w.overlap(op, work)
	default:
		w.eachApp(work)
		w.disturb(op)
	}
	w.admin.report(catch(func() {
		require(greenIsTrue, poll(w.ctx, settleLimit, "the healthy cluster has no alerts", func() (err error) {
			for _, al := range w.falseAlerts() {
				err = errors.Join(err, fmt.Errorf("%s: %s", al.ID, al.Message))
			}
			return err
		}))
		w.alerting.Store(false)
	}))
	w.admin.report(catch(w.checkRepairs))
	w.eachApp((*app).endExcuses)
}

// during runs an operation on the cluster while the users work.
func (w *world) during(op clusterOperation, work func(*app)) {
	ended := make(chan *violation, 1)
	w.background.Go(func() {
		ended <- catch(func() {
			latest := 3000  // milliseconds
			if !w.inLab() { // waiting is cheap, so the later steps of the users' operations get their turn
				latest = 30000
			}
			if w.calm != nil {
				defer close(w.calm)
			}
			require(harness, lab.Sleep(w.ctx, time.Duration(w.admin.random.IntN(latest))*time.Millisecond))
			w.admin.begin(op.name)
			op.do(&w.admin)
			w.nodesReady()
		})
	})
	w.eachApp(work)
	if v := <-ended; v != nil {
		panic(v)
	}
}

// overlap runs an operation that stops or moves services, while the users do all their work. If a command fails because of
// the operation, they repeat it afterwards.
func (w *world) overlap(op clusterOperation, work func(*app)) {
	w.calm, w.overlapping = make(chan struct{}), op.impact
	w.disturbed.Store(true)
	w.alerting.Store(true)
	w.during(op, func(a *app) {
		a.mayAlert.CompareAndSwap(false, op.impact >= faulty)
		work(a)
		a.resting.Store(true)
	})
	w.calm = nil
	w.eachApp((*app).check)
	w.disturbed.Store(false)
}

// disturb runs an operation that stops or moves services. Every second time, the users work meanwhile.
func (w *world) disturb(op clusterOperation) {
	overlap := w.admin.oneIn(2) && op.impact != outage
	w.disturbed.Store(true)
	w.alerting.CompareAndSwap(false, op.impact >= faulty || overlap)
	var repeat sync.Map
	w.during(op, func(a *app) {
		if !overlap {
			a.resting.Store(true)
			return
		}
		a.mayAlert.Store(true)
		next := a.next()
		if v := catch(func() { next.do(a) }); v != nil && !v.refused {
			panic(v)
		} else if v != nil {
			repeat.Store(a, next)
		}
	})
	w.eachApp(func(a *app) {
		a.atRest(0)
		if next, ok := repeat.Load(a); ok {
			a.log("# once more")
			next.(appOperation).do(a)
		}
		a.check()
	})
	w.disturbed.Store(false)
}

// watchAlerts reports each alert that would notify the users of a cluster without faults.
func (w *world) watchAlerts() {
	seen := map[string]bool{}
	for lab.Sleep(w.ctx, time.Second) == nil {
		if w.alerting.Load() {
			continue
		}
		catch(func() { // the users' own reads report a master that does not answer
			for _, al := range w.falseAlerts() {
				if al.Silenced == "" && !seen[al.ID] && !w.alerting.Load() {
					seen[al.ID] = true
					w.Violation(greenIsTrue, "planned work raised %s: %s (seed %d)", al.ID, al.Message, w.Seed)
				}
			}
		})
	}
}

// removeAll removes the apps and their data.
func (w *world) removeAll() {
	w.eachApp(func(a *app) {
		a.piccolo("app rm %s --yes", a.name)
		a.piccolo("secret rm %s-password", a.name)
	})
	w.apps = nil
	w.removeData()
}

// removeData deletes all that `piccolo volume ls` lists. No container, volume or disk may remain on the boards.
func (w *world) removeData() {
	deleted := map[string]bool{}
	for _, v := range read[[]volume](w, "volumes/copies") {
		if !deleted[v.ref()] {
			deleted[v.ref()] = true
			w.admin.command(admin, 0, "volume rm --yes "+v.ref()).expect(0, exitNotFound)
		}
	}
	for _, board := range w.site.Boards() {
		require(nothingGrows, poll(w.ctx, answerLimit, board+" is empty", func() error {
			if left := must(w.site.Contents(board)); strings.TrimSpace(left) != "" {
				return errors.New("it has:\n" + tail(left, 10))
			}
			return nil
		}))
	}
}
