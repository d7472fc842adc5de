package gossip_test

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
)

// measure makes the tests run as long as DESIGN.md's figures need.
var measure = flag.Bool("measure", false, "take many samples, and print them")

// sampled reports whether a case of a test matrix runs. Without -measure, one case in n runs. Pass the sum of the
// case's indexes, so that each value of each dimension is still tested.
func sampled(index, n int) bool { return *measure || index%n == 0 }

// faults lists the faults by name. clearFaults undoes them.
var faults = map[string]func(*cluster, *node){
	"freeze": func(c *cluster, n *node) { c.net.Freeze(n.host) },
	"unplug": func(c *cluster, n *node) { c.net.Unplug(n.host) },
	"mute":   func(c *cluster, n *node) { c.oneWay(n, true) },
	"deaf":   func(c *cluster, n *node) { c.oneWay(n, false) },
}

// oneWay drops what a node sends, or what it receives.
func (c *cluster) oneWay(n *node, says bool) {
	for _, o := range c.nodes {
		if o != n && says {
			c.net.CutOneWay(n.host, o.host)
		} else if o != n {
			c.net.CutOneWay(o.host, n.host)
		}
	}
}

func (c *cluster) clearFaults() {
	c.net.Heal()
	for _, n := range c.nodes {
		c.net.Thaw(n.host)
	}
}

func report(t *testing.T, what string, took []time.Duration) {
	if *measure {
		slices.Sort(took)
		t.Logf("%s: n=%d p50 %v p99 %v max %v", what, len(took), took[len(took)/2].Round(time.Millisecond),
			took[len(took)*99/100].Round(time.Millisecond), took[len(took)-1].Round(time.Millisecond))
	}
}

// A node's stall is none if it is short, and all nodes' at once.
func TestShortStallsAreNoLoss(t *testing.T) {
	runtest.Slow(t)
	rounds := 20
	if *measure {
		rounds = 300
	}
	for p, stall := range map[gossip.Profile]time.Duration{gossip.ProfileLAN: 300 * time.Millisecond, gossip.ProfileWiFi: 1500 * time.Millisecond} {
		for _, size := range []int{2, 3, 10} {
			for _, all := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%d/all=%v", p, size, all), func(t *testing.T) {
					watched(t, size, p, func(t *testing.T, c *cluster, j *judge) {
						for i := range rounds {
							who := c.nodes[i%size : i%size+1]
							if all {
								who = c.nodes
							}
							for _, n := range who {
								c.net.Freeze(n.host)
							}
							time.Sleep(stall)
							for _, n := range who {
								c.net.Thaw(n.host)
							}
							time.Sleep(3*stall + time.Duration(i*13)*time.Millisecond)
						}
						time.Sleep(5 * time.Second)
						if silent, died := j.count(); silent+died > 0 || len(j.declaredLost()) > 0 {
							t.Errorf("%d silences, %d deaths, declared lost: %v", silent, died, j.declaredLost())
						}
					})
				})
			}
		}
	}
}

// If a node fails together with its watchers, no watcher is left to report it.
func TestSeveralBoardsAtOnceAreDetectedAsLost(t *testing.T) {
	runtest.Slow(t)
	for _, tc := range []struct{ size, from, n int }{{3, 1, 2}, {4, 1, 2}, {5, 1, 3}, {5, 2, 3}, {10, 1, 9}, {10, 3, 3}, {10, 4, 5}, {10, 8, 2}} {
		t.Run(fmt.Sprintf("%d of %d", tc.n, tc.size), func(t *testing.T) {
			watched(t, tc.size, gossip.ProfileLAN, func(t *testing.T, c *cluster, j *judge) {
				began := time.Now()
				var gone []string
				for _, n := range c.nodes[tc.from : tc.from+tc.n] {
					c.net.Freeze(n.host)
					gone = append(gone, n.id)
				}
				for _, id := range gone {
					eventually(t, "the loss of "+id+" is found", func() bool { return !j.lost(id).IsZero() })
					if took := j.lost(id).Sub(began); took > 1200*time.Millisecond {
						t.Errorf("%s was found after %v", id, took)
					}
				}
				time.Sleep(10 * time.Second)
				if wrong := j.declaredLost(gone...); len(wrong) > 0 {
					t.Errorf("alive, and declared lost: %v", wrong)
				}
				for _, e := range j.suspected(gone...) {
					if e.By != gossip.Unwatched {
						t.Errorf("%s is alive but suspected by %s, want no suspicion other than Unwatched", e.Member.ID, e.By)
					}
				}
				c.clearFaults()
				c.agreed()
			})
		})
	}
}

// Boards that go one after the other are found, although the ring has not closed yet.
func TestSuccessiveLossesAreDetected(t *testing.T) {
	watched(t, 10, gossip.ProfileLAN, func(t *testing.T, c *cluster, j *judge) {
		for _, i := range []int{6, 5, 4, 3} { // each is a watcher of the next
			began := time.Now()
			c.net.Unplug(c.nodes[i].host)
			eventually(t, "the loss of "+c.nodes[i].id+" is found", func() bool { return !j.lost(c.nodes[i].id).IsZero() })
			if took := j.lost(c.nodes[i].id).Sub(began); took > 1300*time.Millisecond {
				t.Errorf("%s was found after %v", c.nodes[i].id, took)
			}
		}
		if wrong := j.declaredLost("n-06", "n-05", "n-04", "n-03"); len(wrong) > 0 {
			t.Errorf("alive, and declared lost: %v", wrong)
		}
	})
}

// A node is judged by its own link where there are others to watch it whose links are no worse.
func TestNodeIsJudgedByItsOwnProfile(t *testing.T) {
	profiles := []gossip.Profile{gossip.ProfileWiFi, gossip.ProfileLAN, gossip.ProfileWiFi, gossip.ProfileLAN, gossip.ProfileWAN, gossip.ProfileLAN, gossip.ProfileWiFi}
	limits := map[gossip.Profile]time.Duration{gossip.ProfileLAN: time.Second, gossip.ProfileWiFi: 3 * time.Second, gossip.ProfileWAN: 10 * time.Second}
	mixed(t, profiles, func(t *testing.T, c *cluster) {
		j := appoint(t, c.nodes[1])
		for i, p := range profiles {
			if i == 1 {
				continue
			}
			victim, began := c.nodes[i], time.Now()
			c.net.Freeze(victim.host)
			eventually(t, "the loss of "+victim.id+" is found", func() bool { return !j.lost(victim.id).IsZero() })
			if took := j.lost(victim.id).Sub(began); took > limits[p] {
				t.Errorf("%s, %s, was found after %v", victim.id, p, took)
			}
			if wrong := j.declaredLost(victim.id); len(wrong) > 0 {
				t.Errorf("alive, and declared lost: %v", wrong)
			}
			c.net.Thaw(victim.host)
			c.agreed()
			j.forget()
		}
	})
}

// An observer whose radio stalls does not mistake that for the loss of another node.
func TestOwnRadioStallIsNotAnotherNodesLoss(t *testing.T) {
	for _, others := range []int{1, 2, 5} {
		profiles := append([]gossip.Profile{gossip.ProfileWiFi}, slices.Repeat([]gossip.Profile{gossip.ProfileLAN}, others)...)
		mixed(t, profiles, func(t *testing.T, c *cluster) {
			j := appoint(t, c.nodes[0])
			for i := range 20 {
				c.oneWay(c.nodes[0], true)
				c.oneWay(c.nodes[0], false)
				time.Sleep(1500 * time.Millisecond)
				c.net.Heal()
				time.Sleep(5*time.Second + time.Duration(i*31)*time.Millisecond)
			}
			if wrong := j.declaredLost(); len(wrong) > 0 {
				t.Errorf("%d others, alive, and declared lost: %v", others, wrong)
			}
		})
	}
}

// An observer that starts to lead later, or was stalled itself, still learns which nodes are silent.
func TestSilenceIsReportedAgain(t *testing.T) {
	watched(t, 5, gossip.ProfileLAN, func(t *testing.T, c *cluster, _ *judge) {
		c.net.Freeze(c.nodes[0].host)
		c.net.Freeze(c.nodes[3].host)
		time.Sleep(time.Second) // the only observer has missed it
		c.observed(1)
		j := appoint(t, c.nodes[1])
		time.Sleep(2100 * time.Millisecond) // 2 × 510 ms, the time to ask again, and to confirm
		if j.lost("n-03").IsZero() || j.lost("n-00").IsZero() {
			t.Errorf("the new observer knows nothing of it: %v", j.verdicts)
		}
		if silent, died := j.count(); died > 0 {
			t.Errorf("%d silences and %d deaths were reported; this should not need memberlist", silent, died)
		}
	})
}

// mixed runs f with one node of each profile, of which the first two are observers.
func mixed(t *testing.T, profiles []gossip.Profile, f func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		for i, p := range profiles {
			c.start(fmt.Sprintf("n-%02d", i), fmt.Sprintf("10.0.0.%d", i+1), func(o *gossip.Options) { o.Profile = p })
		}
		c.settled(c.nodes...)
		c.net.Delay(time.Millisecond, 0)
		c.observed(0, 1)
		time.Sleep(3 * time.Second)
		f(t, c)
	})
}

// A report whose acknowledgement is lost is resent, and delivered once.
func TestResentReportIsDeliveredOnce(t *testing.T) {
	watched(t, 5, gossip.ProfileLAN, func(t *testing.T, c *cluster, j *judge) {
		for _, watcher := range c.nodes[2:4] { // they watch the next
			c.net.CutOneWay(c.nodes[0].host, watcher.host)
		}
		time.Sleep(3 * time.Second)
		j.forget()
		c.net.Unplug(c.nodes[1].host)
		time.Sleep(1500 * time.Millisecond)
		if silent, _ := j.count(); silent == 0 || silent > 5 {
			t.Errorf("%d silences were reported; 2 watchers report once per second", silent)
		}
	})
}

// A death that happens while the observer is stalled is held back, not forgotten.
func TestDeathDuringOwnStallIsEventuallyReported(t *testing.T) {
	watched(t, 3, gossip.ProfileLAN, func(t *testing.T, c *cluster, _ *judge) {
		me, other := c.nodes[0], c.nodes[2]
		c.net.Freeze(me.host)
		c.net.Kill(other.host)
		time.Sleep(20 * time.Second)
		c.net.Thaw(me.host)
		eventually(t, "the death is reported", func() bool { return me.log.has(gossip.Died, other.id) })
	})
}
