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

// later is an app that needs format 1 for its shared network, and format 2 for the value of SLOT if that is a template.
const later = `
name: later
services:
  web:
    image: localhost/worker:1
    environment: {SLOT: "%s"}
    deploy: &web {placement: {constraints: [%s]}, update_config: {monitor: 500ms}}
  beside:
    image: localhost/worker:1
    network_mode: service:web
    deploy: *web
`

// mixed is a cluster whose boards have today's program or the last release's.
type mixed struct {
	*cluster
	ran  map[string]string
	turn int
}

// programs puts a release on all boards of a lab, beside today's program.
func programs(t testing.TB, l *lab.Lab, r released) {
	t.Helper()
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
		said := m.deployOn(b, fmt.Sprintf(guest, m.turn), ok("2 of 2 instances are (ready|well)")).Out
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
func TestUpgrade(t *testing.T) { testUpgrade(t, format5) }

func testUpgrade(t *testing.T, r released) {
	t.Parallel()
	l := lab.Up(t, 3, lab.Options{})
	programs(t, l, r)
	m := &mixed{cluster: start(t, l, 3)}
	first, second, third := m.Board(1), m.Board(2), m.Board(3)
	for _, b := range m.Boards() {
		b.Containers(0)
	}
	m.deploy(steady, ok("4 of 4 instances are (ready|well)"))
	m.ran = m.steady()
	m.install("today", third)
	m.works("a sub is newer", first)
	m.promoted(first, second, third)
	m.works("a master is newer", third)
	m.install("today", first) // who led
	m.works("a master is older", second)
	m.shows(first, "status", "An older piccolo version is running on board2: upgrade it")
	newer, key := fmt.Sprintf(later, "1", "node.hostname==board1"), "network_mode: service:web"
	if r != format0 {
		newer, key = fmt.Sprintf(later, "{{.Task.Slot}}", "node.hostname==board1"), "a template"
	}
	if r.before(format2) {
		m.deploy(newer, fails(4, "piccolo on board2 is too old for "+key, "upgrade piccolo on board2"))
	}
	m.install("today", second)
	m.works("all boards have today's program", first)
	m.deploy(newer, ok("2 of 2 instances are ready"))
	m.formats()
}
