package monitor

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// A suspicion that is not confirmed is none.
func TestUnconfirmedSuspicionIsIgnored(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]error{"this master reaches it": nil, "only others reach it": &gossip.DegradedError{By: []string{"n-1"}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 30*time.Second)
			b := c.ready("kitchen")
			c.lose(b, answer)
			before := c.revision()
			if next := c.leads().monitor.examine(t.Context(), suspicion{b, "gossip"}); next != "" {
				t.Errorf("examine = %q, want no further check", next)
			}
			if n := c.node(b); n.Status != topology.StatusReady || c.alerted() || c.revision() != before {
				t.Errorf("node is %s, degraded %v, %d writes; want ready, false, 0", n.Status, c.alerted(), c.revision()-before)
			}
		})
	}
}

// If a node returns and fails again before it rejoins the mesh, only the leader can detect the failure.
func TestSecondLossIsDetectedWithoutTheMesh(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	c.mu.Lock()
	c.outside[b] = true
	c.mu.Unlock()
	c.lose(b, gossip.ErrRefused)
	c.Suspect(b, "gossip")
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonUnreachable)
	c.lose(b, nil)
	c.waitStatus(b, topology.StatusReady)
	c.lose(b, gossip.ErrRefused)
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonUnreachable)
}

// TestNodeStaysReadyIfAnotherHostHasItsAddress: a node behind another router may have the address of a printer
// here, which refuses. Its session shows that it is alive.
func TestNodeStaysReadyIfAnotherHostHasItsAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	c.mu.Lock()
	c.strange[b], c.outside[b] = true, true
	c.mu.Unlock()
	c.lose(b, gossip.ErrRefused)
	for _, source := range []string{"gossip", "session", "start", "return"} {
		if next := c.leads().monitor.examine(t.Context(), suspicion{b, source}); next != "" {
			t.Errorf("%s: examine = %q, want no further check", source, next)
		}
	}
	if n := c.node(b); n.Status != topology.StatusReady {
		t.Errorf("node is %s (%s), want ready", n.Status, n.Reasons)
	}
}

// A link of a node that is lost is no link between living nodes.
func TestLinksOfALostNodeAreNotBrokenLinks(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	stranger := func(is bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.strange[b] = is
	}
	alert := func(want bool) {
		t.Helper()
		runtest.Eventually(t, "the alert of the link", func() string {
			if got := c.alerted(); got != want {
				return fmt.Sprintf("alerted = %v, want %v", got, want)
			}
			return ""
		})
	}
	stranger(true)
	c.lose(b, gossip.ErrRefused)
	c.Suspect(b, "gossip")
	alert(true)
	stranger(false)
	c.Suspect(b, "gossip")
	c.waitStatus(b, topology.StatusNotReady, topology.ReasonUnreachable)
	alert(false)
	stranger(true)
	c.waitStatus(b, topology.StatusReady)
	alert(true)
}

// A live node that is unreachable at its address is reached by its tunnel,
// which is no fault, and at its address again once that leads to it.
func TestNodeBehindARouterUsesItsTunnel(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]error{"no node reaches it": gossip.ErrUnreachable, "its neighbours do": &gossip.DegradedError{By: []string{"n-1"}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 30*time.Second)
			b := c.ready("kitchen")
			c.mu.Lock()
			c.tunnels[b] = "10.210.8.1"
			c.mu.Unlock()
			reachedAt := func(want string) {
				t.Helper()
				runtest.Eventually(t, "the address of its gossip", func() string {
					if c.alerted() {
						return "there is an alert"
					}
					if got := c.node(b).GossipAddress().String(); got != want {
						return got
					}
					return ""
				})
			}
			c.lose(b, answer)
			c.Suspect(b, "return")
			reachedAt("10.210.8.1:7946")
			c.Suspect(b, "return")
			reachedAt("10.210.8.1:7946")
			c.lose(b, nil)
			c.Suspect(b, "return")
			reachedAt("10.0.0.2:7946")
		})
	}
}

// A node's packets are lost while its session is still open. A tunnel cannot help, so the broken link is reported
// immediately.
func TestOneWayCutIsReportedImmediately(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 30*time.Second)
	b := c.ready("kitchen")
	c.mu.Lock()
	c.tunnels[b], c.silentSession[b] = "10.210.8.1", true
	c.mu.Unlock()
	c.lose(b, &gossip.DegradedError{By: []string{"n-1"}})
	c.leads().monitor.examine(t.Context(), suspicion{b, "gossip"})
	if c.links.isMute(b) {
		t.Error("the node is routed through a tunnel that is also down")
	}
}

func TestFaultsCoverEveryBrokenLink(t *testing.T) {
	c := newCluster(t, 30*time.Second)
	ids := []string{c.opts.Self, c.ready("attic"), c.ready("barn"), c.ready("cellar")}
	rapid.Check(t, func(t *rapid.T) {
		var cut []gossip.Link
		all := map[topology.Link]bool{}
		for _, from := range ids {
			for _, to := range ids {
				if from != to && rapid.Bool().Draw(t, from+to) {
					cut = append(cut, gossip.Link{From: from, To: to})
					all[topology.Link{From: c.opts.Nodes.NameOf(from), To: c.opts.Nodes.NameOf(to)}] = true
				}
			}
		}
		c.cut(cut...)
		c.links.replace(c.brokenLinks())
		faults := c.faultOfLinks()
		for id, links := range faults {
			for _, l := range links {
				if name := c.opts.Nodes.NameOf(id); !all[l] || l.From != name && l.To != name {
					t.Fatalf("link %v is wrongly attributed to %s; broken links: %v", l, name, cut)
				}
				delete(all, l)
			}
		}
		if len(all) > 0 || len(faults) > len(ids)-1 {
			t.Fatalf("broken links %v: %v are missing from the faults %v", cut, all, faults)
		}
	})
}

func TestLeaderWithASilentAgentIsNotReady(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 100*time.Millisecond)
	c.Suspect(c.opts.Self, "lease")
	c.waitStatus(c.opts.Self, topology.StatusNotReady, topology.ReasonHeartbeatMissed)
	c.Alive(c.opts.Self)
	c.waitStatus(c.opts.Self, topology.StatusReady)
}

func TestLeaderWithARecentHeartbeatDismissesSuspicionsOfItself(t *testing.T) {
	t.Parallel()
	c := newCluster(t, time.Hour)
	c.lose(c.opts.Self, gossip.ErrRefused)
	for _, source := range []string{"session", "gossip", "lease", "start"} {
		c.leads().monitor.examine(t.Context(), suspicion{c.opts.Self, source})
		c.leads().monitor.examine(t.Context(), suspicion{"n-nobody", source})
	}
	if n := c.node(c.opts.Self); len(n.Reasons) != 0 || c.questions(c.opts.Self) != 0 {
		t.Errorf("the leader's node = %+v, want no reasons and no probes of it", n)
	}
}

// TestSuspicionsAreBounded: a storm of them never blocks the caller.
func TestSuspicionsAreBounded(t *testing.T) {
	mo := newMonitor(&leaderTerm{m: New(Options{Logger: slog.New(slog.DiscardHandler)})})
	for range 10 * maxSuspicions {
		mo.suspect("n-1", "gossip")
	}
	if len(mo.suspicions) != maxSuspicions {
		t.Errorf("%d suspicions are queued, want maxSuspicions", len(mo.suspicions))
	}
}
