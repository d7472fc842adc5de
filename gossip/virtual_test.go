package gossip_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
)

// All tests on the network in memory run in virtual time (testing/synctest): on a busy machine a probe that waits
// 60 ms for the processor looks like a lost one, and in virtual time only the network decides.

// virtual runs f with n nodes of one profile, 1 ms apart.
func virtual(t *testing.T, n int, p gossip.Profile, f func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		for i := range n {
			id := string(rune('a' + i))
			c.start(id, "10.0.0."+string(rune('1'+i)), func(o *gossip.Options) { o.Profile = p })
		}
		c.settled(c.nodes...)
		c.net.Delay(time.Millisecond, 0)
		f(t, c)
	})
}

func (c *cluster) deaths() (n int) {
	for _, o := range c.nodes {
		for _, e := range o.log.all() {
			if e.Kind == gossip.Died {
				n++
			}
		}
	}
	return n
}

// syncBuffer is a log that several goroutines write.
type syncBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *syncBuffer) Len() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Len()
}

// The probe that memberlist leaves behind costs no time at the end of Run, and has no later effect.
func TestRunDoesNotWaitForTheLastProbe(t *testing.T) {
	for _, p := range []gossip.Profile{gossip.ProfileLAN, gossip.ProfileWiFi, gossip.ProfileWAN} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 0)
			log := &syncBuffer{}
			for i := range 3 {
				c.start(fmt.Sprintf("n-%d", i), fmt.Sprintf("10.0.0.%d", i+1), func(o *gossip.Options) {
					o.Profile, o.Logger = p, slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
				})
			}
			c.settled(c.nodes...)
			c.net.Delay(time.Millisecond, 0)
			c.net.Unplug(c.nodes[0].host)
			time.Sleep(gossip.Linger(p) / 2) // probes fail, and none has been given up
			first := c.nodes[0]
			c.nodes[1].stop()
			c.nodes[2].stop()
			began := time.Now()
			first.stop()
			if took := time.Since(began); took > 750*time.Millisecond {
				t.Errorf("%s: the end took %v", p, took)
			}
			lines, members := log.Len(), first.Members()
			time.Sleep(10 * gossip.Linger(p)) // suspicions, too, come to an end
			if log.Len() != lines || !slices.Equal(first.Members(), members) {
				t.Errorf("%s: something was logged or changed after Run", p)
			}
		})
	}
}

func TestOneWayCutHealsByIndirectProbes(t *testing.T) {
	virtual(t, 5, gossip.ProfileLAN, func(t *testing.T, c *cluster) {
		c.net.CutOneWay(c.nodes[3].host, c.nodes[4].host)
		time.Sleep(time.Minute)
		if n := c.deaths(); n > 0 {
			t.Errorf("%d deaths although three others reach both", n)
		}
		c.net.Heal()
		c.settled(c.nodes...)
	})
}

func TestDelayedLinksHold(t *testing.T) {
	virtual(t, 3, gossip.ProfileLAN, func(t *testing.T, c *cluster) {
		c.net.Delay(20*time.Millisecond, 5*time.Millisecond)
		time.Sleep(time.Minute)
		if n := c.deaths(); n > 0 {
			t.Errorf("%d deaths at a round trip of 40 ms", n)
		}
	})
}

// Measured: about one false death in 50 minutes, so asserting zero would be flaky.
func TestTenPercentLossIsRarelyADeathInTheWiFiProfile(t *testing.T) {
	virtual(t, 5, gossip.ProfileWiFi, func(t *testing.T, c *cluster) {
		c.net.Loss(0.10)
		time.Sleep(2 * time.Minute)
		if n := c.deaths(); n > 4 { // one death, reported by each of the four others
			t.Errorf("%d false deaths were reported in two minutes", n)
		}
		c.net.Loss(0)
		c.settled(c.nodes...)
	})
}

// The lan profile occasionally reports a false death at 10 % loss (DESIGN.md). The view must recover, and Reach
// must give the right answer.
func TestTenPercentLossInTheLANProfile(t *testing.T) {
	virtual(t, 5, gossip.ProfileLAN, func(t *testing.T, c *cluster) {
		c.net.Loss(0.10)
		missed := 0
		const asked = 200
		for i := range asked {
			other := c.nodes[1+i%4]
			if c.nodes[0].Reach(t.Context(), other.id, other.addr) != nil {
				missed++
			}
			time.Sleep(100 * time.Millisecond)
		}
		// Four tries of a round trip that succeeds in 81 %: one call in 770 misses.
		if missed > 3 {
			t.Errorf("%d of %d confirmations missed a living node", missed, asked)
		}
		c.net.Loss(0)
		c.settled(c.nodes...)
	})
}
