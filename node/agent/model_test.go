package agent

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

var (
	modelSeed   = flag.Uint64("model.seed", 1, "TestModel begins with this seed; 0 is a random one")
	modelNodes  = flag.Int("model.nodes", 3, "how many nodes TestModel tries, one after another")
	modelCycles = flag.Int("model.cycles", 100, "what happens to each of them")
)

// TestModel: connections that break, reboots, power cuts, new plans and what is done on
// the machine itself, in any order. In the end the node is as the plan says; nothing
// was stopped or recreated without a cause; and all that was durable is in the store of
// the masters once, in order and with its true time, or a gap says that it is missing.
func TestModel(t *testing.T) {
	seed := *modelSeed
	if seed == 0 {
		seed = rand.Uint64N(1 << 32)
	}
	for n := range *modelNodes {
		t.Run(fmt.Sprint("seed", seed+uint64(n)), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newModelWorld(t, seed+uint64(n))
				w.change()
				w.bootUp()
				for cycle := 0; cycle < *modelCycles && w.problem == ""; cycle++ {
					w.cycle()
				}
				w.settle()
				if w.problem != "" {
					t.Errorf("-model.seed=%d -model.nodes=1 -model.cycles=%d: %s", seed+uint64(n), *modelCycles, w.problem)
				}
			})
		})
	}
}

// cycle does one of what may happen, and lets some time pass.
func (w *modelWorld) cycle() {
	switch w.rng.IntN(19) {
	case 0, 1:
		w.change()
	case 2:
		w.net(networkCut + network(w.rng.IntN(2)))
	case 3, 4:
		w.net(network(w.rng.IntN(2)))
	case 5:
		if names := w.engine.running(); len(names) > 0 {
			name := names[w.rng.IntN(len(names))]
			w.note("dies: %s", name)
			w.engine.finish(w.rng.IntN(2), name)
		}
	case 6, 7:
		w.act()
	case 8:
		w.note("power cut")
		w.die(true)
		w.off()
	case 9:
		w.note("reboot")
		w.end()
		w.off()
	case 10:
		w.note("the daemon crashes")
		w.die(false)
		w.start()
	case 11:
		w.note("the daemon is restarted")
		w.end()
		w.start()
	case 12:
		w.harm()
	case 13:
		w.busy()
	case 14:
		w.neighbour()
	case 15:
		if w.rng.IntN(3) > 0 {
			w.accept()
			break
		}
		w.note("the masters are restored from plan %d", w.master.restore())
	case 16:
		w.crowd(!w.full)
	case 17, 18:
		w.engine.sicken(w)
	}
	w.after([]time.Duration{0, 3 * time.Millisecond, 12 * time.Millisecond, 40 * time.Millisecond, 300 * time.Millisecond, 3 * time.Second, 20 * time.Second, 3 * time.Minute}[w.rng.IntN(8)])
}

func (w *modelWorld) after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	w.look()
}

// change makes a plan of up to four services in up to three versions.
func (w *modelWorld) change() {
	var out []workload.Instance
	checked := w.rng.IntN(2) == 0
	for n, service := range []string{"a", "b", "c", "d"} {
		version := w.rng.IntN(4)
		if version == 3 {
			continue
		}
		i := workload.Instance{App: "shop", Service: service, Slot: "1", Revision: 1, Stopped: w.rng.IntN(6) == 0, Spec: workload.ContainerSpec{
			Image: "app", Restart: workload.Restart{Policy: workload.RestartAlways}, StopGrace: topology.Duration(10 * time.Second), Env: map[string]string{"V": fmt.Sprint(version)},
		}}
		if n > 0 && w.rng.IntN(2) == 0 {
			i.DependsOn = []workload.Dependency{{Service: "a", Condition: workload.ConditionStarted}}
		}
		if checked {
			withCheck(&i)
		}
		w.withSecret(&i)
		alone(&i)
		i.ID = workload.InstanceID(i.App, i.Service, i.Slot, i.Spec.Hash())
		out = append(out, i)
	}
	w.note("the masters' plan: %s", modelNames(out))
	w.master.plan(out)
}

// neighbour offers a plan that the masters have made, which counts where no master is
// there and it is newer.
func (w *modelWorld) neighbour() {
	w.master.mu.Lock()
	offered := w.master.plans[w.master.made[max(0, len(w.master.made)-1-w.rng.IntN(3))]]
	epoch := w.master.epochs[offered.Revision]
	w.master.mu.Unlock()
	s, known := w.run.Status(), w.run.Epoch()
	w.mu.Lock()
	full := w.full
	newer := !full && s.Mode == ModeOffline && offered.Revision > s.PlanRevision && !known.Newer(epoch) && !w.undoes(offered)
	w.mu.Unlock()
	err := w.offer(epoch, offered)
	w.note("a neighbour has plan %d: %v", offered.Revision, err)
	if newer != (err == nil) || !newer && !full && !errors.Is(err, ErrNotNewer) && !errors.Is(err, topology.ErrSuperseded) {
		w.fail("plan %d from a neighbour of a node that is %s and has applied %d: %v", offered.Revision, s.Mode, s.PlanRevision, err)
	}
}

func (w *modelWorld) net(n network) {
	w.note("network: %s", []string{"well", "flaky", "cut", "silent"}[n])
	w.master.edit(func() { w.master.network = n })
}

// harm does something to the masters.
func (w *modelWorld) harm() {
	if w.rng.IntN(2) == 0 {
		w.note("a master crashes")
		w.master.crash(w.rng.IntN(2))
		return
	}
	w.master.edit(func() { w.master.quorum = !w.master.quorum })
	w.note("majority: %v", w.master.quorum)
}

// act is a person on the machine itself.
func (w *modelWorld) act() {
	do := []workload.LocalAction{workload.LocalStop, workload.LocalStart, workload.LocalRestart}[w.rng.IntN(3)]
	service := string(rune('a' + w.rng.IntN(4)))
	w.mu.Lock()
	ids, planned := []string{}, false
	for _, i := range w.applied.Instances {
		if i.Service == service {
			planned = true
			if !i.Stopped {
				ids = append(ids, i.ID)
			}
		}
	}
	for _, id := range ids {
		w.asked[id] = time.Now()
	}
	w.mu.Unlock()
	offline := !w.run.Status().Mode.Attached()
	_, err := w.run.Act("shop", []string{service}, do)
	w.note("%s %s: %v", do, service, err)
	if (err == nil) != (len(ids) > 0 || planned && do == workload.LocalStop) {
		w.fail("%s %s of %v: %v", do, service, ids, err)
	}
	if err != nil {
		return
	}
	w.mu.Lock()
	for _, id := range ids {
		switch _, stopped := w.stops[id]; {
		case do != workload.LocalStop:
			delete(w.stops, id)
		case !stopped:
			w.stops[id] = offline
		}
	}
	w.keepStops()
	w.want()
	w.mu.Unlock()
	w.append(outbox.Entry{Kind: outbox.KindAudit, Topic: "Audit", Message: fmt.Sprint(do, " ", service)})
}

// append keeps an entry that is durable when Append returns.
func (w *modelWorld) append(e outbox.Entry) {
	w.serial++
	e.Data = map[string]string{"serial": fmt.Sprint(w.serial)}
	err := w.run.box.Append(w.t.Context(), e)
	synctest.Wait() // OnDurable follows
	w.mu.Lock()
	kept := false
	for _, d := range w.durable {
		kept = kept || d.Data["serial"] == e.Data["serial"]
	}
	full := w.full
	w.mu.Unlock()
	if (err == nil) != kept || !kept && !full {
		w.fail("append: %v, on the disk: %v", err, kept)
	}
}

// busy has much happen at once.
func (w *modelWorld) busy() {
	count, size := 1+w.rng.IntN(150), w.rng.IntN(2000)
	w.note("%d entries of %d bytes", count, size)
	for n := range count {
		e := outbox.Entry{Kind: outbox.KindEvent, Topic: "Busy", Message: fmt.Sprint(n, " ", strings.Repeat("x", size))}
		if n%8 == 7 {
			e.Kind = outbox.KindAudit
			w.append(e)
		} else {
			w.run.box.Add(e)
		}
	}
}

// off leaves the board without power for a while. With it again, what it is to run runs
// within five seconds, with a master or without one.
func (w *modelWorld) off() {
	w.engine.finish(0)
	if err := os.RemoveAll(w.ram); err != nil {
		w.t.Fatal(err)
	}
	w.alone.most = following(w.alone.most)
	w.after(time.Duration(w.rng.IntN(3)) * time.Hour)
	w.bootUp()
	if w.rng.IntN(2) == 0 {
		return
	}
	w.after(5 * time.Second)
	w.compareRunning("five seconds after the boot")
}

// compareRunning looks at what runs. What depends on an instance that is not to run may
// run, and is not started.
func (w *modelWorld) compareRunning(when string) {
	got := w.engine.running()
	w.mu.Lock()
	idle := map[string]bool{}
	for _, i := range w.applied.Instances {
		_, runs := w.wanted[i.ID]
		idle[i.Service] = !runs
	}
	var missing, strange []string
	for _, i := range w.applied.Instances {
		_, wanted := w.wanted[i.ID]
		may := len(i.DependsOn) > 0 && idle[i.DependsOn[0].Service] || w.mayWait(i.ID) || len(w.lacks(i)) > 0
		if wanted && !may && !slices.Contains(got, i.ID) {
			missing = append(missing, i.ID)
		}
	}
	for _, id := range got {
		if _, wanted := w.wanted[id]; !wanted && !(w.older && !w.hasSlot(id)) {
			strange = append(strange, id)
		}
	}
	w.mu.Unlock()
	if len(missing)+len(strange) > 0 {
		w.fail("%s %v do not run that should, and %v run that should not: %+v", when, missing, strange, w.run.Instances())
	}
}

// settle heals everything, waits, and looks.
func (w *modelWorld) settle() {
	if w.problem == "" {
		w.note("healed")
		if w.rng.IntN(2) == 0 {
			w.change()
		}
		w.crowd(false)
		w.master.edit(func() { w.master.network, w.master.quorum = networkWell, true })
		w.after(30 * time.Minute) // longer than the longest pause
		w.compareContest()
		w.accept()
		w.after(time.Minute)
		w.compare()
		before := w.engine.acts
		w.after(10 * time.Minute)
		if w.engine.acts != before {
			w.fail("something is done to containers all the time")
		}
		w.compareHistory()
	}
	w.end()
	time.Sleep(time.Minute) // timers
}

func (w *modelWorld) compare() {
	if s := w.run.Status(); s.Mode != ModeOnline || s.PlanRevision != w.master.newest || s.PlanTrouble != "" || s.Waiting > 0 {
		w.fail("in the end: %+v, the masters' plan %d", s, w.master.newest)
	}
	w.compareRunning("in the end")
	w.mu.Lock()
	for _, i := range w.applied.Instances {
		if lacks := w.lacks(i); len(lacks) > 0 {
			defer w.fail("in the end %s has no copy of %v", i.ID, lacks)
		}
	}
	var stops []string
	for id := range w.stops {
		stops = append(stops, id)
	}
	w.mu.Unlock()
	slices.Sort(stops)
	if got := w.run.StoppedLocally(); !slices.Equal(got, stops) {
		w.fail("stopped locally: %v, want %v", got, stops)
	}
	w.engine.mu.Lock()
	var strange []string
	for _, c := range w.engine.sorted() {
		if _, planned := w.planned[c.Name]; !planned {
			strange = append(strange, c.Name+" "+string(c.State))
		}
	}
	w.engine.mu.Unlock()
	if len(strange) > 0 {
		w.fail("in the end there are: %v", strange)
	}
}

// compareHistory holds what the masters have against what was durable.
func (w *modelWorld) compareHistory() {
	w.master.mu.Lock()
	history := w.master.history
	w.master.mu.Unlock()
	there, missing := map[uint64]bool{}, []workload.PastGap{}
	last := uint64(0)
	for _, e := range history {
		if e.Sequence <= last {
			w.fail("entry %d behind %d", e.Sequence, last)
		}
		last = e.Sequence
		if e.Gap != nil {
			missing = append(missing, *e.Gap)
			continue
		}
		there[e.Sequence] = true
		if d, ok := w.durable[e.Sequence]; ok && (d.Message != e.Message || d.Boot != e.Boot) {
			w.fail("entry %d is %q, was %q", e.Sequence, e.Message, d.Message)
		}
		if at := w.boots[e.Boot].Add(e.Up); e.Trusted && e.At.Sub(at).Abs() > time.Second {
			w.fail("entry %d is of %v, it was %v", e.Sequence, e.At, at)
		}
	}
	var lost []uint64
	reported, absent := uint64(0), uint64(0)
	for _, g := range missing {
		reported += g.Count
	}
	for n, d := range w.durable {
		if !there[n] && d.Gap == nil {
			absent++
		}
		if !there[n] && !slices.ContainsFunc(missing, func(g workload.PastGap) bool { return g.From <= n && n <= g.To }) {
			lost = append(lost, n)
		}
	}
	slices.Sort(lost)
	if len(lost) > 0 {
		w.fail("%d of %d durable entries did not arrive, and no gap says so: %v…; gaps %+v", len(lost), len(w.durable), lost[:min(5, len(lost))], missing)
	}
	if absent > reported {
		w.fail("%d durable entries did not arrive, and gaps account for %d: %+v", absent, reported, missing)
	}
	w.t.Logf("%d boots, %d entries durable, %d arrived, %d gaps, %d acts on containers, plan %d", len(w.boots), len(w.durable), len(there), len(missing), w.engine.acts, w.master.newest)
}
