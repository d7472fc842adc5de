//go:build lab && long

package system

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// slowClient has a client that ignores its stop signal, and so takes its whole grace period to stop.
const slowClient = `name: home
services:
  db:
    image: localhost/web:1
    x-piccolo: {pin: board1}
  client:
    image: localhost/web:1
    depends_on: [db]
    stop_signal: SIGWINCH
    stop_grace_period: 8s
    x-piccolo: {pin: board2}
`

func TestDeployRightAfterRemovalKeepsTheStopOrder(t *testing.T) {
	t.Parallel()
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	f.enrol(1)
	f.deploy(slowClient, ok("App home is running"))
	for _, b := range f.Boards() {
		pid := strings.TrimSpace(b.Exec("sh", "-c", "podman inspect -f '{{.State.Pid}}' $(podman ps -q)"))
		b.Spawn("sh", "-c", "tail -s 0.05 --pid "+pid+" -f /dev/null; date +%s%N >/run/exited")
	}

	f.expect(f.Board(1), ok("App home is running"), "sh", "-c",
		"piccolo app rm home --yes && piccolo deploy --yes -f /root/compose.yaml")
	exited := func(b *lab.Board) string { // the boards share a clock
		f.prints(b, "", "test -s /run/exited")
		return b.Exec("cat", "/run/exited")
	}
	if db, client := exited(f.Board(1)), exited(f.Board(2)); db < client {
		t.Errorf("db has exited at %s, before its client at %s", db, client)
	}
}
