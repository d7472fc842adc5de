package apps

import (
	"context"
	"errors"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// beginTerm returns a term that lasts until another begins.
func beginTerm(t *testing.T, s *store.Member) (w records.Writer) {
	ctx, cancel := context.WithTimeout(t.Context(), runtest.Patience)
	defer cancel()
	err := s.Lead(ctx, func(_ context.Context, term store.Term) error {
		w.Term = term
		cancel()
		return nil
	})
	if w.Term.Number == 0 {
		t.Fatalf("no term has begun: %v", err)
	}
	return w
}

func TestEveryChangeIsOneFencedTransaction(t *testing.T) {
	t.Parallel()
	ctx, options := t.Context(), storetest.Options(t)
	s, stop := storetest.Start(t, options)
	deposed := beginTerm(t, s)
	stop()
	s, _ = storetest.Start(t, options)
	leader, c := beginTerm(t, s), startClusterOn(t, s, false)
	c.add(topology.Node{ID: c.self, Name: "main", Role: topology.RoleMaster, Status: topology.StatusReady, Format: topology.Format})
	marks := records.NewDirect[bool](records.Options{Store: s, Masters: c.opts.Nodes.Masters}, records.Kind{Prefix: "marks", Tag: "mark"})

	try := func(method string, call func(Change) error) {
		t.Helper()
		r, _, _ := c.Rollout("shop") // rules change only apps whose rollout has ended
		putRow(t, c.rollouts, "shop", workload.Rollout{App: "shop", Revision: r.Revision, Good: r.Revision, Turns: r.Turns})
		with := []records.Write{marks.Put(method, 0, true)}
		if err := call(Change{Writer: deposed, With: with}); !errors.Is(err, store.ErrDeposed) {
			t.Errorf("%s by a deposed leader: %v, want ErrDeposed", method, err)
		}
		err := call(Change{Writer: leader, With: with})
		if _, unwritten := marks.Read(ctx, method); err != nil || unwritten != nil {
			t.Errorf("%s by the leader: %v; its other write: %v", method, err, unwritten)
		}
	}
	try("PutApp", func(change Change) error {
		_, _, err := c.PutApp(ctx, shop("a:1"), change)
		return err
	})
	try("PutApp-source", func(change Change) error {
		change.Source = &workload.Source{}
		_, _, err := c.PutApp(ctx, shop("a:1"), change)
		return err
	})
	try("ReviseApp", func(change Change) error {
		_, _, err := c.ReviseApp(ctx, "shop", change, func(a *workload.App) error { a.Services[0].Replicas++; return nil })
		return err
	})
	try("Restart", func(change Change) error { return c.Restart(ctx, "shop", change, "web") })
	try("SetReplicas", func(change Change) error { return c.SetReplicas(ctx, "shop", change, "web", 3) })
	try("EditApp", func(change Change) error {
		_, err := c.EditApp(ctx, "shop", change, func(r *workload.AppRecord, _ workload.Rollout) error { r.Stopped = true; return nil })
		return err
	})
	putRow(t, c.left, "n-gone", workload.LeftData{Node: "n-gone", Slots: []string{"shop/web/1"}})
	try("StartWithout", func(change Change) error {
		_, err := c.StartWithout(ctx, "shop", change)
		return err
	})
	try("RemoveApp", func(change Change) error { return c.RemoveApp(ctx, "shop", change) })
}
