//go:build lab && long

package system

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// TestGoingBack puts the first release back on boards of a cluster that today's program
// has made: a sub, and a master, which is one no longer then.
func TestGoingBack(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 4, lab.Options{})
	programs(t, l, format0)
	for _, b := range l.Boards() {
		choose(b, "today")
	}
	m := &mixed{cluster: start(t, l, 4)}
	first, second, third, sub := m.Board(1), m.Board(2), m.Board(3), m.Board(4)
	for _, b := range m.Boards() {
		b.Containers(0)
	}
	m.deploy(steady, ok("5 of 5 instances are ready"))
	m.promoted(first, second, third)
	m.ran = m.steady()
	m.install(string(format0), sub)
	m.works("a sub is older", first)
	m.deploy(fmt.Sprintf(later, "1", "node.hostname==board4"), fails(4, "piccolo on board4 is too old for"))
	m.deploy(fmt.Sprintf(later, "1", "node.hostname!=board1"), ok("2 of 2 instances are ready"))
	if on := m.where("later", "web"); slices.Contains(on, sub.Name) {
		t.Errorf("an older sub runs what it does not know")
	}
	m.piccolo(first, ok(), "app rm later")
	m.install(string(format0), second) // if it led, it would drop what it does not know
	m.Eventually(ready, second.Name+" is a sub", func() error {
		n, err := m.find(second)
		if err == nil && n.Role != topology.RoleSub {
			err = fmt.Errorf("it is a %s", n.Role)
		}
		return err
	})
	m.works("a master has gone back", first, third)
	m.install("today", second, sub)
	m.promoted(first, second)
	for name, was := range m.ran { // containers of the two boards may be recreated: the older program did not know their network
		if now := m.steady()[name]; now != was && (strings.HasPrefix(name, first.Name+"/") || strings.HasPrefix(name, third.Name+"/")) {
			t.Errorf("%s was %s and is %s", name, was, now)
		}
	}
	m.ran = m.steady()
	m.works("all boards have today's program", second)
	m.formats()
}

// TestRollBackCompressedRecords rolls back an upgraded cluster whose plans and reports are large enough to be compressed:
// first its only master, and later one of two.
func TestRollBackCompressedRecords(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 2, lab.Options{})
	programs(t, l, format2)
	m := &mixed{cluster: start(t, l, 2)}
	master, other := m.Board(1), m.Board(2)
	for _, b := range m.Boards() {
		b.Containers(0)
	}
	wide := "name: wide\nservices:\n  web: {image: localhost/web:1, ports: [\"8000:8080\"], deploy: {placement: {constraints: [node.hostname==board1]}}}\n"
	for i := range 20 {
		wide += fmt.Sprintf("  spare%d: {image: localhost/worker:1, deploy: {replicas: 0}}\n", i)
	}
	check := func(when string, through *lab.Board) {
		t.Helper()
		m.shows(through, "ps", `(?s)steady-store.*wide-web|wide-web.*steady-store`)
		m.Eventually(ready, when+": the other node routes to the service", func() error {
			answer, err := m.Web(soon).Get("http://" + other.Address() + ":8000/healthz")
			if err == nil {
				err = answer.Body.Close()
			}
			return err
		})
		if now := m.steady(); !maps.Equal(m.ran, now) {
			t.Errorf("%s: containers were %v and are %v", when, m.ran, now)
		}
	}
	m.deploy(steady, ok("3 of 3 instances are ready"))
	m.ran = m.steady()
	m.install("today", other, master)
	m.formats()
	m.deploy(wide, ok("App wide is running"))
	check("upgraded", master)
	m.install(string(format2), master, other)
	check("rolled back", master)

	m.install("today", other, master)
	m.promoted(master, other)
	m.deploy(fmt.Sprintf(guest, 0), ok("2 of 2 instances are ready"))
	m.install(string(format2), other)
	check("one master rolled back", other)
}

// TestUpgradeProtectedVolume upgrades the nodes of a busy database, and fails over from each version to the other.
func TestUpgradeProtectedVolume(t *testing.T) {
	l := lab.Up(t, 3, lab.Options{Base: "trixie", DataMB: 4096})
	programs(t, l, format5)
	m := startMirroredIn(t, l, 1, "{x-piccolo: {copies: 1}}")
	upgrade := func(b *lab.Board) {
		before, err := m.client.Await(t.Context(), databaseTime)
		m.must(err)
		choose(b, "today")
		b.Exec("sync", "-f", "/usr/local/bin")
		b.Exec("systemctl", "restart", "piccolo")
		m.online(b)
		m.roles()
		if after, err := m.client.Await(t.Context(), databaseTime); err != nil || after.Server != before.Server {
			t.Fatalf("upgrading %s replaced server %v with %v: %v", b.Name, before.Server, after.Server, err)
		}
		m.check("upgrade of "+b.Name, false)
	}
	first, last := m.roles()
	upgrade(m.master)
	upgrade(first)
	for range 2 {
		writer, mirror := m.roles()
		writer.PowerCut()
		m.commitsOn(mirror)
		m.check("power cut of "+writer.Name, false)
		writer.Start()
	}
	m.roles()
	upgrade(last)
}
