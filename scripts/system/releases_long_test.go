//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// TestGoingBack puts the last release back on boards of a cluster that today's program
// has made: a sub, and a master, which is one no longer then.
func TestGoingBack(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 4, lab.Options{})
	programs(t, l)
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
	m.install(string(format5), sub)
	m.works("a sub is older", first)
	m.deploy(later, ok("App later is running"))
	m.install(string(format5), second) // if it led, it would drop what it does not know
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
	m.works("all boards have today's program", second)
	m.formats()
}

// savedOnOldNode is an app with a plain volume that has a backup.
const savedOnOldNode = `
name: notes
services:
  store:
    image: localhost/sensor:1
    volumes: ["data:/data"]
    x-piccolo: {pin: %s}
volumes: {data: {x-piccolo: {backup: {to: usb}}}}
`

// TestUpgradeProtectedVolume upgrades a cluster of the last release that has a busy database, and goes back. While the
// versions are mixed, it takes backups and fails over from each version to the other, just after a bulk write.
func TestUpgradeProtectedVolume(t *testing.T) {
	l := lab.Up(t, 3, lab.Options{Base: "trixie", DataMB: 4096})
	programs(t, l)
	m := startMirroredIn(t, l, 1, "{x-piccolo: {copies: 1}}")
	f := &fleet{cluster: m.cluster, key: releasetest.NewKey(t)}
	version := strings.Fields(m.master.Exec("/root/today", "version"))[1]
	dir := f.put(m.master, releasetest.Options{Version: version, Program: onBoard(m.master, "/root/today")})
	m.piccolo(m.master, ok(), "upgrade trust "+f.key.Public)
	m.master.Exec("mkdir", "/mnt/usb")
	m.piccolo(m.master, ok(), "backup target add usb /mnt/usb --node "+m.master.Name)
	m.must(m.db.Apply(t.Context(), "", "{x-piccolo: {copies: 1, backup: {to: usb}}}"))
	first, last := m.roles()
	last.Containers(0)
	m.deploy(fmt.Sprintf(savedOnOldNode, last.Name), ok("App notes is running"))
	keepsServer := func(command string) {
		t.Helper()
		before, err := m.client.Await(t.Context(), databaseTime)
		m.must(err)
		m.piccolo(m.master, ok(), command)
		f.upgradeIs(m.master, upgradeplan.UpgradeDone)
		m.roles()
		if after, err := m.client.Await(t.Context(), databaseTime); err != nil || after.Server != before.Server {
			t.Fatalf("%s replaced server %v with %v: %v", command, before.Server, after.Server, err)
		}
		m.check(command, false)
	}

	m.piccolo(m.master, ok(first.Name+" +sub +"+string(format5)), "upgrade --dry-run "+dir)
	keepsServer("upgrade --detach " + dir + quickGate + " --except " + last.Name)
	f.run(version, m.master, first)
	m.piccolo(m.master, ok(last.Name+" +sub +"+string(format5)), "upgrade --dry-run "+dir)
	m.piccolo(m.master, ok(`notes/data +usb .* ok`), "backup now notes/data")
	for range 2 {
		writer, mirror := m.roles()
		m.piccolo(m.master, ok(`shop/data +usb .* ok`), "backup now shop/data")
		written, err := m.db.Exec(t.Context(), "sh", "-ec", "head -c 60MB /dev/urandom | tee /data/bulk | cksum; sync /data/bulk")
		m.must(err)
		writer.PowerCut()
		m.commitsOn(mirror)
		if read, err := m.db.Exec(t.Context(), "sh", "-ec", "cksum </data/bulk"); err != nil || read != written {
			t.Fatalf("on %s, the file with the checksum %q has %q: %v", mirror.Name, written, read, err)
		}
		m.check("power cut of "+writer.Name, false)
		writer.Start()
	}
	m.roles()
	keepsServer("upgrade --detach " + dir + quickGate)
	f.run(version, m.Boards()...)
	keepsServer("upgrade back --detach")
	f.run(string(format5), m.Boards()...)
}
