//go:build lab && long

package system

import (
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	listedMAC = "dc:a6:32:01:02:03"
	// fromNetwork makes QEMU exit if the network offers nothing to boot.
	fromNetwork = "-boot order=n,strict=on,reboot-timeout=0"
)

// TestExampleNetboot installs an emulated PC. All DHCP traffic stays on the lab's switch, which has its own network namespace.
func TestExampleNetboot(t *testing.T) {
	e := shipped(t, "netboot")
	onHost(t, "install", "-D", "-m", "644", onHost(t, "../lab/pc-image"), filepath.Join(e.dir, "image/board.img"))
	key := releasetest.NewKey(t)
	releasetest.Write(t, filepath.Join(e.dir, "dist"), releasetest.Options{Program: testedProgram(t), Key: key})
	m := startWithSystemd(t, lab.Up(t, 1, lab.Options{Base: "trixie"}))
	pc := connectPC(e.login(m.cluster, m.master))

	pc.follow("piccolo topology show -o yaml | sed 's/approval: .*/approval: manual/' | piccolo topology apply -")
	pc.run(ok(), e.documented(t, "sh prepare.sh --expected")+" --arch amd64 --key "+key.Public)
	pc.followSlow("piccolo node expect --mac " + listedMAC + " --name barn\nMAC=" + listedMAC + " piccolo deploy")

	m.chapter("refusals", func(c *cluster) { pc.in(c).isRefused() })
	m.chapter("power cut", func(c *cluster) { pc.in(c).isInterrupted() })
	m.chapter("blank disk", func(c *cluster) { pc.in(c).isInstalled() })

	pc.follow("piccolo app rm netboot")
	pc.await(e.documented(t, "piccolo volume rm netboot/image --yes"), "") // refused until the container is gone
	m.prints(m.master, "", "test ! -e /srv/piccolo-apps/netboot/image/board.img")
}

// in returns the same PC for a subtest.
func (pc emulatedPC) in(c *cluster) emulatedPC {
	return emulatedPC{&workstation{example: pc.example, c: c, home: pc.home}}
}

// isRefused boots an unlisted board, and then a listed one with a partitioned disk.
func (pc emulatedPC) isRefused() {
	pc.run(ok(), "truncate -s 2200M disk")
	pc.powerOn("dc:a6:32:09:09:09", fromNetwork)
	if console := pc.awaitOff(); !strings.Contains(console, "Nothing to boot") {
		pc.c.t.Fatalf("an unlisted board was not ignored:\n%s", console)
	}

	pc.run(ok(), "echo ,,83 | sfdisk --quiet disk; cp disk before")
	pc.powerOn(listedMAC, fromNetwork)
	pc.awaitOff()
	pc.await("piccolo logs netboot 2>&1", listedMAC+": /dev/vda is not blank")
	pc.run(ok(), "cmp disk before")
}

// isInterrupted cuts the power while the image is being written.
func (pc emulatedPC) isInterrupted() {
	pc.run(ok(), "rm -f disk; truncate -s 2200M disk")
	pc.powerOn(listedMAC, fromNetwork)
	pc.await("du -m disk", `^\d\d`)
	pc.run(ok(), `kill -KILL "$(cat qemu.pid)"`)
	pc.awaitOff()
	pc.run(ok(), "cmp -n 1M disk /dev/zero")
}

// isInstalled continues with the disk of an interrupted installation, if there is one.
func (pc emulatedPC) isInstalled() {
	pc.run(ok(), "truncate -s 2200M disk")
	pc.powerOn(listedMAC, fromNetwork)
	pc.awaitOff()
	pc.await("piccolo logs netboot 2>&1", listedMAC+": installed")
	pc.run(ok(), `cmp -n "$(stat -c %s image/board.img)" disk image/board.img`)

	// The first boot gives the board its own machine ID, and reboots.
	pc.bootDisk(listedMAC, "", "")
	pc.awaitOff()
	pc.bootDisk(listedMAC, "", "")
	pc.await("piccolo node ls", `barn .*Pending`)
	pc.follow("piccolo node approve barn")
	pc.await("piccolo node ls", `barn .*\sReady`)
}
