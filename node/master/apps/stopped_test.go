package apps

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// TestStoppedDaemon: after an orderly stop, an instance counts as running for as long as it and its
// board answer. Each character is a round: both answer (a), only the board (b), or nothing (-).
func TestStoppedDaemon(t *testing.T) {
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
			s.track(lost, func(string) bool { return true })
			woken := false
			for _, r := range c.rounds {
				s.track(lost, func(string) bool { return false }) // the announcement matters only at the loss
				for _, n := range s.probed() {
					woken = s.record(n, r != nothing, map[string]bool{"redis": r == both}) || woken
				}
			}
			if got := s.answering("n-1", assigned); got["redis"] != c.redis || got["on-host"] != c.onHost || woken == c.redis {
				t.Errorf("answering: %v, planner woken: %v", got, woken)
			}
			s.track(nil, nil)
			s.track(lost, func(string) bool { return false })
			if got := s.answering("n-1", assigned); len(got) > 0 {
				t.Errorf("after a return and an unannounced loss: %v", got)
			}
		})
	}
}

func TestKernelAnswers(t *testing.T) {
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
