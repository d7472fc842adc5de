//go:build !race

// These tests cover hours of virtual time. The race detector would make them six times slower, and other tests run
// the same code.

package gossip_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestLossIsFoundInTime(t *testing.T) {
	runtest.Slow(t)
	limits := map[gossip.Profile]time.Duration{gossip.ProfileLAN: time.Second, gossip.ProfileWiFi: 3 * time.Second, gossip.ProfileWAN: 10 * time.Second}
	samples := 3
	if *measure {
		samples = 100
	}
	for a, p := range []gossip.Profile{gossip.ProfileLAN, gossip.ProfileWiFi, gossip.ProfileWAN} {
		for b, size := range []int{2, 3, 5, 10} {
			for c, fault := range slices.Sorted(maps.Keys(faults)) {
				if size > 3 && !sampled(a+b+c, 4) {
					continue
				}
				t.Run(fmt.Sprintf("%s/%d/%s", p, size, fault), func(t *testing.T) {
					watched(t, size, p, func(t *testing.T, c *cluster, j *judge) {
						var took, heal []time.Duration
						for i := range samples {
							victim := c.nodes[1+i%(size-1)]
							time.Sleep(time.Duration(i*37%1000) * limits[p] / 1000) // any phase
							j.forget()
							began := time.Now()
							faults[fault](c, victim)
							eventually(t, "the loss of "+victim.id+" is found", func() bool { return !j.lost(victim.id).IsZero() })
							took = append(took, j.lost(victim.id).Sub(began))
							if i%3 == 0 {
								time.Sleep(30 * time.Second) // memberlist finds it too
							}
							if wrong := j.declaredLost(victim.id); len(wrong) > 0 {
								t.Errorf("alive, and declared lost: %v", wrong)
							}
							c.clearFaults()
							heal = append(heal, c.agreed())
							time.Sleep(5 * time.Second)
						}
						report(t, "loss to verdict", took)
						report(t, "heal to agreement", heal)
						if worst := slices.Max(took); worst > limits[p] {
							t.Errorf("found after %v, limit %v", worst, limits[p])
						}
						if worst := slices.Max(heal); worst > 3*time.Second {
							t.Errorf("agreed after %v", worst)
						}
					})
				})
			}
		}
	}
}

func TestPacketLossIsNotNodeLoss(t *testing.T) {
	runtest.Slow(t)
	span, losses := 2*time.Minute, []float64{0.2}
	if *measure {
		span, losses = 60*time.Minute, []float64{0.1, 0.2}
	}
	for _, p := range []gossip.Profile{gossip.ProfileLAN, gossip.ProfileWiFi, gossip.ProfileWAN} {
		for _, size := range []int{2, 3, 5, 10} {
			for _, loss := range losses {
				t.Run(fmt.Sprintf("%s/%d/%.0f%%", p, size, 100*loss), func(t *testing.T) {
					watched(t, size, p, func(t *testing.T, c *cluster, j *judge) {
						c.net.Loss(loss)
						time.Sleep(span)
						silent, died := j.count()
						wrong := j.declaredLost()
						if *measure {
							t.Logf("per hour: silent %.1f, died %.1f, declared lost %d", float64(silent)/span.Hours(), float64(died)/span.Hours(), len(wrong))
						}
						if len(wrong) > 0 {
							t.Errorf("declared lost: %v", wrong)
						}
						c.net.Loss(0)
						c.settled(c.nodes...)
					})
				})
			}
		}
	}
}

// An observer that was stalled itself suspects no node when it wakes.
func TestObserverDoubtsItselfFirst(t *testing.T) {
	runtest.Slow(t)
	rounds := 2
	if *measure {
		rounds = 5
	}
	for _, stall := range []time.Duration{300 * time.Millisecond, 700 * time.Millisecond, 5 * time.Second, 5 * time.Minute} {
		for _, size := range []int{2, 3, 5, 10} {
			t.Run(fmt.Sprintf("%v/%d", stall, size), func(t *testing.T) {
				watched(t, size, gossip.ProfileLAN, func(t *testing.T, c *cluster, j *judge) {
					for range rounds {
						c.net.Freeze(c.nodes[0].host)
						time.Sleep(stall)
						c.net.Thaw(c.nodes[0].host)
						c.agreed()
						time.Sleep(8 * time.Second)
					}
					if silent, died := j.count(); silent+died > 0 || len(j.declaredLost()) > 0 {
						t.Errorf("%d silences, %d deaths, verdicts %v", silent, died, j.verdicts)
					}
				})
			})
		}
	}
}

func TestDelayAndJitterAreNoLossInWAN(t *testing.T) {
	runtest.Slow(t)
	for _, size := range []int{2, 5, 10} {
		watched(t, size, gossip.ProfileWAN, func(t *testing.T, c *cluster, j *judge) {
			c.net.Delay(150*time.Millisecond, 50*time.Millisecond)
			time.Sleep(10 * time.Minute)
			if silent, died := j.count(); silent+died > 0 || len(j.declaredLost()) > 0 {
				t.Errorf("%d nodes: %d silences, %d deaths, declared lost: %v", size, silent, died, j.declaredLost())
			}
		})
	}
}

func TestBrokenLinksAreKnownToAllUntilRestored(t *testing.T) {
	runtest.Slow(t)
	// A watcher finds its link broken in the time of a silence, and notifies the other end. Otherwise it takes two rounds
	// of memberlist's probes over nine others.
	short := map[gossip.Profile]time.Duration{gossip.ProfileLAN: 4 * time.Second, gossip.ProfileWiFi: 7 * time.Second, gossip.ProfileWAN: 14 * time.Second}
	limits := map[gossip.Profile]time.Duration{gossip.ProfileLAN: 25 * time.Second, gossip.ProfileWiFi: 36 * time.Second, gossip.ProfileWAN: 50 * time.Second}
	for i, p := range []gossip.Profile{gossip.ProfileLAN, gossip.ProfileWiFi, gossip.ProfileWAN} {
		for j, pair := range [][2]int{{2, 3}, {0, 5}, {1, 8}} { // one is in the other's ring, or not
			for k, oneWay := range []bool{false, true} {
				if !sampled(i+j+k, 2) {
					continue
				}
				t.Run(fmt.Sprintf("%s/%v/one way %v", p, pair, oneWay), func(t *testing.T) {
					watched(t, 10, p, func(t *testing.T, c *cluster, j *judge) {
						a, b := c.nodes[pair[0]], c.nodes[pair[1]]
						began := time.Now()
						c.net.CutOneWay(a.host, b.host)
						if !oneWay {
							c.net.CutOneWay(b.host, a.host)
						}
						want := []gossip.Link{{From: a.id, To: b.id}, {From: b.id, To: a.id}}
						c.linked(want...)
						known := time.Since(began)
						limit := limits[p]
						if pair == [2]int{2, 3} {
							limit = short[p]
						}
						if known > limit {
							t.Errorf("known to all after %v, limit %v", known, limit)
						}
						time.Sleep(time.Minute)
						c.linked(want...)
						if len(j.declaredLost()) > 0 {
							t.Errorf("declared lost: %v", j.declaredLost())
						}
						began = time.Now()
						c.net.Heal()
						c.linked()
						restored := time.Since(began)
						if restored > 3*time.Second {
							t.Errorf("the link was reported as restored after %v, want at most 3s", restored)
						}
						if *measure {
							t.Logf("known to all after %v, restored after %v", known, restored)
						}
					})
				})
			}
		}
	}
}
