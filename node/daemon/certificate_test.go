package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// expires is when a node's certificate runs out, as it says itself.
func expires(t testing.TB, n *nodetest.Node) time.Time {
	t.Helper()
	st, err := n.API().Status(bounded(t))
	ok(t, err)
	return st.Value.Self.CertificateExpires
}

// With a certificate lifetime of one minute, each node renews after about 40s and stays ready.
func TestNodesStayReadyDuringRenewal(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{CertificateLifetime: time.Minute})
	first := []time.Time{expires(t, c.Node(0)), expires(t, c.Node(1))}
	for i := range 2 {
		n := c.Node(i)
		if left := time.Until(first[i]); left > time.Minute {
			t.Fatalf("the first certificate of %s lasts %s", n.Name, left)
		}
		nodetest.Eventually(t, nodetest.Patience+time.Minute, "a new certificate for "+n.Name, func() error {
			if got := expires(t, n); !got.After(first[i].Add(30 * time.Second)) {
				return fmt.Errorf("the certificate still expires at %s, want a renewed one", got)
			}
			return nil
		})
		c.WaitStatus(n, topology.StatusReady)
	}
	if l := log(t, c); strings.Contains(l, "CertificateExpired") {
		t.Errorf("the log says:\n%s", l)
	}
	// What was renewed is what the next start uses.
	c.Node(1).Restart()
	c.WaitStatus(c.Node(1), topology.StatusReady)
}

// later advances a node's clock by setting its build time, which is the clock's lower bound.
func later(n *nodetest.Node, d time.Duration) { n.Options.BuildTime = time.Now().Add(d) }

// The cluster recovers by itself after all certificates expired while it was off: the master signs its own, and the
// sub proves possession of its key.
func TestExpiredCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	const away = 100 * 24 * time.Hour
	for i := range 2 {
		ok(t, c.Node(i).Stop())
		later(c.Node(i), away)
	}
	c.Master().Start()
	ok(t, c.Master().Err())
	c.Node(1).Start()
	waitMode(t, c.Node(1), "Online", "")
	c.WaitStatus(c.Node(1), topology.StatusReady)
	for i := range 2 {
		if got := expires(t, c.Node(i)); got.Before(time.Now().Add(away)) {
			t.Errorf("the certificate of %s has expired on %s", c.Node(i).Name, got)
		}
	}

	// A node that was removed while it was off still learns of its removal.
	sub := c.Node(1)
	sub.Kill()
	c.WaitStatus(sub, topology.StatusNotReady, topology.ReasonUnreachable)
	_, err := c.Master().API().RemoveNode(bounded(t), sub.ID)
	ok(t, err)
	later(sub, 2*away)
	c.Master().Stop() // its own certificate would have expired for the sub
	later(c.Master(), 2*away)
	c.Master().Start()
	sub.Restart()
	waitMode(t, sub, "Removed", "sub-1 was removed by")
	_, err = c.Record(sub)
	refused(t, err, api.KindNotFound, "")
}

// A missing or corrupt certificate is replaced, and a sub starts without one even when offline. Another node's key is
// refused.
func TestLostCertificateIsReplaced(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	master, sub := c.Master(), c.Node(1)
	crt := func(n *nodetest.Node) string { return n.Path("node.crt") }
	ok(t, sub.Stop())
	ok(t, master.Stop())
	ok(t, os.Remove(crt(sub)))
	ok(t, os.WriteFile(crt(master), []byte("half a fi"), 0o600))
	sub.Start()
	waitMode(t, sub, "Offline", "")
	if at := expires(t, sub); !at.IsZero() {
		t.Errorf("a lost certificate expires on %s", at)
	}
	master.Start()
	waitMode(t, sub, "Online", "")
	c.WaitStatus(sub, topology.StatusReady)
	for _, n := range []*nodetest.Node{master, sub} {
		if at := expires(t, n); time.Until(at) < 24*time.Hour {
			t.Errorf("the new certificate of %s expires on %s", n.Name, at)
		}
	}

	ok(t, sub.Stop())
	b, err := os.ReadFile(master.Path("node.key"))
	ok(t, err)
	ok(t, os.Remove(crt(sub)))
	ok(t, os.WriteFile(sub.Path("node.key"), b, 0o600))
	var h interface{ Hint() string }
	if err := daemon.Run(bounded(t), sub.Options); err == nil || !strings.Contains(err.Error(), master.ID) || !errors.As(err, &h) || !strings.Contains(h.Hint(), "piccolo node rm sub-1") {
		t.Errorf("with another node's key: %v", err)
	}
}

// clockFarAhead checks that join fails with a hint, and changes nothing, if the board's clock is decades ahead.
func clockFarAhead(t *testing.T, c *nodetest.Cluster) {
	n := c.Prepare("dreamer")
	later(n, 20*365*24*time.Hour)
	_, err := setup.Join(bounded(t), c.JoinOptions(n))
	if err == nil || !strings.Contains(err.Error(), "clock") {
		t.Errorf("error = %v, want one about the clock", err)
	}
	if left := tree(t, n.Options.DataDir); len(left) > 0 {
		t.Errorf("unexpected files remain: %v", left)
	}
}
