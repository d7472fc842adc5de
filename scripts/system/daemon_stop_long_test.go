//go:build lab && long

package system

import (
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestDaemonStopKeepsContainers: a container that answers is not replaced while its daemon is stopped. It is once
// its board goes silent, and as the older copy it stays when the board returns.
func TestDaemonStopKeepsContainers(t *testing.T) {
	c := &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}
	for _, b := range c.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
	}
	c.startWithSystemd()
	master, sub := c.Board(1), c.Board(2)
	c.deploy("name: cache\nservices:\n  web: {image: \"localhost/web:1\", deploy: {placement: {constraints: [node.hostname==board1]}}}\n", ok())
	c.deploy("name: cache\nservices:\n  web: {image: \"localhost/web:1\"}\n", ok())
	c.piccolo(master, ok(), "node maintenance board1 --wait")
	c.piccolo(master, ok(), "node resume board1")
	original := c.running(sub)
	c.same(original, c.running(master, sub))

	sub.Exec("systemctl", "stop", "piccolo")
	c.states(2*ready, "NotReady: HeartbeatMissed,Unreachable", sub)
	c.same(original, c.running(master, sub))
	sub.Unplug()
	c.settled(2)
	sub.Plug()
	sub.Exec("systemctl", "start", "piccolo")
	c.same(original, c.settled(1))
}
