package master

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// What another master has written is known here after Fresh, whatever
// collection it is in; the mirrors of the others do not hold it up. Asking writes
// nothing.
func TestFreshSeesOtherMastersWrites(t *testing.T) {
	c := newCluster(t, nil)
	other := store.NewCollection[topology.Node](c.store, "nodes", "node") // as another master would
	for i := range 20 {
		want := fmt.Sprint("v", i)
		if _, _, err := other.Modify(t.Context(), c.self, func(n *topology.Node) error {
			n.Labels = map[string]string{"turn": want}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if err := c.Fresh(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := c.node(c.self).Labels["turn"]; got != want {
			t.Fatalf("after %q was written it is %q", want, got)
		}
	}
	eventually(t, "quiet", func() string {
		before := c.revision()
		for range 50 {
			if err := c.Fresh(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if after := c.revision(); after != before {
			return fmt.Sprintf("revision %d → %d", before, after)
		}
		return ""
	})
}

// frozen is a mirror that resumes when a caller waits for it.
type frozen struct {
	mirror.Any
	thaw func()
}

func (f frozen) Wait(ctx context.Context, revision int64) error {
	f.thaw()
	return f.Any.Wait(ctx, revision)
}

// A master was frozen while another one gave a node a newer plan. It must ask the other masters before it treats
// that plan as unknown and replaces it with its own.
func TestPlanFromAnotherMasterIsNotOverwritten(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	late := must[*Master](t)(New(c.options(nil))) // it does not run: its mirrors stand still
	close(late.ready)
	follow := func() (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var g errgroup.Group
		mirror.Follow(ctx, &g, late.plans)
		return func() {
			cancel()
			_ = g.Wait()
		}
	}
	follow()()
	older := b.hello.AppliedRevision
	must[topology.Node](t)(c.EditNode(t.Context(), b.id, func(n *topology.Node) error {
		n.LogLevel = "debug"
		return nil
	}))
	b.await("the new plan", func(n workload.Notice) bool { return n.PlanRevision > older })
	b.applyPlans()
	newer := b.hello.AppliedRevision
	if p, _ := late.plans.Get(b.id); p.Revision != older {
		t.Fatalf("its mirror has plan %d, want %d", p.Revision, older)
	}
	late.fresh = mirror.NewFreshness(c.store, late.alerts) // which stays as it is
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if known, err := late.knownRevision(gone, b.id, newer); err == nil {
		t.Errorf("without an answer of the others plan %d counts as %d", newer, known)
	}
	late.fresh = mirror.NewFreshness(c.store, frozen{late.plans, sync.OnceFunc(func() { t.Cleanup(follow()) })})
	for applied, want := range map[int64]int64{newer: newer, newer + 1000: 0, older: older} {
		if known, err := late.knownRevision(t.Context(), b.id, applied); err != nil || known != want {
			t.Errorf("plan %d counts as %d, want %d: %v", applied, known, want, err)
		}
	}
}

// TestNotFreshBeforeReady: until it is ready a master answers from its node's cache, however full its mirrors are.
func TestNotFreshBeforeReady(t *testing.T) {
	t.Parallel()
	m := must[*Master](t)(New(newCluster(t, nil).options(nil)))
	var g errgroup.Group
	t.Cleanup(func() { _ = g.Wait() }) // they end with the test's context
	if !mirror.Follow(t.Context(), &g, slices.Concat(m.mirrors())...) {
		t.Fatal("the mirrors were not filled")
	}
	if err := m.Fresh(t.Context()); !errors.Is(err, topology.ErrBehind) {
		t.Errorf("before it is ready: %v, want ErrBehind", err)
	}
	close(m.ready)
	eventually(t, "fresh once it is ready", func() string {
		if err := m.Fresh(t.Context()); err != nil {
			return err.Error()
		}
		return ""
	})
}
