package paths

import (
	"maps"
	"strings"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/topology"
)

func second(n int64) time.Time { return time.Unix(n, 0) }

func TestSessionIsResetOnlyIfItMayBeStale(t *testing.T) {
	for name, c := range map[string]struct {
		answered         bool
		handshake, ended time.Time
		want             bool
	}{
		"only the daemon restarted":            {true, second(10), second(20), false},
		"rebooted, and its handshakes are old": {false, second(10), second(20), true},
		"rebooted, and this node began":        {true, second(30), second(20), true},
		"no session to forget":                 {false, time.Time{}, second(20), false},
		"the same run answers":                 {true, second(30), time.Time{}, false},
		"the same run does not answer":         {false, second(30), time.Time{}, true},
	} {
		if got := mustReset(c.answered, c.handshake, c.ended); got != c.want {
			t.Errorf("%s: reset is %v", name, got)
		}
	}
}

func TestRestartedNodesAreRecognized(t *testing.T) {
	r := newRuns(second(0))
	for _, id := range []string{"cable", "reboot", "restart"} {
		r.joined(id, "first", second(1))
	}
	r.suspect("cable", second(2))
	r.suspect("reboot", second(2))
	r.suspect("reboot", second(3))
	r.joined("cable", "first", second(4))
	r.joined("reboot", "second", second(4))
	r.joined("restart", "second", second(4))
	r.joined("was off", "first", second(60))
	if got, want := r.restarted(), map[string]time.Time{"reboot": second(2), "restart": second(4), "was off": second(60)}; !maps.Equal(got, want) {
		t.Errorf("restarted: %v, want %v", got, want)
	}
	if got := r.restarted(); len(got) > 0 {
		t.Errorf("restarted again: %v", got)
	}
}

func TestUnansweredIgnoresKeepalives(t *testing.T) {
	before := wgtypes.Peer{TransmitBytes: 1000, ReceiveBytes: 1000}
	for name, c := range map[string]struct {
		sent, received int64
		want           bool
	}{
		"idle": {0, 0, false}, "two keepalives": {64, 0, false}, "answered": {148, 92, false}, "a handshake": {148, 0, true},
	} {
		if got := unanswered(before, wgtypes.Peer{TransmitBytes: 1000 + c.sent, ReceiveBytes: 1000 + c.received}); got != c.want {
			t.Errorf("%s: unanswered is %v", name, got)
		}
	}
}

func TestTunnelAlertRequiresTwoFailures(t *testing.T) {
	nodes := []topology.Node{{ID: "a", Name: "board2"}, {ID: "b", Name: "board3"}}
	if message, _ := tunnelAlert(nodes, map[string]int{"a": 1}); message != "" {
		t.Errorf("after one failure: %s", message)
	}
	if message, _ := tunnelAlert(nodes, map[string]int{"a": 1, "b": 2}); !strings.HasPrefix(message, "the tunnel to board3 loses") {
		t.Errorf("after two failures: %q", message)
	}
}
