package master

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// history makes the masters' epoch the second one, begun at that time, which has
// lost the revisions between from and to.
func (c *cluster) began(since time.Time, from, to int64) {
	c.t.Helper()
	e := workload.FirstEpoch().Next("n-elsewhere", "restored", since, from, to)
	if _, _, err := c.epochs.Collection.Put(c.t.Context(), epochKey, e); err != nil {
		c.t.Fatal(err)
	}
	runtest.Until(c.t, "the epoch", func() bool { return c.Epoch().Number == 2 })
}

// relabel changes a board's plan and waits for the next one.
func (b *board) relabel(value string) int64 {
	b.t.Helper()
	before, _ := b.c.plans.Get(b.id)
	_, err := b.c.EditNode(b.t.Context(), b.id, func(n *topology.Node) error { n.Labels = map[string]string{"is": value}; return nil })
	runtest.OK(b.t, err)
	var now int64
	eventually(b.t, "the next plan", func() string {
		p, _ := b.c.plans.Get(b.id)
		if now = p.Revision; now <= before.Revision {
			return fmt.Sprint(now)
		}
		return ""
	})
	return now
}

// A node that runs a plan that the masters have lost is shown, with the
// difference, until an administrator chooses for that very plan.
func TestContestedPlanWaitsForAnAdministrator(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("one")
	own := b.hello.AppliedRevision
	newest := b.relabel("new")
	c.began(c.wall.now(), own-1, own+1)
	r := b.report()
	r.Instances = []workload.InstanceStatus{{ID: "shop-web-1-lost", App: "shop", Service: "web", Slot: "1", Revision: 3, Image: "web:2", State: workload.StateRunning}}
	b.send(r)
	b.beat()
	p := must[workload.NodePlan](t)(c.NodePlan(t.Context(), b.id))
	if !p.Contested || p.Applied != own || p.Revision != newest || len(p.Start) != 0 || len(p.Stop) != 1 || p.Stop[0].Image != "web:2" {
		t.Errorf("the plan is %+v", p)
	}
	alert := func() string {
		a, _ := c.alerts.Get(alertID(planContested, b.id))
		return a.Value.Message
	}
	eventually(t, "the alert", func() string {
		if !strings.Contains(alert(), "would stop 1 of its containers and start 0") {
			return alert()
		}
		return ""
	})
	// The copy that the masters were restored from may be older than the node's first plan.
	c.change(b.id, func(n *topology.Node) { n.Status = topology.StatusInitializing })
	b.beat()
	eventually(t, "the node is Ready", func() string {
		if n := c.withLive(c.node(b.id)); !n.Contested || n.Status != topology.StatusReady {
			return fmt.Sprintf("it is %+v", n)
		}
		return ""
	})
	for _, wrong := range []int64{0, own - 1, own + 1} {
		if _, err := c.AcceptPlan(t.Context(), b.id, wrong); !errors.Is(err, topology.ErrTransition) {
			t.Errorf("plan %d is given up: %v, want ErrTransition", wrong, err)
		}
	}
	n := must[topology.Node](t)(c.AcceptPlan(t.Context(), b.id, own))
	if n.Supersedes != own {
		t.Errorf("the node is %+v", n)
	}
	eventually(t, "the plan that says so", func() string {
		if p, _ := c.plans.Get(b.id); p.Value.Supersedes != own {
			return fmt.Sprintf("%+v", p.Value)
		}
		return ""
	})
	b.applyPlans()
	b.beat()
	eventually(t, "the alert's end", alert)
	if _, err := c.AcceptPlan(t.Context(), b.id, own); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("a second time: %v, want ErrTransition", err)
	}
}

// A node is given what others may need, once, and nothing of its own.
func TestNodeGetsOthersSealedPlansOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	a, b := c.ready("one"), c.ready("two")
	if got, _, err := c.SealedPlans(t.Context(), a.connection, a.id, nil); err != nil || len(got) != 0 {
		t.Errorf("before any node has reported a key, the relayed plans = %q, %v; want none", got, err)
	}
	for _, x := range []*board{a, b} {
		r := x.report()
		r.Key = must[[]byte](t)(x.key.PublicKey())
		x.send(r)
	}
	newest := b.relabel("new")
	letters, more, err := c.SealedPlans(t.Context(), a.connection, a.id, map[string]int64{})
	want := fmt.Sprintf("%s %d of epoch 1, sealed: true", b.id, newest)
	if err != nil || more || len(letters) != 1 || string(letters[0]) != want {
		t.Errorf("it carries %q, %v, %v; want %s", letters, more, err, want)
	}
	if reply := a.beat(); reply.NewestPlan != newest {
		t.Errorf("NewestPlan = %d, want %d", reply.NewestPlan, newest)
	}
	if got, _, err := c.SealedPlans(t.Context(), a.connection, a.id, map[string]int64{b.id: newest}); err != nil || len(got) != 0 {
		t.Errorf("SealedPlans for an up-to-date node = %q, %v; want none", got, err)
	}
	if _, _, err := c.SealedPlans(t.Context(), "10.0.0.9:1", a.id, nil); err == nil {
		t.Error("another connection is given them too")
	}
	forged := a.report()
	forged.Key = must[[]byte](t)(b.key.PublicKey())
	a.send(forged)
	if c.sealable(a.id) {
		t.Error("a node has another one's key")
	}
}

// Soon after a new epoch has begun, an exclusive instance starts
// nowhere, because masters of before may have given it to a node that is away.
func TestNewEpochDelaysExclusiveInstances(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	if lease := p.has.beat().Lease; lease == 0 {
		t.Error("no lease in the first epoch")
	}
	p.began(p.wall.now(), 1, 2)
	if lease := p.has.beat().Lease; lease != 0 {
		t.Errorf("a node that does not run it yet has a lease of %s, want 0", lease)
	}
	if lease := p.other.beat().Lease; lease == 0 {
		t.Error("a node without exclusive instances has no lease")
	}
	plan, _ := p.plans.Get(p.has.id)
	r := p.has.report()
	for _, i := range plan.Value.Instances {
		r.Instances = append(r.Instances, workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, State: workload.StateRunning})
	}
	p.has.send(r)
	if lease := p.has.beat().Lease; lease == 0 {
		t.Error("a node that has run it all the time loses its lease")
	}
	p.has.detach()
	p.has.attach()
	if lease := p.has.beat().Lease; lease != 0 {
		t.Errorf("lease in a new session = %s, want 0", lease)
	}
	p.wall.advance(quietWithin + time.Minute)
	if lease := p.has.beat().Lease; lease == 0 {
		t.Error("long after that it has no lease")
	}
}

// If a node has a certificate but no record, both the node and the administrator are notified.
func TestUnknownCertifiedNodeIsReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	stranger := newBoard(t, c, "stranger")
	c.began(c.wall.now(), 1, 2)
	if err := stranger.refused(); !errors.Is(err, topology.ErrUnknownNode) {
		t.Errorf("the node got the error %v, want ErrUnknownNode", err)
	}
	id := alertID(unknownNode, stranger.id)
	eventually(t, "the alert", func() string {
		if a, ok := c.alerts.Get(id); !ok || !strings.Contains(a.Value.Hint, "piccolo alert ack "+id) {
			return fmt.Sprintf("%+v", a.Value)
		}
		return ""
	})
	before := c.revision()
	if err := stranger.refused(); !errors.Is(err, topology.ErrUnknownNode) || c.revision() != before {
		t.Errorf("the next attempt returns %v, and the revision is %d after %d", err, c.revision(), before)
	}
	if err := c.AcknowledgeAlert(t.Context(), id); err != nil {
		t.Error(err)
	}
}
