package gossip_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/gossip/gossiptest"
)

// linked waits until all nodes know the same broken links.
func (c *cluster) linked(want ...gossip.Link) {
	c.t.Helper()
	last := map[string][]gossip.Link{}
	ok := within(5*time.Minute, func() bool {
		all := true
		for _, n := range c.nodes {
			last[n.id] = n.Links()
			all = all && slices.Equal(last[n.id], want)
		}
		return all
	})
	if !ok {
		c.t.Fatalf("the broken links are not %v to all: %v", want, last)
	}
}

func TestReachNamesTheNodesThatReachTheTarget(t *testing.T) {
	watched(t, 5, gossip.ProfileLAN, func(t *testing.T, c *cluster, _ *judge) {
		me, other := c.nodes[0], c.nodes[4]
		c.net.Cut(me.host, other.host)
		c.net.Cut(c.nodes[1].host, other.host)
		began := time.Now()
		err := me.Reach(t.Context(), other.id, other.addr)
		if took := time.Since(began); took > 310*time.Millisecond {
			t.Errorf("it took %v", took)
		}
		degraded, is := errors.AsType[*gossip.DegradedError](err)
		if !is || !errors.Is(err, gossip.ErrDegraded) || errors.Is(err, gossip.ErrUnreachable) || !slices.Equal(degraded.By, []string{"n-02", "n-03"}) {
			t.Errorf("%v, want that n-02 and n-03 reach it", err)
		}
		if got := me.Links(); !slices.Equal(got, []gossip.Link{{From: "n-00", To: "n-04"}}) {
			t.Errorf("links at once: %v", got)
		}
		c.net.Unplug(me.host)
		if err := me.Reach(t.Context(), other.id, other.addr); !errors.Is(err, gossip.ErrNoPath) {
			t.Errorf("without a cable: %v, want ErrNoPath", err)
		}
		c.net.Heal()
		c.linked()
	})
}

// A node whose own cable is out says nothing of others.
func TestOwnCableIsOut(t *testing.T) {
	for _, size := range []int{2, 5} {
		watched(t, size, gossip.ProfileLAN, func(t *testing.T, c *cluster, j *judge) {
			c.net.Unplug(c.nodes[0].host)
			time.Sleep(3 * time.Second)
			if silent, _ := j.count(); silent > 0 {
				t.Errorf("%d silences of %d nodes", silent, size)
			}
			time.Sleep(time.Minute) // memberlist reports deaths
			if _, died := j.count(); died != size-1 || len(j.declaredLost()) > 0 {
				t.Errorf("%d deaths of %d nodes, declared lost: %v", died, size, j.declaredLost())
			}
		})
	}
}

// detour is a machine whose address is of an interface without a carrier, and whose packets go by another one.
type detour struct{ *gossiptest.Host }

func (detour) Interface(netip.Addr) gossip.Interface { return gossip.Interface{Down: true} }

// A node that receives from others counts as an observer, whatever its link state.
func TestLossIsFoundOverAnotherLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		for i := range 4 {
			ip := fmt.Sprintf("10.0.0.%d", i+1)
			c.start(fmt.Sprintf("n-%02d", i), ip, func(o *gossip.Options) { o.Network = detour{c.net.Host(ip)} })
		}
		c.settled(c.nodes...)
		c.net.Delay(time.Millisecond, 0)
		c.observed(0)
		j, victim := appoint(t, c.nodes[0]), c.nodes[2]
		time.Sleep(3 * time.Second)
		j.forget()
		t.Cleanup(c.clearFaults) // a frozen host's code can't end
		began := time.Now()
		c.net.Freeze(victim.host)
		eventually(t, "the loss is found", func() bool { return !j.lost(victim.id).IsZero() })
		if took := j.lost(victim.id).Sub(began); took > time.Second {
			t.Errorf("found after %v", took)
		}
	})
}
