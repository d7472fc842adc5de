package rest_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/topology"
)

// These tests need all features. In package api, importing those would compile each of them a second time.

// recording notes the outcomes of audit entries before the log can merge them.
type recording struct {
	api.Administration
	outcomes []string
}

func (r *recording) Record(e auth.AuditEntry) { r.outcomes = append(r.outcomes, e.Outcome) }

// TestEveryOperationIsGuarded runs each declared operation as a user without any permission. No handler may run, and
// each change that has an audit entry must be recorded as denied.
func TestEveryOperationIsGuarded(t *testing.T) {
	t.Parallel()
	service := start(t, daemon.Features).Service
	audit, r := &recording{Administration: service.Administration}, service.Router
	service.Administration = audit
	gate, gated := r.Gate, false
	r.Gate = func(ctx context.Context, p auth.Principal, a op.Access, _ func(context.Context) error) error {
		gated = true
		return gate(ctx, p, a, func(context.Context) error { return errors.New("the handler ran") })
	}
	for _, s := range r.Specs() {
		if s.Is(op.Public) {
			continue
		}
		audit.outcomes, gated = nil, false
		_, err := r.Run(t.Context(), s.ID, auth.Holder("nobody", auth.Rights{}), reflect.Zero(s.In).Interface())
		if !gated && api.Classify(err).Kind == api.KindInvalid {
			continue // its Check rejects the empty request
		}
		frequent := slices.Contains([]string{api.WriteBlob.ID, api.GetBlobSources.ID, storage.Missing.ID}, s.ID)
		audited := s.Method() != "GET" && !frequent || s.ID == api.OpenTerminal.ID
		if api.Classify(err).Kind != api.KindDenied || slices.Equal(audit.outcomes, []string{auth.OutcomeDenied}) != audited {
			t.Errorf("%s: %v, recorded %q", s.ID, err, audit.outcomes)
		}
	}
}

func TestAcknowledgeRequiresPermissionAndMaster(t *testing.T) {
	t.Parallel()
	c := start(t, daemon.Features)
	for p, want := range map[auth.Principal]api.Kind{
		auth.Anonymous():                           api.KindUnauthenticated,
		auth.Node(c.board.ID, topology.RoleSub):    api.KindDenied,
		auth.Node(c.Main.ID, topology.RoleMaster):  api.KindDenied,
		auth.Local(c.board.ID, topology.RoleSub):   api.KindDenied,
		auth.Local(c.Main.ID, topology.RoleMaster): api.KindNotFound,
		auth.Admin("anna"):                         api.KindNotFound,
	} {
		_, err := api.AcknowledgeAlert.Run(t.Context(), c.Service.Router, p, "unknown")
		c.WantError(err, want, "")
	}
	_, err := api.AcknowledgeAlert.Call(t.Context(), c.Sub(), "unknown")
	c.WantError(err, api.KindUnavailable, "this node is a sub")
}
