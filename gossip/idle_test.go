package gossip_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
)

// idle runs f with nodes on a LAN and, after them, nodes on metered links, when all have had time to spare those.
func idle(t *testing.T, near, far int, f func(*testing.T, *cluster)) {
	profiles := slices.Concat(slices.Repeat([]gossip.Profile{gossip.ProfileLAN}, near), slices.Repeat([]gossip.Profile{gossip.ProfileWAN}, far))
	mixed(t, profiles, func(t *testing.T, c *cluster) {
		t.Cleanup(c.clearFaults)
		time.Sleep(time.Minute)
		f(t, c)
	})
}

func TestMeteredLinkIsSpared(t *testing.T) {
	for _, tc := range []struct{ near, far, packets int }{{1, 1, 25}, {3, 2, 8}, {0, 4, 45}} {
		t.Run(fmt.Sprint(tc.near, "+", tc.far), func(t *testing.T) {
			idle(t, tc.near, tc.far, func(t *testing.T, c *cluster) {
				far := c.nodes[tc.near].host
				before := far.Packets()
				time.Sleep(5 * time.Minute)
				if perMinute := (far.Packets() - before) / 5; perMinute > tc.packets {
					t.Errorf("%d packets a minute reach it, more than %d", perMinute, tc.packets)
				}
				if n := c.deaths(); n > 0 {
					t.Errorf("%d deaths", n)
				}
			})
		})
	}
}

func TestIdleMeshFindsLossesInTime(t *testing.T) {
	for victim, limit := range map[int]time.Duration{2: time.Second, 3: 10 * time.Second} {
		idle(t, 3, 2, func(t *testing.T, c *cluster) {
			j, lost, began := appoint(t, c.nodes[0]), c.nodes[victim], time.Now()
			c.net.Unplug(lost.host)
			eventually(t, "the loss is found", func() bool { return !j.lost(lost.id).IsZero() })
			if took := j.lost(lost.id).Sub(began); took > limit {
				t.Errorf("%s was found after %v", lost.id, took)
			}
			if !within(time.Minute, func() bool { return c.nodes[4].state(lost.id) == gossip.Lost }) {
				t.Errorf("memberlist does not declare %s dead", lost.id)
			}
			c.net.Heal()
			c.agreed()
		})
	}
}

// Neither pair watches each other. The pause of the probes does not delay what is found on the LAN.
func TestIdleMeshFindsBrokenLinks(t *testing.T) {
	runtest.Slow(t)
	for other, limit := range map[int]time.Duration{0: 25 * time.Second, 6: 7 * time.Minute} {
		idle(t, 6, 1, func(t *testing.T, c *cluster) {
			a, b := c.nodes[3], c.nodes[other]
			c.net.Cut(a.host, b.host)
			if !within(limit, func() bool { return slices.Contains(a.Links(), gossip.Link{From: a.id, To: b.id}) }) {
				t.Errorf("the link to %s is not found within %v", b.id, limit)
			}
		})
	}
}

func TestCheckMembersEndsThePause(t *testing.T) {
	idle(t, 3, 1, func(t *testing.T, c *cluster) {
		far := c.nodes[3]
		before := far.host.Packets()
		far.CheckMembers()
		time.Sleep(20 * time.Second)
		if got := far.host.Packets() - before; got < 9 {
			t.Errorf("%d answers to what should be ten probes", got)
		}
	})
}
