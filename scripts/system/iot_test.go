//go:build lab

package system

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/alerting/channel/channeltest"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	databaseDown = "iot/db is down and cannot move: its volume pgdata is on board3, which is lost"
	// recovery leaves a busy machine time to start PostgreSQL and everything that depends on it.
	recovery = 2 * time.Minute
)

// backend is testdata/iot on three masters with systemd, under steady traffic.
// Mosquitto's volume is on board2, and PostgreSQL's on board3.
type backend struct {
	*cluster
	get     func(ctx context.Context, path string) (string, error)
	webhook *channeltest.Inbox
	// movable probes the services that do not need board3; database probes PostgreSQL through the API.
	movable      []*probe
	database     *probe
	acknowledged sync.Map // of the numbers that the broker acknowledged
}

// TestIoT takes real PostgreSQL, Mosquitto, Redis and nginx through an update and four faults.
// With -v it logs how long each service did not answer.
// It is not parallel: next to other labs on two CPUs, its masters lose their quorum.
func TestIoT(t *testing.T) {
	b := startBackend(t)
	b.update()
	b.drain() // leaves the only Redis on one of the two boards that fail next
	b.pullCable()
	b.killLeader()
	b.cutDatabasePower()
	b.checkRows()
}

func startBackend(t *testing.T) *backend {
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "trixie"}), t: t}}
	b, first := &backend{cluster: f.cluster}, f.Board(1)

	if out, err := exec.Command("cp", strings.TrimSpace(string(archive)), onBoard(first, "/root/real.tar")).CombinedOutput(); err != nil {
		t.Fatalf("copy the image: %v: %s", err, out)
	}
	if err := os.CopyFS(onBoard(first, "/root/iot"), os.DirFS("../../testdata/iot")); err != nil {
		t.Fatal(err)
	}
	f.enrol(3) // syncs the copy before the first master starts
	listener, err := lab.ListenIn(b.SwitchNamespace(), "10.77.0.1:9099")
	if err != nil {
		t.Fatal(err)
	}
	b.webhook = channeltest.HTTP(t, listener)
	b.expectWith(first, `{channels: [{name: hook, type: webhook, url: "http://10.77.0.1:9099/"}], gather: 1s}`, ok(), "piccolo", "alert", "apply", "-")
	b.expectWith(first, "hunter2", ok(), "piccolo", "secret", "create", "db-password", "-")
	b.piccolo(first, ok(), "image push /root/real.tar")
	b.piccolo(first, ok(), "node label board3 disk=ssd")
	b.piccolo(first, ok(), "address add "+sharedAddress)
	b.deployVersion(1)

	b.get = b.website("iot.example.org")
	path := func(path string) func(context.Context, int) error {
		return func(ctx context.Context, _ int) error { _, err := b.get(ctx, path); return err }
	}
	b.movable = []*probe{
		b.probe("mqtt", 100*time.Millisecond, func(ctx context.Context, n int) error {
			err := b.publish(ctx, "sensors/roof", n)
			if err == nil {
				b.acknowledged.Store(n, true)
			}
			return err
		}),
		b.probe("web", 250*time.Millisecond, path("/healthz")),
		b.probe("api", 250*time.Millisecond, path("/")),
		b.probe("cache", 250*time.Millisecond, path("/hits")),
	}
	b.database = b.probe("db", time.Second, path("/count"))
	b.awaitAnswers(b.all()...)
	return b
}

func (b *backend) all() []*probe { return append(slices.Clone(b.movable), b.database) }

func (b *backend) deployVersion(version int) {
	b.t.Helper()
	b.Board(1).Exec("env", "VERSION="+strconv.Itoa(version), "piccolo", "deploy", "-f", "/root/iot/compose.yaml")
}

// awaitAnswers waits until requests that begin from now on succeed.
func (b *backend) awaitAnswers(probes ...*probe) {
	b.t.Helper()
	now := time.Now()
	for _, p := range probes {
		b.Eventually(recovery, p.name+" answers", func() error { return p.steady(now) })
	}
}

// awaitWhole waits until every instance runs and every service answers.
func (b *backend) awaitWhole() {
	b.t.Helper()
	b.states(ready, isReady, b.Boards()...)
	b.Eventually(recovery, "the app is running", func() error {
		if out := b.Board(1).Do("piccolo", "app", "ls"); !strings.Contains(out.Out, " Running ") {
			return errors.New(b.Board(1).Do("piccolo", "app", "show", "iot").Out)
		}
		return nil
	})
	b.awaitAnswers(b.all()...)
}

// report logs what clients saw since an event began.
func (b *backend) report(event string, began time.Time, probes ...*probe) {
	b.t.Helper()
	for _, p := range probes {
		all, failed := p.since(began)
		line := fmt.Sprintf("%s: %s: %d of %d requests failed, longest time without an answer %.1f s", event, p.name, len(failed), len(all), p.longestGap(began).Seconds())
		if len(failed) > 0 {
			line += fmt.Sprintf("; first error after %.1f s: %.100q", failed[0].ended.Sub(began).Seconds(), failed[0].err)
		}
		b.t.Log(line)
	}
}

// awaitMoved waits until board1 reports that the services without a volume run in full, and not on this board.
func (b *backend) awaitMoved(from *lab.Board) {
	b.t.Helper()
	for service, replicas := range map[string]int{"cache": 1, "api": 2, "web": 2} {
		b.Eventually(recovery, service+" has left "+from.Name, func() error {
			if on := b.where("iot", service); len(on) != replicas || slices.Contains(on, from.Name) {
				return errors.New(b.Board(1).Do("piccolo", "app", "show", "iot").Out)
			}
			return nil
		})
	}
}

func (b *backend) update() {
	began := time.Now()
	b.deployVersion(2)
	b.awaitWhole()
	if body, err := b.get(b.t.Context(), "/"); body != "version 2\n" {
		b.t.Errorf("after the update the API answers %q, %v", body, err)
	}
	b.report("update", began, b.all()...)
}

// pullCable cuts off the broker, which cannot move.
func (b *backend) pullCable() {
	board, others := b.Board(2), b.all()[1:]
	b.t.Logf("before the cable is pulled, board2 runs %v", slices.Sorted(maps.Keys(b.running(board))))
	board.Unplug()
	began := time.Now()
	b.awaitMoved(board)
	b.t.Logf("pulled cable: all replicas were ready again within %.1f s", time.Since(began).Seconds())
	b.awaitAnswers(others...)
	b.report("pulled cable", began, others...)
	board.Plug()
	b.awaitWhole()
}

// killLeader kills only the daemon, which systemd restarts.
func (b *backend) killLeader() {
	leader := b.leader()
	leader.Kill(lab.Piccolo)
	began := time.Now()
	b.online(leader)
	b.awaitWhole()
	b.report("killed leader", began, b.all()...)
}

func (b *backend) drain() {
	board, began := b.Board(1), time.Now()
	b.piccolo(board, ok(), "node maintenance "+board.Name)
	b.awaitMoved(board)
	b.Eventually(recovery, "no container runs on "+board.Name, func() error {
		if left := b.running(board); len(left) > 0 {
			return fmt.Errorf("these do: %v", left)
		}
		return nil
	})
	b.piccolo(board, ok(), "node resume "+board.Name)
	b.awaitWhole()
	b.report("drain", began, b.all()...)
}

// psql runs a query in a container of the API on board2.
func (b *backend) psql(ctx context.Context, query string) (string, error) {
	return b.Board(2).TryExec(ctx, "sh", "-c", `podman exec "$(podman ps -q --filter label=io.piccolo.service=api | head -n 1)" `+
		`env PGPASSWORD=hunter2 psql -Atc "$1"`, "sh", query)
}

// cutDatabasePower also takes a replica of nginx, which the drain has left on board3 and which depends on the database.
func (b *backend) cutDatabasePower() {
	board := b.Board(3)
	b.t.Logf("before the power cut, board3 runs %v", slices.Sorted(maps.Keys(b.running(board))))
	queryEnded := b.openQuery()
	board.Unplug() // first, so that the dying kernel closes no connection
	began := time.Now()
	board.PowerCut()

	select {
	case ended := <-queryEnded:
		b.t.Logf("power cut: a query in progress failed after %.1f s", ended.Sub(began).Seconds())
	case <-time.After(ready):
		b.t.Error("a query in progress hangs after the power cut")
	}
	b.awaitMoved(board)
	b.awaitAnswers(b.movable...)
	b.report("power cut", began, b.movable...)
	asked := time.Now()
	if _, err := b.get(b.t.Context(), "/count"); err == nil || !strings.Contains(err.Error(), "Connection refused") {
		b.t.Errorf("a new connection to the database is not refused: %v", err)
	}
	b.t.Logf("power cut: a new connection was refused after %.1f s", time.Since(asked).Seconds())
	b.shows(b.Board(1), "status", databaseDown)
	b.awaitMessage(b.webhook, ready, databaseDown)
	b.t.Logf("power cut: the webhook had the alert within %.1f s", time.Since(began).Seconds())

	board.Start()
	board.Plug()
	began = time.Now()
	b.awaitWhole()
	b.report("return", began, b.database)
	b.Eventually(ready, "status no longer reports the database", func() error {
		out := b.piccolo(b.Board(1), ok(), "status").Out
		for line := range strings.Lines(out) {
			// The forecast rightly says that the database cannot fail over.
			if strings.Contains(line, "iot/db") && !strings.HasPrefix(line, "Forecast ") {
				return errors.New(out)
			}
		}
		return nil
	})
}

// openQuery starts a query that waits for an answer from the database, and returns the time at which it fails.
func (b *backend) openQuery() <-chan time.Time {
	const query = "select pg_sleep(3600)"
	ended := make(chan time.Time, 1)
	var client sync.WaitGroup
	b.t.Cleanup(client.Wait)
	client.Go(func() {
		_, _ = b.psql(b.t.Context(), query) // it can only fail
		ended <- time.Now()
	})
	b.Eventually(ready, "the query is in progress", func() error {
		out, err := b.psql(b.t.Context(), "select count(*) from pg_stat_activity where query = '"+query+"'")
		if err == nil && strings.TrimSpace(out) != "1" {
			err = fmt.Errorf("%s are", out)
		}
		return err
	})
	return ended
}

// checkRows checks that every message that the broker acknowledged is a row.
func (b *backend) checkRows() {
	for _, p := range b.all() {
		p.stop()
	}
	total := 0
	b.Eventually(recovery, "every acknowledged message is a row", func() error {
		out, err := b.psql(b.t.Context(), "select n from readings where sensor = 'roof'")
		if err != nil {
			return err
		}
		rows, missing := strings.Fields(out), []any{}
		total = 0
		for n := range b.acknowledged.Range {
			if total++; !slices.Contains(rows, fmt.Sprint(n)) {
				missing = append(missing, n)
			}
		}
		if len(missing) > 0 {
			return fmt.Errorf("%d of %d are missing: %v", len(missing), total, missing)
		}
		return nil
	})
	b.t.Logf("all %d acknowledged messages are rows", total)
}
