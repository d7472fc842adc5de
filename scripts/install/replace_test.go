//go:build lab && long

package install

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// pinnedProject runs on the master that dies. Only db has data.
const pinnedProject = `name: shop
services:
  web:
    image: localhost/web:1
    x-piccolo: {pin: board1}
  db:
    image: localhost/worker:1
    volumes: ["rows:/data"]
    x-piccolo: {pin: board1}
volumes:
  rows:
`

// The dead master is the one that the laptop is logged in to. The first join fails after the old node was removed.
func TestDeadMasterIsReplacedByOneCommand(t *testing.T) {
	l := newLaptop(t, "trixie", "trixie", "trixie", "trixie")
	dead, fresh := l.Board(1), l.Board(4)
	threeVoters := func() error {
		nodes := l.nodes()
		for _, n := range nodes {
			if n.Seat != topology.SeatVoter || len(nodes) != 3 {
				return fmt.Errorf("%s is %q among %d nodes, want three voters", n.Name, n.Seat, len(nodes))
			}
		}
		return nil
	}
	l.must("install", "--masters", "3", "--label", "room=attic", login(dead), login(l.Board(2)), login(l.Board(3)))
	l.Eventually(time.Minute, "all masters vote", threeVoters)
	dead.Load()
	fresh.Load()
	l.write("compose.yaml", pinnedProject)
	l.must("deploy")
	wantContainers := func(want string) {
		t.Helper()
		names := strings.Fields(fresh.Exec("podman", "ps", "--format", `{{index .Labels "`+workload.LabelService+`"}}`))
		slices.Sort(names)
		if got := strings.Join(names, " "); got != want {
			t.Errorf("the new board runs %q when the command ends, want %q", got, want)
		}
	}
	old := l.nodes()[dead.Name]
	replace := []string{"node", "replace", dead.Name, login(fresh), "--yes"}
	l.contains(l.run(replace...).Err, "it is alive")

	dead.PowerCut()
	l.Eventually(3*time.Minute, "the node counts as dead", func() error {
		if out := l.Switch().Do(l.line(append(replace, "--dry-run")...)...); out.Code != 0 {
			return errors.New(out.Err + out.Out)
		}
		return nil
	})
	l.contains(l.run("node", "replace", dead.Name, login(fresh)).Err, "use --yes")
	wrongBoard := l.run("node", "replace", dead.Name, login(l.Board(2)), "--yes")
	l.contains(wrongBoard.Out, "the board is already node "+l.Board(2).Name)
	if got := l.nodes()[dead.Name].ID; got != old.ID {
		t.Fatalf("node ID after the refusals = %q, want %q", got, old.ID)
	}

	const origin = "/usr/local/share/piccolo/ORIGIN" // the join begins by writing this file
	fresh.Exec("mkdir", "-p", origin)
	l.expect(replace, "failed")
	if n, listed := l.nodes()[dead.Name]; listed {
		t.Fatalf("got node %s after the failed join, want none", n.ID)
	}
	fresh.Exec("rmdir", origin)
	waiting := l.run(replace...)
	if waiting.Code != 4 {
		t.Errorf("exit code while db waits for its data = %d, want 4", waiting.Code)
	}
	l.contains(waiting.Err, "node board1 has been replaced, but", "shop/db", "shop/rows")
	wantContainers("web")
	if contexts := l.must("context", "ls").Out; strings.Contains(contexts, dead.Address()) {
		t.Errorf("the context still has the dead master:\n%s", contexts)
	}

	l.must("app", "start", "shop", "--empty", "--detach")
	l.expect(replace, "ready master")
	wantContainers("db web")
	l.Eventually(2*time.Minute, "all masters vote again", threeVoters)
	if got := l.nodes()[dead.Name]; got.IP != fresh.Address() || got.Labels["room"] != "attic" {
		t.Errorf("got %+v, want the address %s and the label room=attic", got, fresh.Address())
	}

	l.Board(2).PowerCut()
	fresh.PowerCut()
	l.contains(l.run(replace...).Err, "`piccolo recover` as root on "+l.Board(3).Name)
}
