//go:build lab

package system

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/scripts/lab"
)

// exclusiveTime is for a move of an exclusive instance at the shortest heartbeat: the lease of 16 s, the margin of 15,
// the grace of 2, and the start.
const exclusiveTime = 90 * time.Second

// exclusiveApp has one service for each sub, each of which writes to a place of its own and takes no notice of a stop
// signal. The places are below /run, because a drain would not part a service from files that may be data.
const exclusiveApp = "name: x\nservices:\n"

const exclusiveService = `  %s:
    image: localhost/worker:1
    entrypoint: [/app, claim, /claim]
    command: []
    stop_grace_period: 2s
    volumes: ["/run/claims/%s:/claim"]
    x-piccolo: {exclusive: true, move_after: 1s}
    deploy: {placement: {constraints: ["node.role==sub"]}}
`

var exclusiveNames = []string{"a", "b", "c", "d", "e"}

// TestExclusive: two instances that would write to the same place never do at the same time, whatever is cut. Three
// masters, and five subs with an exclusive instance each.
func TestExclusive(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 8, lab.Options{}), 1)
	c.joinMasters(c.Board(2), c.Board(3))
	app := exclusiveApp
	for _, name := range exclusiveNames {
		app += fmt.Sprintf(exclusiveService, name, name)
	}
	for _, b := range c.Boards()[3:] {
		c.join(b)
		c.joined(b)
		b.Containers(0)
		b.Exec(append([]string{"mkdir", "-p"}, exclusivePlaces()...)...)
	}
	c.states(ready, isReady, c.Boards()...)
	c.apply(ok(), set("heartbeat_interval", "5s"))
	c.deploy(app, ok("App x is running"))
	defer c.logConsoles()
	c.chapter("cuts", exclusiveCuts)
	c.chapter("return", exclusiveReturn)
	c.chapter("leader and Podman", exclusiveLeader)
	if !t.Failed() { // otherwise board1 may still be frozen
		c.chapter("drain", exclusiveDrain)
	}
}

// logConsoles logs the last output of every board if the test has failed.
func (c *cluster) logConsoles() {
	if !c.t.Failed() {
		return
	}
	for _, b := range c.Boards() {
		c.t.Logf("%s:\n%s", b.Name, tail(b.Console(), 40))
	}
}

func exclusivePlaces() []string {
	var out []string
	for _, name := range exclusiveNames {
		out = append(out, "/run/claims/"+name)
	}
	return out
}

// claimed is one run of an instance, in CLOCK_BOOTTIME.
type claimed struct {
	board       *lab.Board
	begin, last time.Duration
}

// claims are all runs of a service, by their beginnings.
func (c *cluster) claims(service string) []claimed {
	c.t.Helper()
	var out []claimed
	for _, b := range c.Boards()[3:] {
		files, err := filepath.Glob(filepath.Join("/proc", strconv.Itoa(b.InitPID()), "root/run/claims", service, "*"))
		if err != nil {
			c.t.Fatal(err)
		}
		for _, f := range files {
			word, err := os.ReadFile(f)
			if err != nil {
				c.t.Fatal(err)
			}
			if len(word) == 16 {
				out = append(out, claimed{b, time.Duration(binary.LittleEndian.Uint64(word)), time.Duration(binary.LittleEndian.Uint64(word[8:]))})
			}
		}
	}
	slices.SortFunc(out, func(x, y claimed) int { return cmp.Compare(x.begin, y.begin) })
	return out
}

// alone holds that no two runs of one service overlap.
func (c *cluster) alone() {
	c.t.Helper()
	for _, name := range exclusiveNames {
		all := c.claims(name)
		for i := 1; i < len(all); i++ {
			gap := all[i].begin - all[i-1].last
			if gap <= 0 {
				c.t.Errorf("%s ran on %s and on %s for %s", name, all[i-1].board.Name, all[i].board.Name, -gap)
			}
		}
	}
}

// writes is the board on which a service runs now, nil for none.
func (c *cluster) writes(service string) *lab.Board {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		c.t.Fatal(err)
	}
	for _, r := range c.claims(service) {
		if time.Duration(now.Nano())-r.last < time.Second {
			return r.board
		}
	}
	return nil
}

// onlyOn waits until every service writes, and on one of the boards.
func (c *cluster) onlyOn(boards ...*lab.Board) {
	c.t.Helper()
	c.Eventually(exclusiveTime, "every service runs where it can", func() error {
		for _, name := range exclusiveNames {
			if b := c.writes(name); b == nil || !slices.Contains(boards, b) {
				return fmt.Errorf("%s is on %v", name, b)
			}
		}
		return nil
	})
	c.alone()
}

// exclusiveCuts: a cable out and a daemon that is killed and stays away, a cut in each direction, a daemon that hangs
// until its watchdog ends it, and one that is cut for less than the lease and so takes the work of all.
func exclusiveCuts(c *cluster) {
	b := c.Boards()
	unplugged, mute, deaf, hung, blip := b[3], b[4], b[5], b[6], b[7]
	unplugged.Unplug()
	unplugged.Kill(lab.Piccolo)
	for _, other := range b {
		if other != mute {
			c.CutOneWay(mute, other)
		}
		if other != deaf {
			c.CutOneWay(other, deaf)
		}
	}
	hung.Freeze(lab.Piccolo)
	hung.Unplug()
	blip.Unplug()
	<-time.After(8 * time.Second)
	blip.Plug()
	<-time.After(2 * time.Second) // its guard has ended what it held by then
	hung.Kill(lab.Piccolo)
	run(hung)
	c.onlyOn(blip)
}

// exclusiveReturn: the boards come back, and nothing moves.
func exclusiveReturn(c *cluster) {
	c.Heal()
	run(c.Board(4))
	c.Board(4).Plug()
	c.Board(7).Plug()
	c.states(ready, isReady, c.Boards()...)
	c.onlyOn(c.Board(8))
}

// exclusiveLeader: the leader is gone, and the board with all the work is cut off while its Podman hangs.
func exclusiveLeader(c *cluster) {
	last := c.Board(8)
	last.Freeze("podman")
	last.Unplug()
	c.Board(1).Freeze(lab.WholeBoard)
	c.onlyOn(c.Boards()[3:7]...)
	last.Thaw("podman")
	last.Plug()
	c.Board(1).Thaw(lab.WholeBoard)
	c.states(ready, isReady, c.Boards()...)
}

// exclusiveDrain checks that a drained instance stops first, and then moves at once.
func exclusiveDrain(c *cluster) {
	c.piccolo(c.Board(1), ok(), "node maintenance board4")
	c.onlyOn(c.Boards()[4:]...)
}
