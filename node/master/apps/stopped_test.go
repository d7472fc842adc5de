package apps

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// After an orderly stop, an instance counts as running for as long as it and its
// board answer. Each character is a round: both answer (a), only the board (b), or nothing (-).
func TestInstanceOfAStoppedDaemonRunsWhileItAnswers(t *testing.T) {
	const both, nothing = 'a', '-'
	lost, assigned := map[string]time.Time{"n-1": {}}, []workload.Instance{{ID: "redis"}, {ID: "on-host"}}
	for name, c := range map[string]struct {
		rounds        string
		redis, onHost bool
	}{
		"not probed yet":                {"", true, true},
		"it answers for a long time":    {"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", true, true},
		"packets are lost":              {"a--a--a--", true, true},
		"the container exits":           {"abbb", false, true},
		"the board loses power":         {"a---", false, false},
		"the board was already off":     {"---", false, false},
		"the board reboots":             {"a---bbb", false, false},
		"never answered, short restart": {"bbbbbbbbbbbbbb", true, true},
		"never answered, long stop":     {"bbbbbbbbbbbbbbb", false, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStoppedNodes()
			s.track(lost, func(string) (bool, bool) { return true, false })
			woken := false
			for _, r := range c.rounds {
				s.track(lost, func(string) (bool, bool) { return false, false }) // the announcement matters only at the loss
				for _, n := range s.probed() {
					woken = s.record(n, r != nothing, map[string]bool{"redis": r == both}) || woken
				}
			}
			if got := s.answering("n-1", assigned); got["redis"] != c.redis || got["on-host"] != c.onHost || woken == c.redis {
				t.Errorf("answering: %v, planner woken: %v", got, woken)
			}
			s.track(nil, nil)
			s.track(lost, func(string) (bool, bool) { return false, false })
			if got := s.answering("n-1", assigned); len(got) > 0 {
				t.Errorf("after a return and an unannounced loss: %v", got)
			}
		})
	}
}

// TestOnlyASilentKernelCutsProbingShort checks that only a silent kernel cuts the probing short, and only once the
// daemon has attached again.
func TestOnlyASilentKernelCutsProbingShort(t *testing.T) {
	for name, c := range map[string]struct {
		attached bool
		dropped  int32 // probes
		kept     bool
	}{
		"the new daemon stalls":        {true, 0, true},
		"and packets are lost":         {true, quickProbes - 1, true},
		"the board loses power":        {true, quickProbes, false},
		"the daemon is still stopping": {false, quickProbes, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStoppedNodes()
				s.track(map[string]time.Time{"n-1": {}}, func(string) (bool, bool) { return true, c.attached })
				var sent atomic.Int32
				probe := func(ctx context.Context) bool {
					if sent.Add(1) <= c.dropped {
						<-ctx.Done()
					}
					return ctx.Err() == nil
				}
				n := s.probed()["n-1"]
				if kept := s.screen(n, func() bool { return answersSoon(t.Context(), probe) }); kept != c.kept || s.gone("n-1", "db") == c.kept {
					t.Errorf("kept: %t, gone: %t", kept, s.gone("n-1", "db"))
				}
				if c.kept && !s.screen(n, func() bool { return false }) {
					t.Error("a later round did not get the full timeout")
				}
			})
		})
	}
}

func TestKernelAnswersOnOpenAndClosedPorts(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddrPort(l.Addr().String())
	open := kernelAnswers(t.Context(), at)
	l.Close()
	if closed, none := kernelAnswers(t.Context(), at), kernelAnswers(t.Context(), netip.AddrPort{}); !open || !closed || none {
		t.Errorf("open port: %v, closed port: %v, no address: %v", open, closed, none)
	}
}
