//go:build lab && long

package system

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// emulated is the deadline for anything that waits for a board under QEMU.
const emulated = 5 * time.Minute

// onePerBoard has one service on each board of TestRealKernel. Nothing in it sends by itself.
const onePerBoard = `
name: mixed
services:
  one:
    image: localhost/web:1
    ports: ["8001:8080"]
    healthcheck: {disable: true}
    deploy: {placement: {constraints: [node.hostname==board1]}}
  two:
    image: localhost/web:1
    ports: ["8002:8080"]
    deploy: {placement: {constraints: [node.hostname==board2]}}
  three:
    image: localhost/web:1
    ports: ["8003:8080"]
    deploy: {placement: {constraints: [node.hostname==board3]}}
`

// TestRealKernel runs a master of this machine's kind and two arm64 subs with Debian's kernel and systemd.
func TestRealKernel(t *testing.T) {
	crossCompile(t, "arm64")
	c := start(t, lab.Up(t, 1, lab.Options{}), 1)
	c.Board(1).Load()
	join, err := c.joinLine()
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		b := c.Add(lab.Options{Base: "arm64"})
		b.Load()
		b.Clock(0)                               // it has fallen behind while the board was busy
		b.Exec(append(join, "--link", "wan")...) // emulation delays its answers as a distant link does
	}
	c.states(emulated, isReady, c.Boards()...)
	c.deploy(onePerBoard, ok(), "--detach")
	c.chapter("ports", func(c *cluster) {
		for _, b := range c.Boards() {
			for port := 8001; port <= 8003; port++ {
				c.prints(c.Switch(), "hello from", fmt.Sprintf("curl -sS --max-time 10 http://%s:%d/", b.Address(), port))
			}
		}
		c.piccolo(c.Board(2), ok(`board1 +kernel`, `board3 +kernel`), "network ls --links")
	})
	c.chapter("names", func(c *cluster) {
		c.resolves(c.Board(1), "two")
		c.resolves(c.Board(2), "three")
		c.resolves(c.Board(3), "one")
	})
	c.chapter("restart", (*cluster).restartKeepsSessions)
	c.chapter("link down", func(c *cluster) {
		c.Board(2).Exec("ip", "link", "set", "piccolo0", "down")
		c.resolves(c.Board(2), "one")
	})
	c.chapter("power cut", (*cluster).bootsWithClockBehind)
	c.chapter("shutdown", func(c *cluster) {
		b := c.Board(3)
		b.Reboot()
		if said := b.Exec("journalctl", "--boot=-1", "--unit=systemd-journald-sync@piccolo"); strings.Contains(said, "Failed") || !strings.Contains(said, "Stopped") {
			c.t.Errorf("the journal was not synced at shutdown:\n%s", said)
		}
	})
}

func crossCompile(t *testing.T, arch string) {
	if os.Getenv("PICCOLO_BIN") == "" {
		if out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "bin/piccolo-"+arch).CombinedOutput(); err != nil {
			t.Fatalf("build piccolo for %s: %v\n%s", arch, err, out)
		}
	}
}

// TestPiKernels fails a protected volume over to a board with a 32-bit kernel, or with the page size of a Pi 5, and back.
func TestPiKernels(t *testing.T) {
	for _, k := range []struct{ base, arch, machine string }{
		{"armhf", "arm", `armv7l\s+4096`},
		{"arm64-16k", "arm64", `aarch64\s+16384`},
	} {
		t.Run(k.base, func(t *testing.T) {
			crossCompile(t, k.arch)
			m := startWithSystemd(t, lab.Up(t, 2, lab.Options{Base: "trixie"}))
			native, pi := m.Board(2), m.Add(lab.Options{Base: k.base})
			m.expect(pi, ok(k.machine), "sh", "-c", "uname -m; getconf PAGESIZE")
			pi.Load()
			pi.Clock(0)
			pi.Exec(append(m.joinCommand(), "--link", "wan")...)
			m.states(emulated, isReady, pi)
			m.deploy(protectedWeb, ok(), "--detach")
			writer, mirror := m.roles()
			if writer != native {
				m.piccolo(m.master, ok(), "volume move shop/data "+native.Name)
				writer, mirror = m.roles()
			}
			if mirror != pi {
				t.Fatalf("the copy is on %s", mirror.Name)
			}
			m.failsOver(writer, mirror)
			writer.Start()
			m.failsOver(m.roles())
		})
	}
}

// failsOver writes a file to protectedWeb's volume, cuts the writer's power, and expects all files on the copy.
func (m *mirrored) failsOver(writer, mirror *lab.Board) {
	const inVolume = `pid=$(pgrep -xf '/app web') && cd /proc/$pid/root/data && `
	m.prints(writer, "", inVolume+"true")
	sums := writer.Exec("sh", "-c", inVolume+"head -c 3000001 /dev/urandom >$(hostname) && sync . board* && md5sum board*")
	m.roles()
	writer.Exec("sync", "-f", "/etc", dataDir)
	writer.PowerCut()
	m.prints(mirror, sums, inVolume+"md5sum board*")
	m.prints(m.Switch(), "hello from", "curl -sS --max-time 10 http://"+m.master.Address()+":8001/")
	m.t.Logf("failed over from %s to %s", writer.Name, mirror.Name)
}

// prints waits until a shell script succeeds and prints a text.
func (c *cluster) prints(b *lab.Board, text, script string) {
	c.t.Helper()
	c.Eventually(emulated, b.Name+": "+script, func() error {
		if got := b.Do("sh", "-c", script); got.Code != 0 || !strings.Contains(got.Out, text) {
			return fmt.Errorf("exit code %d: %s%s", got.Code, got.Out, got.Err)
		}
		return nil
	})
}

// resolves waits until the board's container reaches a service by its name.
func (c *cluster) resolves(b *lab.Board, service string) {
	c.t.Helper()
	c.prints(b, "", "podman exec $(podman ps -q --filter label=io.piccolo.app=mixed) /app check http://"+service+":8080/healthz")
}

// restartKeepsSessions: the kernel's sessions outlive the daemon. A handshake begins with the byte 1.
func (c *cluster) restartKeepsSessions() {
	b := c.Board(2)
	// A new tunnel has new sessions, which need no handshake for two minutes.
	b.Exec("ip", "link", "delete", "piccolo0")
	const ask = "curl -sS --max-time 10 http://localhost:8001/"
	c.prints(b, "hello from", ask)
	b.Exec("nft", `table inet test { chain output { type filter hook output priority 0; ip daddr `+c.Board(1).Address()+` udp dport 7947 @th,64,8 1 counter; }; }`)
	b.Exec("systemctl", "restart", "piccolo")
	c.prints(b, "hello from", ask)
	c.expect(b, ok("packets 0 "), "sh", "-c", "nft list table inet test && nft delete table inet test")
}

// bootsWithClockBehind: a board without a battery reaches the others again, whichever WireGuard they have.
func (c *cluster) bootsWithClockBehind() {
	b := c.Board(3)
	// Peers remember the time of a handshake only if this board began it, which it does when it has no tunnel.
	b.Exec("ip", "link", "delete", "piccolo0")
	c.resolves(b, "one")
	c.resolves(b, "two")
	b.Exec("sync")
	// A peer with something to send would begin the next handshake itself, and hide the fault.
	for _, peer := range c.Boards()[:2] {
		peer.Exec("nft", `table inet test { chain output { type filter hook output priority 0; ip daddr `+b.Address()+` udp dport 7947 @th,64,8 1 drop; }; }`)
	}
	b.PowerCut()
	c.Eventually(emulated, b.Name+" is lost", func() error {
		n, err := c.find(b)
		if err == nil && !n.Lost() {
			err = fmt.Errorf("it is %s", state(n))
		}
		return err
	})
	b.Clock(-time.Hour)
	b.Start()
	c.states(emulated, isReady, b)
	c.resolves(b, "one")
	c.resolves(b, "two")
	c.prints(c.Switch(), "hello from", "curl -sS --max-time 10 http://"+c.Board(2).Address()+":8003/")
}
