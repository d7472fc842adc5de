package upgrade

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

func manifest() release.Manifest {
	return release.Manifest{Version: "v2", Tarballs: map[string]release.Tarball{"arm64": {Digest: "64"}, "armv7": {Digest: "7"}}}
}

// world is a cluster with an upgrade. Boards whose names begin with m are masters, and m1 leads.
type world struct {
	cluster
	u upgradeplan.Upgrade
}

func newWorld(names ...string) *world {
	w := &world{cluster: cluster{leader: "m1", now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}}
	for _, name := range names {
		n := topology.Node{ID: name, Name: name, Role: topology.RoleSub, Version: "v1", Format: topology.OldestFormat, Status: topology.StatusReady, Platform: topology.Platform{Arch: "arm64"}}
		if name[0] == 'm' {
			n.Role, n.Seat = topology.RoleMaster, topology.SeatVoter
		}
		w.boards = append(w.boards, board{Node: n})
	}
	return w
}

func (w *world) get(name string) *board {
	return &w.boards[slices.IndexFunc(w.boards, func(b board) bool { return b.Name == name })]
}

func (w *world) lose(name string) {
	b := w.get(name)
	b.Status, b.Reasons, b.LostSince = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}, new(w.now)
}

func (w *world) find(name string) {
	b := w.get(name)
	b.Status, b.Reasons, b.LostSince = topology.StatusReady, nil, nil
}

func (w *world) start(t rapid.TB) *world {
	t.Helper()
	var err error
	if w.u, err = w.plan(manifest(), nil); err != nil {
		t.Fatal(err)
	}
	w.u.Gate = upgradeplan.UpgradeGate{Watch: topology.Duration(time.Minute), Timeout: topology.Duration(time.Minute)}
	for _, b := range w.boards {
		w.say(b.Name, upgradeplan.StepPrepared)
	}
	return w
}

// say has a board answer its order.
func (w *world) say(name string, state upgradeplan.StepState) {
	b := w.get(name)
	if o := order(w.u, b.Node); o != nil {
		if b.progress = (upgradeplan.UpgradeProgress{ID: o.ID, State: state, Message: "why"}); state == upgradeplan.StepDone {
			b.Version = o.Version
		}
	}
}

// step advances, and returns who is to install.
func (w *world) step() string {
	w.u, _ = w.advance(w.u)
	s, _ := w.u.Installing()
	return s.Name
}

// finish lets each board pass, and returns their order.
func (w *world) finish() string {
	var names []string
	for name := w.step(); name != ""; name = w.step() {
		names = append(names, name)
		w.say(name, upgradeplan.StepDone)
	}
	return strings.Join(names, " ")
}

func (w *world) is(t *testing.T, installs string, state upgradeplan.UpgradeState, message string) {
	t.Helper()
	if got := w.step(); got != installs || w.u.State != state || w.u.Message != message {
		t.Fatalf("%q installs, and it is %s (%s); want %q, %s (%s)", got, w.u.State, w.u.Message, installs, state, message)
	}
}

func TestOneSubUpgradesBeforeTheMasters(t *testing.T) {
	for name, c := range map[string]struct {
		before, after func(*world)
		want          string
	}{
		"one sub, the masters, the leader, the others": {want: "s1 m2 m3 m1 s2 s3"},
		"the trial restarts least":                     {before: func(w *world) { w.get("s1").exclusive = []string{"x"} }, want: "s2 m2 m3 m1 s3 s1"},
		"another master comes to lead":                 {after: func(w *world) { w.leader = "m2" }, want: "s1 m3 m1 m2 s2 s3"},
		"lost, or there already":                       {before: func(w *world) { w.lose("s1"); w.get("m2").Version = "v2" }, want: "s2 m3 m1 s3"},
		"a sub is lost for long":                       {after: func(w *world) { w.lose("s2"); w.now = w.now.Add(time.Hour) }, want: "s1 m2 m3 m1 s3"},
		"the trial is lost":                            {after: func(w *world) { w.lose("s1"); w.now = w.now.Add(time.Hour) }, want: "s2 m2 m3 m1 s3"},
		"a sub leaves":                                 {after: func(w *world) { w.boards = w.boards[:5] }, want: "s1 m2 m3 m1 s2"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld("m1", "m2", "m3", "s1", "s2", "s3")
			if c.before != nil {
				c.before(w)
			}
			if w.start(t); c.after != nil {
				c.after(w)
			}
			if got := w.finish(); got != c.want || w.u.State != upgradeplan.UpgradeDone {
				t.Errorf("%s, and it is %s; want %s", got, w.u.State, c.want)
			}
			if o := order(w.u, w.get("m1").Node); o != nil {
				t.Errorf("an order outlives the upgrade: %+v", o)
			}
		})
	}
}

func TestNodeOlderThanVersion1IsNotUpgraded(t *testing.T) {
	w := newWorld("m1", "s1")
	w.get("s1").Format = topology.OldestFormat - 1
	if _, err := w.plan(manifest(), nil); !errors.Is(err, topology.ErrOutdated) {
		t.Errorf("got %v, want ErrOutdated", err)
	}
	w.get("s1").Reasons = topology.Reasons{topology.ReasonUnreachable}
	u, err := w.plan(manifest(), nil)
	if err != nil || u.Steps[1].State != upgradeplan.StepSkipped || !strings.Contains(u.Steps[1].Message, "install.sh") {
		t.Errorf("while it is lost: got %+v, %v, want it skipped with the remedy", u.Steps, err)
	}
}

func TestImpossibleUpgradesAreRefused(t *testing.T) {
	for want, change := range map[string]func(*world, *release.Manifest){
		"no tarball for armv6, which s1 needs": func(w *world, _ *release.Manifest) {
			w.get("s1").Platform = topology.Platform{Arch: "arm", Variant: "v6"}
		},
		"too old to be upgraded to v2 directly": func(_ *world, m *release.Manifest) { m.OldestFormat = topology.OldestFormat + 1 },
	} {
		w, m := newWorld("m1", "s1"), manifest()
		change(w, &m)
		if _, err := w.plan(m, nil); !errors.Is(err, topology.ErrTransition) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if _, err := newWorld("m1").plan(manifest(), []string{"nobody"}); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("a board that is none is left out: %v, want ErrInvalid", err)
	}
}

func TestUpgradeWaitsForPreparedNodesAndAllMasters(t *testing.T) {
	w := newWorld("m1", "m2", "m3", "s1").start(t)
	w.get("m3").progress = upgradeplan.UpgradeProgress{}
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for m3 to check and fetch the release")
	w.say("m3", upgradeplan.StepFetching)
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for m3 to check and fetch the release")
	w.say("m3", upgradeplan.StepInstalling)
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for an earlier upgrade of m3 to finish")
	w.say("m3", upgradeplan.StepPrepared)
	w.lose("m2")
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for master m2, which is missing")
	w.find("m2")
	w.get("m2").Seat = topology.SeatStandby
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for masters: 2 voting now, 3 when the upgrade started")
	w.u = w.resume(w.u)
	w.is(t, "s1", upgradeplan.UpgradeRunning, "")
}

func TestFailureResumeAndBack(t *testing.T) {
	w := newWorld("m1", "s1", "s2").start(t)
	w.say("s2", upgradeplan.StepFailed)
	w.is(t, "", upgradeplan.UpgradeStopped, "s2: why")
	w.u = w.resume(w.u)
	w.is(t, "", upgradeplan.UpgradeRunning, "waiting for s2 to check and fetch the release") // not stopped by its old answer
	w.say("s2", upgradeplan.StepPrepared)
	w.is(t, "s1", upgradeplan.UpgradeRunning, "")
	w.say("s1", upgradeplan.StepDone)
	w.is(t, "m1", upgradeplan.UpgradeRunning, "")
	w.now = w.now.Add(2*time.Minute + reportTimeout)
	w.is(t, "", upgradeplan.UpgradeStopped, "m1: timed out waiting for the node to report the result")
	w.say("m1", upgradeplan.StepDone)
	w.is(t, "", upgradeplan.UpgradeStopped, "m1: timed out waiting for the node to report the result")

	forward := w.u
	if forward.NewStore = true; func() error { _, err := w.planBack(forward); return err }() == nil {
		t.Error("masters go back to an etcd that may not read their data")
	}
	w.operation = "k3v7"
	if _, err := w.planBack(w.u); err == nil || !strings.Contains(err.Error(), "operation k3v7 is running") {
		t.Errorf("during an operation: got %v, want a refusal", err)
	}
	w.operation = ""
	var err error
	if w.u, err = w.planBack(w.u); err != nil {
		t.Fatal(err)
	}
	w.u.ID = "back"
	w.say("m1", upgradeplan.StepPrepared)
	w.say("s1", upgradeplan.StepPrepared)
	if got := w.finish(); got != "m1 s1" || w.get("m1").Version != "v1" {
		t.Errorf("back went %q, to %s", got, w.get("m1").Version)
	}
}

func TestPausesAfterRestore(t *testing.T) {
	w := newWorld("m1", "s1").start(t)
	w.is(t, "s1", upgradeplan.UpgradeRunning, "")
	w.epoch++
	w.is(t, "", upgradeplan.UpgradePaused, "the masters were restored or recovered")
	w.u = w.resume(w.u)
	w.say("s1", upgradeplan.StepPrepared)
	if got := w.finish(); got != "s1 m1" {
		t.Errorf("after resume: %q", got)
	}
}

// This includes a node from an earlier run of the same upgrade, and one that is lost during the first attempt.
func TestRollbackReachesEveryUpgradedNode(t *testing.T) {
	w := newWorld("m1", "s1", "s2")
	w.lose("s2")
	w.start(t).finish()
	w.find("s2")
	earlier := w.u
	w.u = continuing(w.start(t).u, earlier)
	w.finish()
	w.lose("s1")
	w.now = w.now.Add(time.Hour)
	for _, want := range []string{"s2 m1", "s1", ""} {
		var err error
		if w.u, err = w.planBack(w.u); err != nil {
			t.Fatal(err)
		}
		for _, b := range w.boards {
			w.say(b.Name, upgradeplan.StepPrepared)
		}
		if got := w.finish(); got != want {
			t.Errorf("%q went back, want %q", got, want)
		}
		w.find("s1")
	}
}

// No node begins unless the upgrade is running and all masters are present.
func TestAtMostOneNodeInstalls(t *testing.T) {
	names := []string{"m1", "m2", "m3", "s1", "s2"}
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(names...).start(t)
		for range 60 {
			name := rapid.SampledFrom(names).Draw(t, "board")
			before, _ := w.u.Installing()
			rapid.SampledFrom([]func(){
				func() { w.lose(name) }, func() { w.find(name) }, func() { w.find(name) }, func() { w.find(name) }, func() { w.leader = name },
				func() { w.say(name, upgradeplan.StepFailed) }, func() { w.say(name, upgradeplan.StepPrepared) }, func() { w.now = w.now.Add(3 * time.Minute) },
				func() {
					if before.Name != "" {
						w.say(before.Name, upgradeplan.StepDone)
					}
				},
				func() {
					if w.u.State != upgradeplan.UpgradeDone {
						w.u = w.resume(w.u)
					}
				},
			}).Draw(t, "event")()
			now, installing := w.step(), 0
			for _, b := range w.boards {
				if o := order(w.u, b.Node); o != nil && o.Install {
					installing++
				}
				if now != "" && now != before.Name && (b.Role == topology.RoleMaster && b.Lost() || w.u.State != upgradeplan.UpgradeRunning) {
					t.Fatalf("%s begins while the upgrade is %s and %s is %s", now, w.u.State, b.Name, b.Status)
				}
			}
			if installing > 1 {
				t.Fatalf("%d boards install: %+v", installing, w.u)
			}
		}
	})
}
