package topology_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/topology"
)

const replaceAfter = 10 * time.Minute

// modelBoard is what a board really is.
type modelBoard struct {
	record   topology.Node // as stored; its Seat is not looked at
	down     bool
	downAt   time.Duration
	member   bool // of the store
	voter    bool
	started  bool
	eligible bool
}

// modelCluster plays the cluster that self-repair works on. It knows nothing of
// the rules, only what etcd and the nodes do.
type modelCluster struct {
	want   int
	boards []*modelBoard
	now    time.Duration // true time
	// skew is how far the leader's clock is off; led is when it began to lead.
	skew   time.Duration
	led    time.Duration
	skewed bool
	losses *topology.Losses
	// changes are the role changes by node, since the map was last cleared.
	changes map[string][]topology.Role
}

var epoch = time.Unix(1_700_000_000, 0)

func (c *modelCluster) wall() time.Time { return epoch.Add(c.now + c.skew) }

func newModelCluster(t *rapid.T) *modelCluster {
	c := &modelCluster{want: rapid.SampledFrom([]int{1, 3, 5}).Draw(t, "wanted"), losses: new(topology.Losses), changes: map[string][]topology.Role{}, skewed: rapid.Bool().Draw(t, "skewed clocks")}
	voters := rapid.SampledFrom([]int{1, 3, 5}).Draw(t, "voters")
	for i := range voters + rapid.IntRange(0, 4).Draw(t, "subs") {
		b := &modelBoard{record: topology.Node{ID: fmt.Sprint("n-", i), Name: fmt.Sprint("b", i), Role: topology.RoleSub, Status: topology.StatusReady, Reasons: topology.Reasons{},
			Resources: topology.Resources{Memory: rapid.SampledFrom([]int{512, 1024}).Draw(t, "memory")}}}
		if i < voters {
			b.record.Role, b.member, b.voter, b.started = topology.RoleMaster, true, true, true
		}
		b.eligible = i >= voters && rapid.Bool().Draw(t, "eligible")
		c.boards = append(c.boards, b)
	}
	return c
}

func (c *modelCluster) count(is func(*modelBoard) bool) (n int) {
	for _, b := range c.boards {
		if is(b) {
			n++
		}
	}
	return n
}

func isVoter(b *modelBoard) bool  { return b.member && b.voter }
func isMaster(b *modelBoard) bool { return b.record.Role == topology.RoleMaster }

// isSeated: a master that has held the data.
func isSeated(b *modelBoard) bool { return isMaster(b) && b.member && b.started }

func (c *modelCluster) majority() bool {
	return 2*c.count(func(b *modelBoard) bool { return isVoter(b) && !b.down }) > c.count(isVoter)
}

func (c *modelCluster) seat(b *modelBoard) topology.Seat {
	switch {
	case isVoter(b):
		return topology.SeatVoter
	case b.member && b.started:
		return topology.SeatStandby
	case b.member || isMaster(b):
		return topology.SeatJoining
	}
	return topology.SeatNone
}

// judge has the record say what is true: as the judge does, a moment later.
func (c *modelCluster) judge(b *modelBoard) {
	b.record, _, _ = topology.Judge(b.record, topology.Facts{Unreachable: b.down, Reported: true, Configured: true}, c.wall())
}

func (c *modelCluster) facts() topology.RepairFacts {
	f := topology.RepairFacts{Masters: c.want, After: replaceAfter}
	var nodes []topology.Node
	for _, b := range c.boards {
		n := b.record.Clone()
		n.Seat = c.seat(b)
		n.Labels = map[string]string{topology.MasterEligible: fmt.Sprint(b.eligible)}
		nodes = append(nodes, n)
	}
	lost := c.losses.Look(nodes, c.wall(), c.now-c.led, replaceAfter)
	for _, n := range nodes {
		f.Nodes = append(f.Nodes, topology.Standing{Node: n, LostFor: lost[n.ID], Silent: n.Lost()})
	}
	return f
}

// String is what the boards are, for the report of a failure.
func (c *modelCluster) String() string {
	var b strings.Builder
	for _, x := range c.boards {
		fmt.Fprintf(&b, "%s %s %s", x.record.Name, x.record.Role, c.seat(x))
		if x.eligible {
			b.WriteString(" eligible")
		}
		if x.down {
			fmt.Fprintf(&b, " down for %s", c.now-x.downAt)
		}
		b.WriteString("; ")
	}
	return b.String()
}

func (c *modelCluster) board(id string) *modelBoard {
	i := slices.IndexFunc(c.boards, func(b *modelBoard) bool { return b.record.ID == id })
	return c.boards[i]
}

// progress is what goes on by itself: nodes take the role of their record, memberships
// and votes where etcd allows it. It reports whether anything did.
func (c *modelCluster) progress() bool {
	missing := c.count(func(b *modelBoard) bool { return isVoter(b) && b.down }) > 0
	notStarted := c.count(func(b *modelBoard) bool { return b.member && !b.started }) > 0
	learners := c.count(func(b *modelBoard) bool { return b.member && !b.voter })
	for _, b := range c.boards {
		needed := missing && b.voter && !b.down && c.count(isVoter)%2 == 1
		switch {
		case b.member && !isMaster(b) && !needed: // the leader takes its place away
			b.member, b.voter, b.started = false, false, false
			return true
		case b.down || !isMaster(b):
		case !b.member && !missing && !notStarted && learners < 2:
			b.member = true
			return true
		case b.member && !b.started:
			b.started = true
			return true
		case b.member && !b.voter && c.count(isVoter) < topology.Voters(c.count(func(b *modelBoard) bool { return b.member })) &&
			(c.count(isVoter) > 1 || c.count(func(b *modelBoard) bool { return b.member && !b.voter && b.started && !b.down }) > 1):
			b.voter = true
			return true
		}
	}
	return false
}

// repair does one step and checks what it may not do.
func (c *modelCluster) repair(t *rapid.T) topology.RepairStep {
	step := topology.Repair(c.facts())
	if again := topology.Repair(c.facts()); !reflect.DeepEqual(again, step) {
		t.Fatalf("decided twice: %+v, %+v", step, again)
	}
	if (step.Kind != topology.RepairNothing) != (step.Words != "") {
		t.Fatalf("no words: %+v", step)
	}
	switch step.Kind {
	case topology.RepairReplace:
		c.replaced(t, c.board(step.Node.ID))
	case topology.RepairPromote:
		c.promoted(t, c.board(step.Node.ID))
	}
	return step
}

func (c *modelCluster) replaced(t *rapid.T, b *modelBoard) {
	lost := c.now - b.downAt
	switch {
	case !isMaster(b) || !b.down:
		t.Fatalf("%+v loses its membership", b)
	case !c.skewed && lost < replaceAfter:
		t.Fatalf("%s is replaced after %s", b.record.Name, lost)
	case lost < replaceAfter && c.now-c.led < replaceAfter/10:
		t.Fatalf("%s is replaced after %s, by a leader that has seen it for %s", b.record.Name, lost, c.now-c.led)
	case !c.majority():
		t.Fatal("the membership is changed without a majority")
	}
	if isSeated(b) && c.count(isMaster) <= c.want && c.count(func(o *modelBoard) bool { return o.eligible && !o.down && !isMaster(o) && !o.member }) == 0 {
		t.Fatalf("%s is removed without a replacement", b.record.Name)
	}
	up := c.count(func(b *modelBoard) bool { return isVoter(b) && !b.down })
	b.member, b.voter, b.started = false, false, false
	b.record.Role = topology.RoleSub
	c.changes[b.record.ID] = append(c.changes[b.record.ID], topology.RoleSub)
	if !c.majority() || up != c.count(func(b *modelBoard) bool { return isVoter(b) && !b.down }) {
		t.Fatalf("without %s there is no majority", b.record.Name)
	}
}

func (c *modelCluster) promoted(t *rapid.T, b *modelBoard) {
	if isMaster(b) || b.down || !b.eligible || b.member {
		t.Fatalf("%+v becomes a master", b)
	}
	if c.count(isMaster) >= c.want {
		t.Fatalf("a master too many, of %d wanted", c.want)
	}
	if n := c.count(func(o *modelBoard) bool { return isMaster(o) && !o.down && !o.started }); n > 0 {
		t.Fatal("two changes at a time")
	}
	if c.count(func(o *modelBoard) bool { return isVoter(o) && o.down }) > 0 {
		t.Fatal("the store cannot accept a new member")
	}
	if slices.ContainsFunc(c.boards, func(o *modelBoard) bool {
		return !isMaster(o) && !o.down && o.eligible && !o.member && o.record.Resources.Memory > b.record.Resources.Memory
	}) {
		t.Fatalf("%s has not the most memory", b.record.Name)
	}
	b.record.Role = topology.RoleMaster
	c.changes[b.record.ID] = append(c.changes[b.record.ID], topology.RoleMaster)
}

// Whatever fails and returns, in whatever order, self-repair never
// costs the quorum, replaces only who is lost for long enough, does one change at
// a time, and comes to an end.
func TestRepairNeverLosesTheQuorum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newModelCluster(t)
		any := func(what string) *modelBoard { return rapid.SampledFrom(c.boards).Draw(t, what) }
		t.Repeat(map[string]func(*rapid.T){
			"repair":   func(t *rapid.T) { c.repair(t) },
			"progress": func(*rapid.T) { c.progress() },
			"time":     func(t *rapid.T) { c.now += time.Duration(rapid.IntRange(1, 400).Draw(t, "s")) * time.Second },
			"label":    func(t *rapid.T) { b := any("labelled"); b.eligible = !b.eligible },
			"fail": func(t *rapid.T) {
				b := any("fails")
				if b.down {
					return
				}
				b.down = true
				if !c.majority() { // without a majority there is no leader to decide
					b.down = false
					return
				}
				b.downAt = c.now
				c.judge(b)
			},
			"demote": func(t *rapid.T) {
				b := any("demoted")
				voters := c.count(func(o *modelBoard) bool { return isVoter(o) && isMaster(o) && o != b })
				up := c.count(func(o *modelBoard) bool { return isVoter(o) && isMaster(o) && o != b && !o.down })
				if isMaster(b) && !b.down && !b.eligible && 2*up > voters {
					b.record.Role = topology.RoleSub
				}
			},
			"return": func(t *rapid.T) { b := any("returns"); b.down = false; c.judge(b) },
			"lead": func(t *rapid.T) {
				c.losses, c.led = new(topology.Losses), c.now
				if c.skewed {
					c.skew = time.Duration(rapid.IntRange(-90000, 90000).Draw(t, "skew")) * time.Second
				}
			},
			"": func(t *rapid.T) {
				if !c.majority() {
					t.Fatal("no majority")
				}
			},
		})
		c.calm(t)
	})
}

// calm: nothing fails or returns any more. Self-repair ends, changes no node's
// role twice, and has reached what it can.
func (c *modelCluster) calm(t *rapid.T) {
	c.changes = map[string][]topology.Role{}
	before, began := c.count(isSeated), c.String()
	var step topology.RepairStep
	for i := 0; ; i++ {
		step = c.repair(t)
		moved := c.progress()
		if step.Kind != topology.RepairReplace && step.Kind != topology.RepairPromote && !moved {
			if step.Again == 0 {
				break
			}
			c.now += step.Again
		}
		if i > 100 {
			t.Fatalf("no end: %+v", step)
		}
	}
	for id, roles := range c.changes {
		if len(roles) > 1 {
			t.Fatalf("%s became %v", id, roles)
		}
	}
	masters := c.count(isMaster)
	if seated := c.count(isSeated); seated < min(before, c.want) {
		t.Fatalf("%d masters, there were %d, wanted %d\nfrom %s\nto   %s", seated, before, c.want, began, c)
	}
	spare := c.count(func(b *modelBoard) bool { return b.eligible && !b.down && !isMaster(b) && !b.member })
	missing := c.count(func(b *modelBoard) bool { return isVoter(b) && b.down })
	lost := c.count(func(b *modelBoard) bool { return isMaster(b) && b.down })
	stays := c.count(func(b *modelBoard) bool { return isVoter(b) && isMaster(b) && !b.down })
	switch {
	case stays == 0 && step.Kind == topology.RepairStuck: // a person has sent away all who could
	case masters < c.want && missing == 0 && spare > 0, lost > 0 && spare >= lost:
		t.Fatalf("%d masters of %d, %d of them lost, and %d could become one: %s\n%s", masters, c.want, lost, spare, step.Words, c)
	case (masters < c.want || lost > 0) && step.Words == "":
		t.Fatalf("%d masters of %d, %d of them lost: no words, %+v", masters, c.want, lost, step)
	}
}
