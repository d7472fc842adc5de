//go:build lab && long

package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/usagehistory"
	"piccolo.io/piccolo/scripts/lab"
)

// twoPaths has two services on one host name. Each answers / with its own name, and only api can answer /healthz.
const twoPaths = `
name: shop
services:
  web:
    image: localhost/web:1
    hostname: web
    command: [web, -unhealthy]
    healthcheck: {disable: true}
    x-piccolo: {host: shop.example.org, port: 8080}
  api:
    image: localhost/web:1
    deploy: {replicas: 2}
    x-piccolo: {host: shop.example.org, path: /healthz, port: 8080}
`

// TestRebootAll reboots three masters under traffic. The lab does not restart a board that shuts down, so the test does.
func TestRebootAll(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "trixie"}), t: t}}
	first := f.Board(1)
	first.Do("systemctl", "is-system-running", "--wait")
	first.WriteFile("/run/reboot-required", "")
	f.enrol(3)
	f.piccolo(first, ok(), "address add "+sharedAddress)
	f.expectWith(first, twoPaths, ok(), "piccolo", "deploy", "-f", "-")
	f.shows(first, "status", "needs a reboot")

	get := f.website("shop.example.org")
	api := f.probe("api", 100*time.Millisecond, func(ctx context.Context, _ int) error { _, err := get(ctx, "/healthz"); return err })
	f.Eventually(recovery, "api answers", func() error { return api.steady(time.Time{}) })
	if body, err := get(t.Context(), "/"); body != "hello from web\n" {
		t.Errorf("/ answers %q, %v", body, err)
	}
	var charted time.Time
	f.Eventually(3*time.Minute, "api has a usage history", func() (err error) { charted, err = f.chartedSince(first); return err })

	for _, b := range f.Boards() {
		b.Spawn("journalctl", "--namespace", "+piccolo", "-u", "piccolo", "-f", "-n", "0", "-o", "short-precise")
	}
	began := time.Now()
	first.Spawn("piccolo", "node", "reboot", "--all", "--yes")
	for waiting := slices.Clone(f.Boards()); len(waiting) > 0; {
		var off []*lab.Board
		f.Eventually(3*time.Minute, "the next board shuts down", func() error {
			if off = slices.DeleteFunc(slices.Clone(f.Boards()), isOn); len(off) == 0 {
				return errors.New(tail(first.Console(), 10))
			}
			return nil
		})
		if len(off) > 1 || !slices.Contains(waiting, off[0]) {
			t.Fatalf("%d boards are off, or %s has rebooted twice", len(off), off[0].Name)
		}
		t.Logf("%s is off at %s:\n%s", off[0].Name, time.Now().Format(time.StampMilli), tail(off[0].Console(), 15))
		waiting = slices.DeleteFunc(waiting, func(b *lab.Board) bool { return b == off[0] })
		off[0].Start()
	}
	f.Eventually(recovery, "the reboot ends", func() error {
		if out := f.Board(2).Do("piccolo", "node", "reboot"); !strings.HasPrefix(out.Out, "Rebooted ") {
			return fmt.Errorf("%+v", out)
		}
		return nil
	})
	f.states(ready, isReady, f.Boards()...)
	all, failed := api.since(began)
	t.Logf("%d requests in %.0f s\n%s", len(all), time.Since(began).Seconds(), first.Do("piccolo", "events").Out)
	for _, a := range failed {
		t.Errorf("a request of %s failed: %v", a.began.Format(time.StampMilli), a.err)
	}
	if since, err := f.chartedSince(first); err != nil || since.Sub(charted).Abs() > time.Minute {
		t.Errorf("the usage history starts at %v instead of %v: %v", since, charted, err)
	}
	if status := first.Exec("piccolo", "status"); strings.Contains(status, "needs a reboot") {
		t.Errorf("after the reboot:\n%s", status)
	}
}

// TestRebootLoneMaster checks that the only master finishes its own reboot, and keeps its usage history.
func TestRebootLoneMaster(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}}
	b := f.Board(1)
	f.enrol(1)
	began := time.Now()
	f.expectWith(b, twoPaths, ok(), "piccolo", "deploy", "-f", "-")
	b.Spawn("piccolo", "node", "reboot", b.Name, "--yes")
	f.Eventually(recovery, "the board shuts down", func() error {
		if isOn(b) {
			return errors.New(tail(b.Console(), 10))
		}
		return nil
	})
	b.Start()
	f.shows(b, "node reboot", "Rebooted board1")
	f.states(ready, isReady, b)
	h, err := usagehistory.OfNode.Call(t.Context(), f.api(b), usagehistory.HistoryQuery{Name: b.Name, Last: time.Hour})
	if text, _ := json.Marshal(h); err != nil || h.From.After(began.Add(5*time.Second)) {
		t.Errorf("the history should start at %v: %v: %s", began, err, text)
	}
}

func isOn(b *lab.Board) bool {
	_, err := os.Stat(fmt.Sprint("/proc/", b.InitPID()))
	return err == nil
}

// chartedSince returns the start of the usage history of shop/api on a master.
func (c *cluster) chartedSince(b *lab.Board) (time.Time, error) {
	list, err := usagehistory.OfApp.Call(c.t.Context(), c.api(b), usagehistory.HistoryQuery{Name: "shop", Last: time.Hour})
	for _, h := range list {
		if h.Name == "api" && slices.ContainsFunc(h.Figures["memory_used"], func(v *float32) bool { return v != nil && *v > 0 }) {
			return h.From, nil
		}
	}
	return time.Time{}, fmt.Errorf("no memory usage in %+v: %w", list, err)
}

// TestSlowRebootRaisesNoAppDown keeps a rebooting board off until the cluster reports it as lost. The service that is
// pinned to it is down meanwhile, as planned.
func TestSlowRebootRaisesNoAppDown(t *testing.T) {
	const pinned = `
name: barn
services:
  diary:
    image: localhost/worker:1
    x-piccolo: {pin: board2}
`
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	first, b := f.Board(1), f.Board(2)
	f.enrol(2)
	f.expectWith(first, pinned, ok(), "piccolo", "deploy", "-f", "-")
	first.Spawn("piccolo", "node", "reboot", b.Name, "--yes")

	f.Eventually(3*time.Minute, "board2 is reported as lost", func() error {
		alerts := first.Exec("piccolo", "alert", "ls", "-o", "json")
		if strings.Contains(alerts, "AppDown") {
			t.Fatalf("got an alert for the app:\n%s", alerts)
		}
		if !strings.Contains(alerts, "NodeLost") {
			return errors.New(alerts)
		}
		return nil
	})

	b.Start()
	f.states(ready, isReady, b)
	f.shows(first, "app show barn", "Running")
}
