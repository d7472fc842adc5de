//go:build lab

package system

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	nextVersion = "v99.0.0"
	// quickGate leaves a busy machine the time to start a daemon.
	quickGate = " --watch 3s --timeout 90s"
	// upgradeTime is for a few boards with that gate.
	upgradeTime = 5 * time.Minute
)

// served has two replicas behind a port, and something that restarts with its board's daemon.
const served = `
name: served
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}
  agent:
    image: localhost/worker:1
    deploy: {mode: global}
`

// fleet is a cluster under systemd whose masters trust a key of the test.
type fleet struct {
	*cluster
	key releasetest.Key
	// version that the boards began with.
	version string
}

// startFleet has boards of Debian 12 and 13 by turns.
func startFleet(t *testing.T, boards, masters int) *fleet {
	t.Helper()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}, key: releasetest.NewKey(t)}
	for n := 1; n < boards; n++ {
		f.Add(lab.Options{Base: []string{"trixie", "bookworm"}[n%2]})
	}
	f.enrol(masters)
	f.piccolo(f.Board(1), ok("are now trusted"), "upgrade trust "+f.key.Public)
	f.deploy(served, ok("App served is running"))
	return f
}

// enrol makes a cluster of all boards, with systemd.
func (f *fleet) enrol(masters int) {
	f.t.Helper()
	first := f.Board(1)
	for _, b := range f.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		b.Containers(0)
	}
	first.Sync()
	for _, b := range f.Boards() {
		if b == first {
			b.Exec("piccolo", "init")
		} else {
			b.Exec(strings.Fields(first.Exec("piccolo", "token", "create"))[:5]...)
		}
		b.Sync()
	}
	f.states(ready, isReady, f.Boards()...)
	f.promoted(f.Boards()[:masters]...)
	f.version = f.node(first).Version
}

// with is the same fleet for a subtest.
func (f *fleet) with(t *testing.T) *fleet {
	return &fleet{cluster: f.cluster.with(t), key: f.key, version: f.version}
}

// nextProgram is today's source as another version.
func nextProgram(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "piccolo")
	build := exec.Command("go", "build", "-ldflags", "-s -w -X main.version="+nextVersion, "-o", path, "../..")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", nextVersion, err, out)
	}
	return path
}

// put writes a release on a board, and returns its directory there.
func (f *fleet) put(b *lab.Board, o releasetest.Options) string {
	f.t.Helper()
	if o.Key.Public == "" {
		o.Key = f.key
	}
	if o.Time.IsZero() {
		o.Time = time.Now()
	}
	dir := "/root/" + o.Version
	releasetest.Write(f.t, onBoard(b, dir), o)
	b.Sync()
	return dir
}

// script is a release whose program is one line of shell.
func script(version, line string) releasetest.Options {
	return releasetest.Options{Version: version, Files: map[string][]byte{"piccolo": []byte("#!/bin/sh\n" + line + "\n")}}
}

// onBoard is a board's file as this machine sees it.
func onBoard(b *lab.Board, path string) string {
	return fmt.Sprintf("/proc/%d/root%s", b.InitPID(), path)
}

// upgradeIs waits until a master reports this state of the upgrade.
func (f *fleet) upgradeIs(through *lab.Board, want upgradeplan.UpgradeState) (u upgradeplan.Upgrade) {
	f.t.Helper()
	conn := f.api(through)
	f.Eventually(upgradeTime+time.Duration(len(f.Boards()))*2*time.Minute, "the upgrade is "+string(want), func() (err error) {
		if u, err = conn.Upgrade(f.t.Context()); err != nil || u.State == want {
			return err
		}
		if u.State == upgradeplan.UpgradeStopped || u.State == upgradeplan.UpgradeDone {
			f.t.Fatalf("the upgrade is %s, want %s: %+v", u.State, want, u)
		}
		return fmt.Errorf("it is %+v", u)
	})
	return u
}

// run waits until the daemons of the boards are of this version, and so are their files.
func (f *fleet) run(version string, boards ...*lab.Board) {
	f.t.Helper()
	for _, b := range boards {
		conn := f.api(b)
		f.Eventually(ready, b.Name+" runs "+version, func() error {
			s, err := conn.Stale().Status(f.t.Context())
			if self := s.Value.Self; err == nil && (self.Version != version || !self.Attached) {
				err = fmt.Errorf("it runs %s, and is %s", self.Version, self.Mode)
			}
			return err
		})
		f.piccolo(b, ok("piccolo "+regexp.QuoteMeta(version)+" "), "version")
	}
}

// load asks the app at the port of each board, ten times a second, until the returned function is called.
func (f *fleet) load() (stop func() (requests int, failures []string)) {
	web := f.Web(soon)
	ctx, cancel := context.WithCancel(f.t.Context())
	var clients sync.WaitGroup
	var mu sync.Mutex
	var requests int
	var failures []string
	for _, b := range f.Boards() {
		url := "http://" + b.Address() + ":8000/healthz"
		ask := func() error {
			answer, err := web.Get(url)
			if err == nil && answer.Body.Close() == nil && answer.StatusCode != http.StatusOK {
				err = fmt.Errorf("%s: %s", url, answer.Status)
			}
			return err
		}
		f.Eventually(ready, b.Name+" leads to the app", ask)
		clients.Go(func() {
			for lab.Sleep(ctx, 100*time.Millisecond) == nil {
				err := ask()
				mu.Lock()
				if requests++; err != nil {
					failures = append(failures, time.Now().Format("15:04:05.000 ")+err.Error())
				}
				mu.Unlock()
			}
		})
	}
	stop = func() (int, []string) {
		cancel()
		clients.Wait()
		return requests, failures
	}
	f.t.Cleanup(func() { stop() })
	return stop
}

// TestRollingUpgrade: a release that fails stops at the first board, a good one reaches all, and no request fails.
func TestRollingUpgrade(t *testing.T) {
	program := nextProgram(t) // before any parallel test starts its cluster
	t.Parallel()
	f := startFleet(t, 2, 1)
	master, sub := f.Board(1), f.Board(2)
	before, stop := f.running(f.Boards()...), f.load()

	broken := f.put(master, script("v98.0.0", "exit 1"))
	rolledBack := "stopped at board2: the new binary exited; the node rolled back to " + regexp.QuoteMeta(f.version)
	f.piccolo(master, fails(1, rolledBack), "upgrade "+broken+quickGate)
	f.run(f.version, master, sub)
	f.shows(master, "alert ls", "the new binary exited.*UpgradeStopped")

	good := f.put(master, releasetest.Options{Version: nextVersion, Program: program})
	f.piccolo(master, ok(`board2 +sub.*\n.*board1 +master`), "upgrade --dry-run "+good)
	f.piccolo(master, ok("The upgrade to "+nextVersion+" is done: 2 of 2 nodes"), "upgrade "+good+quickGate)
	f.piccolo(master, ok(`board1 +master +`+nextVersion+`.*\n.*board2 +sub`), "upgrade back --dry-run")
	f.piccolo(master, ok("The upgrade to "+nextVersion+" is done"), "upgrade status")
	f.run(nextVersion, master, sub)
	f.Eventually(ready, "the alert is gone", func() error {
		if out := master.Do("piccolo", "alert", "ls"); out.Code != 0 || strings.Contains(out.Out, "UpgradeStopped") {
			return fmt.Errorf("%s%s", out.Out, out.Err)
		}
		return nil
	})

	f.same(before, f.running(f.Boards()...))
	if requests, failures := stop(); len(failures) > 0 {
		t.Errorf("%d of %d requests failed: %q", len(failures), requests, failures)
	}
	if _, err := os.Stat(onBoard(sub, "/var/lib/piccolo-upgrade/watcher")); err == nil {
		t.Error("the watcher is still there, and the next boot would start it")
	}
}
