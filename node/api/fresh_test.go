package api_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// freshness counts the questions, and may fail.
type freshness struct {
	api.Freshness
	asked int
	err   error
}

func (f *freshness) Fresh(ctx context.Context) error {
	f.asked++
	if f.err != nil {
		return f.err
	}
	return f.Freshness.Fresh(ctx)
}

// TestReadsAreFreshOrMarkedStale: everything that is read, or that a change is decided on, is the newest there is; what
// may be stale says as of when, and a change never may.
func TestReadsAreFreshOrMarkedStale(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.Join("spare")
	reads := map[string]func(context.Context, *api.Service, auth.Principal) error{
		"nodes": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListNodes.Run(c, s.Router, p, op.None{}))
		},
		"node": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetNode.Run(c, s.Router, p, "board"))
		},
		"containers": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListContainers.Run(c, s.Router, p, api.ContainersQuery{}))
		},
		"of a node": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListNodeContainers.Run(c, s.Router, p, api.NodeContainersQuery{Node: "board"}))
		},
		"topology": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetTopology.Run(c, s.Router, p, op.None{}))
		},
		"alerts": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListAlerts.Run(c, s.Router, p, op.None{}))
		},
		"status": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetStatus.Run(c, s.Router, p, op.None{}))
		},
	}
	writes := map[string]func(context.Context, *api.Service, auth.Principal) error{
		"patch": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.PatchNode.Run(c, s.Router, p, api.NodeChange{Node: "board", Patch: api.NodePatch{}}))
		},
		"remove": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.RemoveNode.Run(c, s.Router, p, "spare"))
		},
		"put": func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.PutTopology.Run(c, s.Router, p, api.TopologyChange{Topology: topology.ClusterTopology{Name: "home", Type: topology.TypeBasic, Config: topology.DefaultConfig()}}))
		},
	}
	try := func(name string, do func(context.Context, *api.Service, auth.Principal) error, mayBeStale bool) {
		fresh := &freshness{Freshness: f.Master}
		s := f.Service
		s.Freshness = fresh
		if err := do(t.Context(), s, admin); err != nil || fresh.asked != 1 || s.AsOf(t.Context()) != nil {
			t.Errorf("%s: %v, asked %d times", name, err, fresh.asked)
		}
		fresh.err = store.ErrNoQuorum
		f.forget()
		err := do(t.Context(), s, admin)
		if kindOf(err) != api.KindUnavailable || !errors.Is(err, store.ErrNoQuorum) || !strings.Contains(err.Error(), "piccolo status") || f.wrote {
			t.Errorf("%s without a majority: %v, wrote %t", name, err, f.wrote)
		}
		if !mayBeStale {
			return
		}
		stale := api.AllowStale(t.Context())
		if err := do(stale, s, admin); err != nil || fresh.asked != 2 || !s.AsOf(stale).Equal(*s.Knowledge.AsOf()) {
			t.Errorf("%s, stale: %v, asked %d times", name, err, fresh.asked)
		}
		if err := do(t.Context(), s, auth.Principal{}); err == nil || fresh.asked > 3 || errors.Is(err, store.ErrNoQuorum) {
			t.Errorf("%s without permission: %v, asked %d times", name, err, fresh.asked)
		}
	}
	for name, do := range reads {
		try(name, do, true)
	}
	for name, do := range writes {
		try(name, do, false)
	}
}

func TestLoneMasterIsSlow(t *testing.T) {
	f := newSnapshot()
	s := f.serve(t, true)
	s.Freshness = &freshness{err: store.ErrNoQuorum}
	for _, want := range []string{"did not respond in time", "no quorum"} {
		if _, err := api.ListNodes.Run(t.Context(), s.Router, admin, op.None{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		f.nodes[1].Role = topology.RoleMaster
	}
}

// TestGateReportsWhetherARequestStarted checks what the gate reports about a request that fails because of a change
// among the masters.
func TestGateReportsWhetherARequestStarted(t *testing.T) {
	t.Parallel()
	s := start(t).Service
	fresh := &freshness{Freshness: s.Freshness}
	s.Freshness = fresh
	read := op.Op[op.None, op.None]{ID: "read", Route: "GET /read", Needs: auth.AppsRead}
	change := op.Op[op.None, op.None]{
		ID: "change", Route: "POST /change", Needs: auth.AppsWrite, Audit: func(op.None) (string, string) { return "change", "" },
	}
	op.HandleAction(s.Router, read, func(context.Context, auth.Principal, op.None) error {
		return api.Unavailablef("cannot read: %w", store.ErrDeposed)
	})
	op.HandleAction(s.Router, change, func(ctx context.Context, p auth.Principal, _ op.None) error {
		return err1(read.Run(ctx, s.Router, p, op.None{}))
	})
	for _, x := range []struct {
		op                      *op.Op[op.None, op.None]
		held                    error
		notStarted, interrupted bool
	}{
		{&read, nil, true, true},
		{&change, nil, false, true},
		{&change, store.ErrClosed, true, true},
		{&change, store.ErrNoQuorum, true, false},
	} {
		fresh.err = x.held
		p := api.ProblemOf(api.Classify(err1(x.op.Run(t.Context(), s.Router, admin, op.None{}))), 0, "")
		if p.NotStarted != x.notStarted || p.Interrupted != x.interrupted || strings.Contains(p.Detail, "may or may not") == x.notStarted {
			t.Errorf("%s, held with %v: %+v", x.op.ID, x.held, p)
		}
	}
}
