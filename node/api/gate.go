package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// gate is the op.Gate of every declared operation. The audit starts first, so that refusals are recorded too.
func (s *Service) gate(ctx context.Context, p auth.Principal, a op.Access, do func(context.Context) error) (err error) {
	if a.ServedBy == op.MastersOrSubRoot && s.actsLocally(p) {
		return classified(do(ctx))
	}
	if a.ServedBy == op.LocalRoot {
		a.Subject = s.Self.Status().ID
		a.Resource = auth.OwnedBy(a.Subject)
	}
	e := s.entry(ctx, p, cmp.Or(a.AuditAs, a.Needs), a.Operation, a.Subject)
	e.App = topology.Shorten(auth.Redact(a.Resource.App))
	if err := s.admit(ctx, p, a); err != nil {
		if a.Operation != "" {
			s.record(p, e, err)
		}
		return err
	}
	if a.Operation != "" && !a.Is(op.HandlerAudits) {
		var record func(*error)
		ctx, record = s.begin(ctx, p, e)
		defer record(&err)
	}
	if a.Method() == http.MethodDelete && s.Administration != nil {
		s.Administration.BeginRemoval(ctx)
	}
	return outcome(a, do(ctx))
}

// outcome classifies a handler's error, and states what has become of the request. See the package's documentation.
func outcome(a op.Access, err error) error {
	if a.Method() == http.MethodGet && !a.Is(op.Long) { // it has had no effect
		return NotStarted(err)
	}
	if err = classified(err); err == nil || !errors.Is(err, op.ErrInterrupted) && !Classify(err).NotStarted {
		return err
	}
	e := *Classify(err)
	e.NotStarted = false // the handler may have done something before it called another operation
	if a.Operation != "" && !a.Is(op.HandlerAudits) {
		return e.OutcomeUnknown()
	}
	return &e
}

// Hold waits until this master can serve a request, which includes an election. Its error is a NotStarted.
func (s *Service) Hold(ctx context.Context) error { return NotStarted(s.fresh(ctx)) }

// admit authorizes a request, refuses it if this node cannot serve it, and waits until the state is current.
func (s *Service) admit(ctx context.Context, p auth.Principal, a op.Access) error {
	if a.Is(op.OwnNode) {
		a.Resource.Owner = p.ID
	}
	var err error
	switch onMasters := a.ServedBy != op.AnyNode && a.ServedBy != op.LocalRoot; {
	case a.Needs == "" && onMasters && !s.IsMaster():
		return s.notAMaster()
	case a.Needs == "": // public
	case onMasters:
		if err = s.authorizeOn(p, a.Needs, a.Resource); err == nil && p.Kind == auth.KindNode && !s.belongs(p.ID) {
			err = errors.Join(auth.ErrDenied, topology.ErrRemoved) // its certificate remains valid for a while
		}
	default:
		err = auth.Authorize(p, a.Needs, a.Resource)
		if a.ServedBy == op.LocalRoot && p.Kind != auth.KindLocal && !errors.Is(err, auth.ErrUnauthenticated) {
			// The node's own certificate has the permission too, but it may have been copied.
			err = fmt.Errorf("%w: only root on this machine can %s, over the local socket", auth.ErrDenied, a.Summary)
		}
	}
	if err != nil || a.Is(op.NoWait) {
		return classified(err)
	}
	return s.Hold(ctx)
}
