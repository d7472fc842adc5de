//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
)

// cardApp has a service that may move, a protected volume, and a plain volume with backups.
const cardApp = `
name: shop
services:
  web: {image: "localhost/worker:1", deploy: {replicas: 3}}
  db: {image: "localhost/worker:1", volumes: ["data:/data"]}
  notes: {image: "localhost/worker:1", volumes: ["notes:/data"], deploy: {placement: {constraints: [node.hostname==board4]}}}
volumes:
  data: {x-piccolo: {copies: 1, size: 128MiB, history: 64MiB}}
  notes: {x-piccolo: {backup: usb}}
`

// startWithSystemd creates a cluster of all boards, with the test images.
func startWithSystemd(t *testing.T, l *lab.Lab) *mirrored {
	m := &mirrored{cluster: &cluster{Lab: l, t: t}, master: l.Board(1)}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		b.Load()
	}
	t.Cleanup(m.explain)
	m.master.Exec("piccolo", "init")
	for _, b := range l.Boards()[1:] {
		b.Exec(m.joinCommand()...)
	}
	m.states(ready, isReady, l.Boards()...)
	return m
}

func (m *mirrored) joinCommand() []string {
	return strings.Fields(m.master.Exec("piccolo", "token", "create"))[:5]
}

// TestSlowCard stalls the card of each of three masters and a sub, during a change and a backup.
func TestSlowCard(t *testing.T) {
	l := lab.Up(t, 4, lab.Options{Base: "trixie"})
	for _, b := range l.Boards() {
		b.WriteFile("/etc/small-meminfo", "MemTotal: 437000 kB\nMemFree: 20000 kB\nMemAvailable: 200000 kB\n")
		b.Exec("mkdir", "-p", "/etc/systemd/system/piccolo.service.d")
		b.WriteFile("/etc/systemd/system/piccolo.service.d/small.conf", "[Service]\nBindReadOnlyPaths=/etc/small-meminfo:/proc/meminfo\n")
	}
	m := startWithSystemd(t, l)
	m.promoted(m.Boards()[:3]...)
	m.Board(2).Exec("sh", "-ec", "mkdir -p /mnt/usb /.lab/system/usb; mount --bind /.lab/system/usb /mnt/usb")
	m.piccolo(m.master, ok("added"), "backup target add usb /mnt/usb --node board2")
	m.deploy(cardApp, ok("App shop is running"))
	m.roles()
	m.Board(4).Exec("sh", "-ec", "head -c 20M /dev/urandom >/var/lib/containers/storage/volumes/piccolo-shop-notes/_data/file")
	m.piccolo(m.master, ok(), "backup now shop")
	for _, b := range m.Boards() {
		b.Sync()
		m.must(b.Stall(t.Context(), 0)) // memory becomes short
	}
	for _, b := range m.Boards() {
		m.prints(b, "", `grep -E '^VmLck:\s+[0-9]{5}' /proc/$(systemctl show -P MainPID piccolo)/status`)
	}
	for i, b := range m.Boards() {
		m.chapter(b.Name, func(c *cluster) { c.outlastsStall(b, c.Board(i%3+1), c.Board((i+1)%3+1)) })
	}
	m.roles()
}

// outlastsStall stalls b's card, with changes through one master and a backup through another.
func (c *cluster) outlastsStall(b, changer, other *lab.Board) {
	t := c.t
	before, conn := c.stability(), c.api(changer)
	stalled, backedUp := make(chan error, 1), make(chan error, 1)
	go func() { stalled <- b.Stall(t.Context(), 5*time.Second) }()
	go func() {
		var err error
		for err == nil && len(stalled) == 0 {
			_, err = other.TryExec(t.Context(), "piccolo", "backup", "now", "shop")
		}
		backedUp <- err
	}()
	var longest time.Duration
	for pace := time.Tick(300 * time.Millisecond); len(stalled) == 0; <-pace {
		began := time.Now()
		if _, err := conn.PatchNode(t.Context(), b.Name, api.NodePatch{Labels: map[string]*string{"at": new(began.Format("150405.000"))}}); err != nil {
			t.Errorf("change through %s: %v", changer.Name, err)
		}
		longest = max(longest, time.Since(began))
	}
	t.Logf("the slowest change through %s took %s", changer.Name, longest)
	if err := errors.Join(<-backedUp, <-stalled); err != nil {
		t.Error(err)
	}
	c.states(ready, isReady, c.Boards()...)
	if after := c.stability(); after != before {
		t.Errorf("before the stall:\n%safter it:\n%s", before, after)
	}
}

// stability describes what an election, a lost node or a moved service would change.
func (c *cluster) stability() string {
	status, err := c.api(c.Board(1)).Status(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	out := fmt.Sprintln(status.Value.Self.Leader, "leads in term", status.Value.Self.Term)
	for _, b := range c.Boards() {
		out += fmt.Sprintln(b.Name, "is Ready since", c.node(b).StatusSince, "and runs", strings.Fields(b.Exec("podman", "ps", "-q", "--sort", "id")))
	}
	return out
}

// protectedWeb needs two nodes.
const protectedWeb = `
name: shop
services:
  web: {image: "localhost/web:1", ports: ["8001:8080"], volumes: ["data:/data"], healthcheck: {disable: true}}
volumes:
  data: {x-piccolo: {copies: 1, size: 128MiB, history: 64MiB}}
`

func TestDeployDuringPromotion(t *testing.T) {
	m := startWithSystemd(t, lab.Up(t, 2, lab.Options{Base: "trixie"}))
	m.piccolo(m.master, ok(), "node promote board2")
	m.deploy(protectedWeb, ok("App shop is running"))
	m.roles()
	if events := m.master.Exec("piccolo", "events"); strings.Contains(events, "VolumeProblem") {
		t.Errorf("the promotion was reported as a problem:\n%s", events)
	}
}
