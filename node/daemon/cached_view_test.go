package daemon_test

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/podman/podmantest"
)

// lines is a log that a test may read while it is written.
type lines struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// A sub reports its own state, and omits the fields that only a master knows.
func TestSubReportsOnlyWhatItKnows(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	_, err := c.Master().API().PatchNode(bounded(t), "sub-1", api.NodePatch{Labels: map[string]*string{"zone": new("roof")}})
	ok(t, err)
	eventually(t, "the sub's own view", func() error {
		record, err := c.Record(sub)
		if err != nil {
			return err
		}
		list, err := sub.API().Nodes(bounded(t))
		if err != nil {
			return err
		}
		for _, n := range list.Value {
			want := int64(0)
			if n.ID == sub.ID {
				want = record.PlanRevision // 0 while the master has none
			}
			if n.LastHeartbeat != nil || n.Usage != nil || n.PlanRevision != want || n.AppliedRevision != want || want == 0 && n.ID == sub.ID {
				return fmt.Errorf("%+v; the master has plan %d", n, record.PlanRevision)
			}
		}
		if len(list.Value) != 2 {
			return fmt.Errorf("%d nodes", len(list.Value))
		}
		return nil
	})
	sub.Podman.Service(t, podmantest.ServiceKill)
	c.Master().Kill()
	waitMode(t, sub, "Offline", "")
	waitEvent(t, sub, "Mode", "Online: attached to ")
	waitEvent(t, sub, "Podman", "Podman is not responding")
	waitEvent(t, sub, "Mode", "Offline: ")
	st, err := sub.API().Status(bounded(t))
	if err != nil || len(st.Value.Advice) == 0 || !strings.Contains(st.Value.Advice[0], "cannot reach a master") {
		t.Errorf("advice: %q, %v", st.Value.Advice, err)
	}
}

// silentPort returns an error if the gossip port of the first sub, n, is in use.
func silentPort(n *nodetest.Node) error {
	for _, m := range []string{"127.0.1.2", "0.0.0.0"} {
		at := netip.AddrPortFrom(netip.MustParseAddr(m), uint16(n.Options.GossipPort))
		l, err := n.Options.Network.Listen(at)
		if err != nil {
			return fmt.Errorf("%s: %w", at, err)
		}
		if err := l.Close(); err != nil {
			return err
		}
	}
	return nil
}
