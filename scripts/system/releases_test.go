//go:build lab

package system

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// steady is an app that is left unchanged while nodes are upgraded.
const steady = `
name: steady
services:
  agent:
    image: localhost/worker:1
    deploy: {mode: global}
  store:
    image: localhost/sensor:1
    volumes: ["data:/data"]
volumes: {data: {}}
`

// guest is an app that changes all the time.
const guest = `
name: guest
services:
  web:
    image: localhost/web:1
    environment: {VERSION: "%d"}
    deploy: {replicas: 2, update_config: {monitor: 500ms}}
`

// later is an app that needs format 6 on every master.
const later = `
name: later
services:
  web:
    image: localhost/worker:1
    x-piccolo: {disposable: [/cache]}
    deploy: {update_config: {monitor: 500ms}}
`

// mixed is a cluster whose boards have today's program or the last release's.
type mixed struct {
	*cluster
	ran  map[string]string
	turn int
}

// programs puts the last release on all boards of a lab, beside today's program.
func programs(t testing.TB, l *lab.Lab) {
	t.Helper()
	const r = format5
	out, err := exec.Command("../lab/build", "piccolo", string(r)).Output()
	if err != nil {
		t.Fatalf("build %s: %v", r, err)
	}
	old, err := os.ReadFile(strings.TrimSpace(string(out)))
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range l.Boards() {
		b.Exec("cp", "/usr/local/bin/piccolo", "/root/today")
		b.WriteFile("/root/"+string(r), string(old))
		choose(b, string(r))
	}
	l.Board(1).Sync() // before the cluster starts, so that the write-back does not stall etcd
}

// choose puts one of a board's two programs in place.
func choose(b *lab.Board, program string) {
	b.Exec("install", "-m", "755", "/root/"+program, "/usr/local/bin/piccolo.new")
	b.Exec("mv", "/usr/local/bin/piccolo.new", "/usr/local/bin/piccolo")
}

// install gives boards another program, one after the other, as an upgrade does.
func (m *mixed) install(program string, boards ...*lab.Board) {
	m.t.Helper()
	for _, b := range boards {
		choose(b, program)
		b.Kill(lab.Piccolo)
		run(b)
		m.online(b)
	}
}

// works deploys, scales and rolls back through each of the boards, and checks that the unchanged app keeps running as
// it was.
func (m *mixed) works(when string, through ...*lab.Board) {
	m.t.Helper()
	for _, b := range through {
		m.turn++
		said := m.deployOn(b, fmt.Sprintf(guest, m.turn), ok("2 of 2 instances are ready")).Out
		revision := regexp.MustCompile(`revision (\d+)`).FindStringSubmatch(said)
		if revision == nil {
			m.t.Fatalf("deploy names no revision: %s", said)
		}
		// Right after a master has gone none may lead.
		m.shows(b, "app scale guest web=3", "guest")
		m.shows(b, "app ls", `guest +\d+ +Running +web 3/3`)
		m.shows(b, "app rollback guest "+revision[1], "guest")
		m.shows(b, "app ls", `guest +\d+ +Running +web 2/2`)
		if now := m.steady(); !maps.Equal(m.ran, now) {
			m.t.Errorf("%s, through %s: containers were %v and are %v", when, b.Name, m.ran, now)
		}
	}
}

// steady returns the containers of the unchanged app.
func (m *mixed) steady() map[string]string {
	m.t.Helper()
	now := m.running(m.Boards()...)
	maps.DeleteFunc(now, func(name, _ string) bool { return !strings.Contains(name, "steady") })
	return now
}

// formats waits until all boards are known to have today's program.
func (m *mixed) formats() {
	m.t.Helper()
	for _, b := range m.Boards() {
		m.Eventually(ready, "the format of "+b.Name, func() error {
			n, err := m.find(b)
			if err == nil && n.Format != topology.Format {
				err = fmt.Errorf("it is %d", n.Format)
			}
			return err
		})
	}
}

// TestUpgrade goes from the last release to today's program board by board: a sub, which
// becomes a master then, and the two other masters.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 3, lab.Options{})
	programs(t, l)
	m := &mixed{cluster: start(t, l, 3)}
	first, second, third := m.Board(1), m.Board(2), m.Board(3)
	for _, b := range m.Boards() {
		b.Containers(0)
	}
	m.deploy(steady, ok("4 of 4 instances are ready"))
	m.ran = m.steady()
	m.install("today", third)
	m.works("a sub is newer", first)
	m.promoted(first, second, third)
	m.works("a master is newer", third)
	m.install("today", first) // who led
	m.works("a master is older", second)
	m.shows(first, "status", "An older piccolo version is running on board2: upgrade it")
	m.deploy(later, fails(4, "piccolo on board2 is too old for x-piccolo", "upgrade piccolo on board2"))
	m.install("today", second)
	m.works("all boards have today's program", first)
	m.deploy(later, ok("App later is running"))
	m.formats()
}
