package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// calls are everything that a node does beside attaching.
func (b *board) calls(connection string) map[string]error {
	csr := must[[]byte](b.t)(b.key.CSR())
	_, _, renew := b.c.Renew(b.t.Context(), connection, b.id, csr)
	return map[string]error{
		"heartbeat": second(b.c.Heartbeat(b.t.Context(), connection, b.heartbeat())),
		"report":    b.c.Report(b.t.Context(), connection, b.report(topology.ReasonPodmanDown)),
		"plan":      second(b.c.NextPlan(b.t.Context(), connection, b.id, 0, "stolen")),
		"renew":     renew,
		"leave":     b.c.Leave(b.t.Context(), connection, b.id),
	}
}

// TestCertificateAloneIsNotEnough: calls are taken over the connection that
// attached and over no other.
func TestCertificateAloneIsNotEnough(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.join("kitchen")
	before := c.revision()
	for call, err := range b.calls(b.connection) {
		if !errors.Is(err, topology.ErrTransition) || !strings.Contains(err.Error(), "must first attach") {
			t.Errorf("%s without a session: %v", call, err)
		}
	}
	if c.revision() != before {
		t.Error("something of it was written")
	}
	b.attach()
	b.beat()
	b.applyPlans()
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
	for call, err := range b.calls("10.0.0.66:4711") {
		if !errors.Is(err, topology.ErrIdentityInUse) || strings.HasSuffix(err.Error(), ": invalid") {
			t.Errorf("%s of a thief: %v", call, err)
		}
	}
	if n := c.node(b.id); n.Status != topology.StatusReady || n.ApplyError != "" {
		t.Errorf("the thief had an effect: %+v", n)
	}
	eventually(t, "the alert", func() string {
		if list := c.Alerts(); len(list) != 1 || list[0].Kind != "IdentityInUse" || !strings.Contains(list[0].Message, "at 10.0.0.66 ") {
			return fmt.Sprint(list)
		}
		return ""
	})
}

// A node is its key. It continues on another board as soon as its
// old one is off, also at the same address, where it answers itself.
func TestNodeContinuesOnAnotherBoard(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	old := c.ready("kitchen")
	old.detach()
	spare := old.cardIn("spare", "10.0.0.9")
	if err := spare.refused(); !errors.Is(err, topology.ErrIdentityInUse) {
		t.Errorf("while the old board answers in the mesh: %v, want ErrIdentityInUse", err)
	}
	c.mesh.lose(old.id, gossip.ErrUnreachable)
	spare.attach()
	if n := c.node(old.id); n.MachineID != "m-spare" || n.IP != "10.0.0.9" {
		t.Errorf("the record is old: %+v", n)
	}
	c.waitForEvent("BoardReplaced kitchen")
	if err := old.refused(); !errors.Is(err, topology.ErrIdentityInUse) {
		t.Errorf("the old board, which is back: %v, want ErrIdentityInUse", err)
	}
	spare.detach()
	c.mesh.lose(old.id, nil)
	spare.cardIn("third", "10.0.0.9").attach()
}

// It continues at once, with its exclusive instances.
func TestOnlyMasterContinuesOnAnotherBoardAtOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := newBoard(t, c, "main")
	b.id, b.hello.Node, b.hello.IP = c.self, c.self, "10.0.0.1"
	b.attach()
	b.beat()
	b.applyPlans()
	b.sendReport()
	c.waitStatus(b.id, topology.StatusReady)
	c.deployExclusive()
	runtest.Until(t, "the instance is in its plan", func() bool { return c.holds(b) })
	b.detach()
	c.mesh.lose(b.id, gossip.ErrNotRunning)
	b.cardIn("spare", "10.0.0.9").attach()
	if n := c.node(b.id); n.MachineID != "m-spare" || len(c.Alerts()) > 0 {
		t.Errorf("%+v, alerts %+v", n, c.Alerts())
	}
}

// Resetting a master may destroy the cluster, so neither the error nor the alert suggests it.
func TestMasterIsNeverAdvisedToReset(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := newBoard(t, c, "copy")
	b.id, b.hello.Node = c.self, c.self
	if err := b.refused(); !errors.Is(err, topology.ErrIdentityInUse) || strings.Contains(err.Error(), "reset") {
		t.Errorf("refused with %v", err)
	}
	if list := c.Alerts(); len(list) != 1 || !strings.Contains(list[0].Hint, "turn off") || strings.Contains(list[0].Hint, "reset") {
		t.Errorf("alerts: %+v", list)
	}
}

// TestInstanceProvesNothing: it travels through the mesh, so that a thief
// knows it; the board that answers keeps its session.
func TestInstanceProvesNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	thief := newBoard(t, c, "thief")
	thief.id, thief.hello, thief.connection = b.id, b.hello, "10.0.0.66:4711"
	if err := thief.refused(); !errors.Is(err, topology.ErrIdentityInUse) {
		t.Errorf("refused with %v, want ErrIdentityInUse", err)
	}
	b.beat()
}

// Late calls on the old connection are refused without an alert: the node changed networks, and its identity was
// not stolen.
func TestLastCallsOfTheOldConnectionRaiseNoAlert(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.sleep(true)
	again := newBoard(t, c, "kitchen")
	again.id, again.key, again.hello, again.connection = b.id, b.key, b.hello, "10.0.0.2:2"
	again.attach()
	if _, err := c.Heartbeat(t.Context(), b.connection, b.heartbeat()); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("a late heartbeat: %v, want ErrTransition", err)
	}
	again.beat()
	if list := c.Alerts(); len(list) > 0 {
		t.Errorf("alerts: %+v", list)
	}
}

// That a newer epoch has begun counts only from who has proven to be a node
// of this cluster.
func TestNewerEpochCountsOnlyFromAProvenNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	known, stranger := c.join("kitchen"), newBoard(t, c, "stranger")
	var reported []string
	c.opts.OnNodeAhead = func(node string, e workload.Epoch) { reported = append(reported, node+" "+e.String()) }
	newer := workload.FirstEpoch().Next("n-elsewhere", "recovered", c.wall.now(), 0, 0)
	for _, b := range []*board{stranger, known} {
		r := b.registration("")
		r.Epoch, b.hello.Epoch = newer, newer
		if _, err := c.Register(t.Context(), "", r); !errors.Is(err, topology.ErrSuperseded) || len(reported) != 0 {
			t.Errorf("%s without a proof: got %v and reports %q, want ErrSuperseded and no report", b.name, err, reported)
		}
		if err := b.refused(); !errors.Is(err, topology.ErrSuperseded) {
			t.Errorf("the session of %s: %v, want ErrSuperseded", b.name, err)
		}
	}
	if !slices.Equal(reported, []string{"kitchen 2"}) {
		t.Errorf("nodes reported as ahead = %q, want only kitchen in epoch 2", reported)
	}
}

// Rejoining needs the key that the cluster knows and no token. Without a
// proof a good token does not help.
func TestRejoinNeedsTheKnownKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b, stranger := c.join("kitchen"), newBoard(t, c, "stranger")
	for name, proven := range map[string]string{"nothing proven": "", "another key proven": stranger.id} {
		if a, err := c.Register(t.Context(), proven, b.registration(c.token(auth.JoinOptions{}))); !errors.Is(err, auth.ErrDenied) || len(a.Certificate) > 0 || len(a.Keyring.Keys) > 0 {
			t.Errorf("%s: Register = %+v, %v; want ErrDenied without a certificate or keys", name, a, err)
		}
	}
	a := must[workload.Admission](t)(c.Register(t.Context(), b.id, b.registration("")))
	if len(a.Certificate) == 0 || len(a.Keyring.Keys) != 1 || a.Plan.Node != b.id || len(a.View.Nodes) != 2 {
		t.Errorf("with its key: %+v", a)
	}
}

func TestTokenUsesCountNodesNotRequests(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	token := c.token(auth.JoinOptions{Description: "mine"})
	for _, name := range []string{"a", "b"} {
		r := newBoard(t, c, name).registration(token)
		for range 2 {
			must[workload.Admission](t)(c.Register(t.Context(), r.NodeID, r))
		}
	}
	for _, r := range must[[]auth.JoinRecord](t)(c.ListTokens(t.Context())) {
		if want := map[string]int{"mine": 2}[r.Description]; r.Uses != want {
			t.Errorf("token %q was used %d times, not %d", r.Description, r.Uses, want)
		}
	}
}

func TestFullClusterRejectsRegistration(t *testing.T) {
	runtest.Slow(t)
	c := newCluster(t, nil)
	token := c.token(auth.JoinOptions{})
	for i := range maxNodes - 1 {
		must[workload.Admission](t)(c.Register(t.Context(), "", newBoard(t, c, fmt.Sprint("n", i)).registration(token)))
	}
	if _, err := c.Register(t.Context(), "", newBoard(t, c, "one-more").registration(token)); !errors.Is(err, topology.ErrClusterFull) {
		t.Errorf("node %d: %v, want ErrClusterFull", maxNodes+1, err)
	}
}

// TestRegisterWaitsNoLongerThanItsCaller.
func TestRegisterWaitsNoLongerThanItsCaller(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.registering <- struct{}{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Register(ctx, "", newBoard(t, c, "kitchen").registration("")); !errors.Is(err, context.Canceled) {
		t.Errorf("Register with a canceled context = %v, want context.Canceled", err)
	}
}

// TestTroubleIsNoRemoval: a node that learns that it was removed leaves for
// good, so only a revocation says that.
func TestTroubleIsNoRemoval(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.member(ctx, "n-000000000000"); err == nil || errors.Is(err, topology.ErrRemoved) {
		t.Errorf("member with a canceled context = %v, want an error other than ErrRemoved", err)
	}
}

// A master that came up without a majority has not mirrored all
// nodes yet when the others are back. It knows them nevertheless.
func TestNodesAreKnownWhileTheMirrorLags(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	behind := must[*Master](t)(New(c.options(nil))) // it does not run, so its mirrors stay empty
	behind.fresh = mirror.NewFreshness(c.store)
	close(behind.ready)
	if n, err := behind.member(t.Context(), b.id); err != nil || n.Name != "kitchen" {
		t.Errorf("it is %q: %v", n.Name, err)
	}
}
