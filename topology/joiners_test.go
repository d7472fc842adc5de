package topology_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/topology"
)

const seatLimit = 10 * time.Minute

// Whatever boards are promoted and never become members, and
// whatever fails meanwhile, none is waited for without end, none that votes loses
// its membership, and none that had no chance is given up early.
func TestJoinersAreNotAwaitedForever(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newModelCluster(t)
		joiners, stubborn := new(topology.Joiners), map[string]bool{}
		calmSince := map[string]time.Duration{} // since when nothing stood in a joiner's way
		any := func(what string) *modelBoard { return rapid.SampledFrom(c.boards).Draw(t, what) }
		look := func() (topology.Node, time.Duration) {
			late, again := joiners.Look(c.facts().Nodes, c.now-c.led, seatLimit)
			missing := c.count(func(b *modelBoard) bool { return isVoter(b) && b.down }) > 0
			for _, b := range c.boards {
				if joining := isMaster(b) && (!b.member || !b.started); !joining || missing {
					delete(calmSince, b.record.ID)
				} else if _, ok := calmSince[b.record.ID]; !ok {
					calmSince[b.record.ID] = c.now
				}
			}
			if late.ID == "" {
				return late, again
			}
			b := c.board(late.ID)
			since, calm := calmSince[late.ID]
			switch {
			case isVoter(b) || b.started || !isMaster(b):
				t.Fatalf("%s is a member and is given up", late.Name)
			case !calm || c.now-since < seatLimit:
				t.Fatalf("%s is given up early", late.Name)
			}
			votes := c.count(isVoter)
			b.member, b.record.Role = false, topology.RoleSub
			joiners.Failed(late.ID)
			if !joiners.HasFailed(late.ID) || votes != c.count(isVoter) || !c.majority() {
				t.Fatal("the quorum is another one")
			}
			return late, again
		}
		t.Repeat(map[string]func(*rapid.T){
			"look": func(*rapid.T) { look() },
			"promote": func(t *rapid.T) {
				if b := any("promoted"); !b.down && !b.member {
					b.record.Role, stubborn[b.record.ID] = topology.RoleMaster, rapid.Bool().Draw(t, "stubborn")
				}
			},
			"progress": func(*rapid.T) {
				for _, b := range c.boards {
					switch {
					case b.member && !isMaster(b) && !isVoter(b):
						b.member, b.started = false, false
					case b.down || !isMaster(b) || b.started:
					case !b.member:
						b.member = true
					case !stubborn[b.record.ID]:
						b.started = true
					}
				}
			},
			"time": func(t *rapid.T) {
				c.now += time.Duration(rapid.IntRange(1, 400).Draw(t, "s")) * time.Second
				look()
			},
			"fail": func(t *rapid.T) {
				b := any("fails")
				if down := b.down; !down {
					if b.down = true; !c.majority() {
						b.down = false
						return
					}
					b.downAt = c.now
					c.judge(b)
					look()
				}
			},
			"return": func(*rapid.T) { b := any("returns"); b.down = false; c.judge(b); look() },
			"lead": func(*rapid.T) {
				joiners, c.losses, c.led = new(topology.Joiners), new(topology.Losses), c.now
				clear(calmSince)
				look()
			},
		})
		for _, b := range c.boards {
			b.down = false
			c.judge(b)
		}
		for i := 0; ; i++ { // all are back: an end comes
			late, again := look()
			if late.ID == "" && again == 0 {
				break
			}
			c.now += again
			if i > 3*len(c.boards) {
				t.Fatal("the cluster waits forever for a joining master")
			}
		}
		for _, b := range c.boards {
			if isMaster(b) && !b.started {
				t.Fatal(fmt.Sprint(b.record.Name, " is still waited for"))
			}
		}
	})
}

// Self-repair tries another node first, and the one that
// has failed again where there is no other.
func TestFailedCandidateComesLast(t *testing.T) {
	heir := func(name string, memory int, failed bool) topology.Standing {
		return topology.Standing{Failed: failed, Node: topology.Node{
			ID: name, Name: name, Role: topology.RoleSub, Status: topology.StatusReady, Resources: topology.Resources{Memory: memory},
			Labels: map[string]string{topology.MasterEligible: "true"},
		}}
	}
	master := topology.Standing{Node: topology.Node{ID: "m", Name: "m", Role: topology.RoleMaster, Status: topology.StatusReady, Seat: topology.SeatVoter}}
	for want, nodes := range map[string][]topology.Standing{
		"small": {master, heir("big", 8000, true), heir("small", 500, false)},
		"big":   {master, heir("big", 8000, true)},
	} {
		step := topology.Repair(topology.RepairFacts{Masters: 3, After: replaceAfter, Nodes: nodes})
		if step.Kind != topology.RepairPromote || step.Node.Name != want {
			t.Errorf("%s is next, not %s: %+v", step.Node.Name, want, step)
		}
	}
}

// A node with an older piccolo takes no master's place, nor does one
// behind a router.
func TestOutdatedOrTunneledNodeIsNotPromoted(t *testing.T) {
	for reason, change := range map[string]func(*topology.Standing){
		"runs an older version of piccolo": func(n *topology.Standing) { n.Outdated = true },
		"is behind a router":               func(n *topology.Standing) { n.TunnelIP = "10.210.8.1" },
	} {
		heir := standing("b", "s", "-", 0, topology.MasterEligible)
		facts := topology.RepairFacts{Masters: 3, After: time.Minute, Nodes: []topology.Standing{standing("a", "M", "v", 0), heir}}
		change(&facts.Nodes[1])
		if step := topology.Repair(facts); step.Kind != topology.RepairStuck || !strings.Contains(step.Words, "b "+reason) {
			t.Errorf("an heir that %s: %+v", reason, step)
		}
		facts.Nodes[1] = heir
		if step := topology.Repair(facts); step.Kind != topology.RepairPromote {
			t.Errorf("one that does not: %+v", step)
		}
	}
}

// A master's place goes to a node of the masters' site, though one
// elsewhere has more memory.
func TestCandidateAtTheMastersSiteIsPreferred(t *testing.T) {
	at := func(name, site string, memory int) topology.Standing {
		n := standing(name, "s", "-", 0, topology.MasterEligible)
		n.Labels[topology.SiteLabel], n.Resources.Memory = site, memory
		return n
	}
	master := standing("m", "M", "v", 0)
	master.Labels[topology.SiteLabel] = "farm"
	facts := topology.RepairFacts{Masters: 3, After: time.Minute, Nodes: []topology.Standing{master, at("rack", "cloud", 8000), at("barn", "farm", 500)}}
	if step := topology.Repair(facts); step.Node.Name != "barn" {
		t.Errorf("with one at the site: %+v", step)
	}
	facts.Nodes = facts.Nodes[:2]
	if step := topology.Repair(facts); step.Node.Name != "rack" {
		t.Errorf("with none: %+v", step)
	}
}
