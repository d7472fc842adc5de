package agent

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// handClock is a clock that a test moves.
type handClock struct {
	mu     sync.Mutex
	now    time.Duration
	alarms []*handAlarm
}

type handAlarm struct {
	clock *handClock
	at    time.Duration
	c     chan struct{}
}

func (c *handClock) Now() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *handClock) Alarm() (runner.Alarm, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := &handAlarm{clock: c, c: make(chan struct{}, 1)}
	c.alarms = append(c.alarms, a)
	return a, nil
}

func (c *handClock) pass(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now += d
	for _, a := range c.alarms {
		a.ring()
	}
}

// ring is called with the clock's lock held.
func (a *handAlarm) ring() {
	if a.at != 0 && a.clock.now >= a.at {
		a.at = 0
		wake.Up(a.c)
	}
}

func (a *handAlarm) Set(at time.Duration) {
	a.clock.mu.Lock()
	defer a.clock.mu.Unlock()
	a.at = at
	a.ring()
}

func (a *handAlarm) C() <-chan struct{} { return a.c }
func (a *handAlarm) Close()             { a.Set(0) }

// silent is what an agent of a board that is offline knows of its silence when it
// starts, with a service that may run for so long without a master, in a run of the
// machine.
func (b *board) silent(clock *handClock, boot string, stopAfter time.Duration) *Agent {
	a := &Agent{opts: b.opts, status: Status{Mode: ModeOffline}}
	a.opts.complete()
	a.opts.Clock, a.opts.BootID = clock, boot
	a.loadDisconnection()
	a.plan.Instances = []workload.Instance{{Spec: workload.ContainerSpec{StopAfter: topology.Duration(stopAfter)}}}
	return a
}

// TestDisconnectionTimeIsKept: across any reboots and daemon restarts, the disconnection time applied to an instance is
// at least the time that it could have run, and not much more.
func TestDisconnectionTimeIsKept(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	rapid.Check(t, func(rt *rapid.T) {
		if err := b.disk.Remove(silenceName); err != nil {
			rt.Fatal(err)
		}
		clock := &handClock{now: time.Hour}
		boot := "a"
		a := b.silent(clock, boot, time.Hour)
		a.recordDisconnection()
		ran, reboots := time.Duration(0), 0
		for range rapid.IntRange(1, 8).Draw(rt, "steps") {
			switch rapid.SampledFrom([]string{"pass", "pass", "pass", "reboot", "restart"}).Draw(rt, "what") {
			case "pass":
				d := time.Duration(rapid.IntRange(1, 300).Draw(rt, "seconds")) * time.Second
				for end := clock.Now() + d; clock.Now() < end; { // the alarm rings in time
					next := a.recordDisconnection()
					if next == 0 || next > end {
						next = end
					}
					clock.pass(next - clock.Now())
				}
				a.recordDisconnection()
				ran += d
			case "reboot":
				reboots++
				boot += "b"
				clock = &handClock{now: time.Duration(rapid.IntRange(1, 60).Draw(rt, "boot")) * time.Second}
				a = b.silent(clock, boot, time.Hour)
				a.recordDisconnection()
			case "restart":
				a = b.silent(clock, boot, time.Hour)
				a.recordDisconnection()
			}
		}
		said := clock.Now() - a.disconnection.from
		// What is over in the first moments costs no write: a reboot in them, or a
		// restart, is not counted.
		if ran > silenceFirst && said < ran-8*silenceFirst {
			rt.Fatalf("silent for %s, and it says %s", ran, said)
		}
		most := ran
		for range reboots {
			most = following(most) + silenceFirst
		}
		if said > most {
			rt.Fatalf("silent for %s with %d reboots, and it says %s, more than %s", ran, reboots, said, most)
		}
	})
}

// TestSilenceCountsRebootsAgainAndAgain: a board that loses its power every ten
// seconds comes to the end of its time nonetheless, also one that the cluster has
// removed.
func TestSilenceCountsRebootsAgainAndAgain(t *testing.T) {
	t.Parallel()
	for _, mode := range []Mode{ModeOffline, ModeRemoved} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			b := newBoard(t, nil)
			clock := &handClock{now: time.Hour}
			a := b.silent(clock, "first", time.Hour)
			clock.pass(silenceFirst)
			a.recordDisconnection()
			last := time.Duration(0)
			for n := range 20 {
				clock = &handClock{now: 5 * time.Second}
				a = b.silent(clock, string(rune('a'+n)), time.Hour)
				a.status.Mode = mode
				a.recordDisconnection()
				clock.pass(10 * time.Second)
				a.recordDisconnection()
				said := clock.Now() - a.disconnection.from
				if said < last+10*time.Second {
					t.Fatalf("after %d reboots %s, before it %s", n+1, said, last)
				}
				last = said
			}
		})
	}
}

// TestDisconnectionKeepsTheLastContact: a board that loses its power while it is offline still knows when a master said
// something last.
func TestDisconnectionKeepsTheLastContact(t *testing.T) {
	t.Parallel()
	clock := &handClock{now: time.Hour}
	b := newBoard(t, func(o *Options) {
		o.Clock, o.BootID, o.Now = clock, "a", func() time.Time { return time.Unix(0, 0).Add(clock.Now()) }
	})
	a := b.newAgent()
	a.setView(view("10.0.0.1"))
	clock.pass(20 * 24 * time.Hour)
	a.recordContact()
	word := b.opts.Now()
	clock.pass(silenceFirst)
	a.recordDisconnection()
	again := b.newAgent()
	if got := again.View().AsOf; !got.Equal(word) {
		t.Errorf("AsOf = %s, want the last contact at %s", got, word)
	}
}

// TestDisconnectionIsRarelySaved: a long disconnection causes few writes, and a short or irrelevant one causes none.
func TestDisconnectionIsRarelySaved(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	clock := &handClock{now: time.Hour}
	a := b.silent(clock, "a", 30*24*time.Hour)
	lengths := []time.Duration{}
	for next := a.recordDisconnection(); next != 0; next = a.recordDisconnection() {
		clock.pass(next - clock.Now())
		lengths = append(lengths, clock.Now()-time.Hour)
	}
	if len(lengths) > 110 || lengths[0] != silenceFirst || lengths[len(lengths)-1] < 30*24*time.Hour {
		t.Errorf("%d writes for 30 days, the first after %s, the last after %s", len(lengths), lengths[0], lengths[len(lengths)-1])
	}
	if !slices.IsSorted(lengths) {
		t.Error(lengths)
	}
	a = b.silent(clock, "a", 0)
	if next := a.recordDisconnection(); next != 0 {
		t.Errorf("nothing depends on it, and it is kept again at %s, want 0", next)
	}
}

// TestAcknowledgementEndsDisconnection: the record is deleted, and users see since when the node was offline, even
// across a reboot.
func TestAcknowledgementEndsDisconnection(t *testing.T) {
	t.Parallel()
	clock := &handClock{now: time.Hour}
	b := newBoard(t, func(o *Options) {
		o.Clock, o.BootID, o.Now = clock, "a", func() time.Time { return time.Unix(0, 0).Add(clock.Now()) }
	})
	b.plans(t, plan(3, "info"))
	b.master.down = errRefusedDial
	stop := b.start()
	b.waitMode(ModeOffline)
	since := b.Status().Since
	record := func() (r disconnectionRecord, err error) {
		got, err := cache.Load[disconnectionRecord](b.disk, silenceName)
		return got.Value, err
	}
	eventually(t, "it is kept", func() string {
		clock.pass(silenceFirst)
		if _, err := record(); err != nil {
			return err.Error()
		}
		return ""
	})
	stop()
	b.opts.BootID = "b"
	stop = b.start()
	defer stop()
	if s := b.Status(); !s.Since.Equal(since) {
		t.Errorf("offline since %s, after the reboot since %s", since, s.Since)
	}
	b.master.edit(func(m *fakeMaster) { m.down, m.lease = nil, time.Minute })
	b.Retry()
	b.waitMode(ModeOnline)
	eventually(t, "the record goes", func() string {
		if _, err := record(); !errors.Is(err, cache.ErrNotFound) {
			return "it is there"
		}
		return ""
	})
}

// TestSinceOutlivesTheClock: for how long the node has been offline is right when its
// clock is set, after a restart of the daemon too.
func TestSinceOutlivesTheClock(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	clock, set := &handClock{now: time.Minute}, time.Duration(0)
	b.opts.Now = func() time.Time { return time.Unix(0, 0).Add(clock.Now() + set) }
	b.opts.BootID, b.opts.Clock = "a", clock
	offline := func(a *Agent) time.Duration { return b.opts.Now().Sub(a.Status().Since) }
	a := b.newAgent()
	clock.pass(time.Hour)
	if got := offline(a); got != time.Hour {
		t.Errorf("after an hour it is offline since %s", got)
	}
	a.recordDisconnection()
	set = 50 * 365 * 24 * time.Hour
	if got := offline(a); got != time.Hour {
		t.Errorf("after the clock was set it is offline since %s", got)
	}
	if got := offline(b.newAgent()); got != time.Hour {
		t.Errorf("after a restart of the daemon it is offline since %s", got)
	}
}

// TestSilenceCountsForALaterPlan: where an instance that may run for five minutes comes
// with a neighbour's plan, the silence before it counts after a reboot too.
func TestSilenceCountsForALaterPlan(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	clock := &handClock{now: time.Hour}
	a := b.silent(clock, "a", 0)
	clock.pass(silenceFirst)
	a.recordDisconnection()
	clock.pass(10 * time.Minute)
	a.plan.Instances = []workload.Instance{{Spec: workload.ContainerSpec{StopAfter: topology.Duration(5 * time.Minute)}}}
	a.recordDisconnection()
	again := b.silent(&handClock{now: time.Second}, "b", 0)
	if lasted := time.Second - again.disconnection.from; lasted < 10*time.Minute {
		t.Errorf("after ten minutes and a reboot it has lasted for %s", lasted)
	}
}
