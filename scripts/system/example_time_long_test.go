//go:build lab && long

package system

import (
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestExampleTime corrects the clock of an emulated PC. Lab boards share this machine's clock, so it sets no other.
func TestExampleTime(t *testing.T) {
	e := shipped(t, "time")
	onHost(t, "cp", onHost(t, "../lab/pc-image"), filepath.Join(e.dir, "disk"))
	onHost(t, "cp", testedProgram(t), filepath.Join(e.dir, "program"))
	m := startWithSystemd(t, lab.Up(t, 1, lab.Options{Base: "trixie"}))
	pc := connectPC(e.login(m.cluster, m.master))

	// The PC has a root shell on its second serial port, and Piccolo's binary as its second disk.
	boot := func(qemuArgs string) {
		pc.run(ok(), "truncate -s 2200M disk; rm -f shell.*; mkfifo shell.in; touch shell.out")
		pc.bootDisk("52:54:00:77:01:00", "systemd.debug_shell=ttyS1", "-serial pipe:shell -drive file=program,format=raw,if=virtio "+qemuArgs)
	}
	enter := func(commands string) {
		pc.await("cat shell.out", "# ")
		pc.run(ok(), "cat >shell.in <<'END'\n"+commands+"\nEND")
	}
	boot("")
	pc.run(fails(2, "battery clock"), "piccolo deploy")
	pc.follow("CLOCK_NODE=board1 piccolo deploy")

	// To the service, a recorded time in the future is a clock that went back.
	pc.run(ok(), `piccolo exec time/chrony -- sh -c 'date -d tomorrow +%s >/state/last'; piccolo app restart time --detach`)
	pc.await("piccolo logs time 2>&1", "has already shown .*: set the clock")
	pc.await(e.documented(t, "piccolo app run time/chrony -- rm /state/last"), "") // refused at the moments when the service restarts
	pc.await("piccolo exec time/chrony -- chronyc -n tracking", `Stratum +: 10`)

	enter("{ systemctl is-system-running --wait; install /dev/vdb /usr/local/bin/piccolo; systemctl enable --now podman.socket; " +
		strings.Join(m.joinCommand(), " ") + " --name shed --link wan --set-clock; systemctl reboot; } >/dev/console 2>&1")
	pc.awaitOff()
	boot("-rtc base=$(date -u -d yesterday +%FT%T)")
	pc.await("piccolo events", "shed +the node's clock is far behind")
	pc.await("piccolo alert ls", "shed .*the clock shows") // replaces ClockSkew once the daemon uses the master's time

	enter(e.documented(t, `mkdir -p /etc/systemd/timesyncd.conf.d
printf '[Time]\nNTP=10.77.0.11\n' >/etc/systemd/timesyncd.conf.d/cluster.conf
systemctl enable systemd-timesyncd
systemctl restart systemd-timesyncd`))
	pc.await("cat console", `Initial clock synchronization`)
	pc.await("piccolo alert ls >alerts; grep -c 'shed .*clock' alerts || true", `^0`) // ClockSkew and Readiness/clock
	pc.await("piccolo node ls", `shed .*\sReady`)
}
