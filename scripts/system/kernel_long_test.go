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
	if os.Getenv("PICCOLO_BIN") == "" {
		if out, err := exec.CommandContext(t.Context(), "make", "-C", "../..", "bin/piccolo-arm64").CombinedOutput(); err != nil {
			t.Fatalf("build piccolo for arm64: %v\n%s", err, out)
		}
	}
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
