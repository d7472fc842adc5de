//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// localUpdate installs version 1 of a package, and offers version 2 in a local repository with Raspberry Pi's origin, which
// replaces all other sources. Like a kernel, version 2 runs the hooks in /etc/kernel/postinst.d.
const localUpdate = `
mkdir -p /srv/repo /tmp/kernel/DEBIAN
cd /srv/repo
build() {
	printf 'Package: lab-kernel\nVersion: %s\nArchitecture: all\nMaintainer: lab <lab@example.org>\nDescription: test\n' "$1" >/tmp/kernel/DEBIAN/control
	dpkg-deb --build /tmp/kernel kernel.deb
}
build 1
dpkg -i kernel.deb
printf '#!/bin/sh\n/etc/kernel/postinst.d/unattended-upgrades\n' >/tmp/kernel/DEBIAN/postinst
chmod 755 /tmp/kernel/DEBIAN/postinst
build 2
digest() { sha256sum <"$1" | cut -d' ' -f1; }
{ dpkg-deb --field kernel.deb; printf 'Filename: ./kernel.deb\nSize: %s\nSHA256: %s\n' "$(stat -c %s kernel.deb)" "$(digest kernel.deb)"; } >Packages
printf 'Origin: Raspberry Pi Foundation\nCodename: trixie\nDate: %s\nSHA256:\n %s %s Packages\n' "$(date -Ru)" "$(digest Packages)" "$(stat -c %s Packages)" >Release
rm -f /etc/apt/sources.list.d/*
echo 'deb [trusted=yes] file:/srv/repo ./' >/etc/apt/sources.list
`

// TestSystemUpdates lets unattended-upgrades update the two boards that hold a protected volume. The schedule must reboot only
// those, in turn. The lab does not restart a board that shuts down, so the test does.
func TestSystemUpdates(t *testing.T) {
	shipped, err := os.ReadFile("../../docs/examples/updates/52piccolo-updates")
	if err != nil {
		t.Fatal(err)
	}
	m := startMirroredIn(t, lab.Up(t, 3, lab.Options{Base: "updates", DataMB: 4096}), 1, "{x-piccolo: {copies: 1}}")
	writer, mirror := m.roles()
	waiting := []*lab.Board{writer, mirror}
	for _, b := range waiting {
		b.Exec("sh", "-ec", localUpdate)
		b.WriteFile("/etc/apt/apt.conf.d/52piccolo-updates", string(shipped))
		b.Exec("/usr/lib/apt/apt.systemd.daily") // what apt's timers run
		m.expect(b, ok(`lab-kernel\s+2`), "dpkg-query", "-W", "lab-kernel")
		b.Exec("systemctl", "restart", "piccolo") // instead of waiting five minutes for its next check
		m.shows(m.master, "alert ls", b.Name+" .*needs a reboot")
	}
	m.roles()

	schedule := func(at string) func(string) string {
		return func(text string) string {
			return strings.Replace(text, "  log_level:", "  reboot: {at: \""+at+"\", timezone: Asia/Kathmandu}\n  log_level:", 1)
		}
	}
	m.apply(fails(2, "reboot.at: invalid schedule"), schedule("sunday"))
	due := time.Now().Add(80 * time.Second).Truncate(time.Minute)
	m.apply(ok(), schedule(due.In(time.FixedZone("", (5*60+45)*60)).Format("4 15 * * *")))
	for len(waiting) > 0 {
		var off []*lab.Board
		m.Eventually(4*time.Minute, "the next board shuts down", func() error {
			if off = slices.DeleteFunc(slices.Clone(m.Boards()), isOn); len(off) == 0 {
				return errors.New("all boards are on")
			}
			return nil
		})
		if len(off) > 1 || !slices.Contains(waiting, off[0]) || time.Now().Before(due) {
			t.Fatalf("%d boards are off, or %s needed no reboot, or it is not %s yet", len(off), off[0].Name, due)
		}
		waiting = slices.DeleteFunc(waiting, func(b *lab.Board) bool { return b == off[0] })
		off[0].Start()
	}
	m.Eventually(databaseTime, "the reboot ends", func() error {
		if out := m.master.Do("piccolo", "node", "reboot"); out.Out != "Rebooted board2, board3.\n" {
			return fmt.Errorf("%+v", out)
		}
		return nil
	})
	m.roles()
	m.check("scheduled reboots", false)
	m.piccolo(m.master, ok("schedule.*reboot.*board"), "audit ls")
	if alerts := m.master.Exec("piccolo", "alert", "ls"); strings.Contains(alerts, "reboot") {
		t.Errorf("after the reboots:\n%s", alerts)
	}
	t.Log(m.master.Exec("sh", "-c", "piccolo events | grep -i reboot"))
}
