package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// Audit is the cluster's audit log. It is available only on masters.
type Audit interface {
	// Attach arranges for e to be written in the same transaction as the first change made with the returned context.
	// detach cancels that and reports whether e was written.
	Attach(ctx context.Context, e auth.AuditEntry) (_ context.Context, detach func() (written bool))
	// Entries returns all retained entries, oldest first.
	Entries(ctx context.Context) ([]auth.AuditEntry, error)
	Verify(ctx context.Context) (auth.AuditVerdict, error)
}

type originKey struct{}

// WithOrigin returns a context that records where a call comes from: an address, or the node name for the local socket.
func WithOrigin(ctx context.Context, from string) context.Context {
	return context.WithValue(ctx, originKey{}, from)
}

// Origin returns the value set by WithOrigin.
func Origin(ctx context.Context) string {
	from, _ := ctx.Value(originKey{}).(string)
	return from
}

func (s *Service) entry(
	ctx context.Context,
	p auth.Principal,
	action auth.Action,
	operation, resource string,
) auth.AuditEntry {
	return auth.AuditEntry{
		At:        s.Now(),
		Principal: p.String(),
		User:      p.User(),
		From:      Origin(ctx),
		Action:    action.String(),
		Operation: topology.Shorten(operation),
		Resource:  topology.Shorten(auth.Redact(resource)),
		Outcome:   auth.OutcomeOK,
	}
}

// audit starts auditing a change. The caller makes the change with the returned context and defers record with a
// pointer to its error.
func (s *Service) audit(
	ctx context.Context,
	p auth.Principal,
	action auth.Action,
	operation, resource string,
) (_ context.Context, record func(*error)) {
	return s.begin(ctx, p, s.entry(ctx, p, action, operation, resource))
}

func (s *Service) begin(ctx context.Context, p auth.Principal, e auth.AuditEntry) (context.Context, func(*error)) {
	written := func() bool { return false }
	if s.Audit != nil {
		ctx, written = s.Audit.Attach(ctx, e)
	}
	return ctx, func(err *error) {
		if !written() || *err != nil {
			s.record(p, e, *err)
		}
	}
}

// record writes an entry that was not committed with a change. It drops failures of unauthenticated callers and removed
// nodes, so that outsiders cannot cause flash writes.
func (s *Service) record(p auth.Principal, e auth.AuditEntry, err error) {
	if err != nil {
		e.Outcome = string(Classify(err).Kind)
	}
	switch {
	case e.Outcome == string(KindUnauthenticated), e.Outcome == string(KindTooMany):
	case err != nil && p.Kind == auth.KindNode && !s.belongs(p.ID):
	case s.Administration != nil:
		s.Administration.Record(e)
	case s.Recorder != nil && (err == nil || e.Outcome == auth.OutcomeDenied):
		// other errors mean that a sub rejected a master-only operation
		s.Recorder.Record(e)
	}
}

// RecordRefusal records that a user was denied a read.
func (s *Service) RecordRefusal(ctx context.Context, p auth.Principal, what string, err error) {
	if p.Confined() && Classify(err).Kind == KindDenied {
		s.record(p, s.entry(ctx, p, "", "read", what), err)
	}
}

// AuditQuery filters audit entries. Empty fields match all entries.
type AuditQuery struct {
	// User is the name of a user or key, root, or the principal of an entry.
	User  string    `query:"user"`
	App   string    `query:"app"`
	Since time.Time `query:"since"`
	// Limit selects only that many of the newest entries.
	Limit int `query:"limit"`
}

// ListAudit returns the matching audit entries, oldest first.
var ListAudit = op.Op[AuditQuery, []auth.AuditEntry]{
	ID: "listAudit", Route: "GET /api/v1/audit", Summary: "list audit entries", Needs: auth.AuditRead, Flags: op.NoWait,
}

func (s *Service) listAudit(ctx context.Context, _ auth.Principal, q AuditQuery) ([]auth.AuditEntry, error) {
	if q.Limit < 0 {
		return nil, Invalidf("list audit entries: limit %d is negative", q.Limit)
	}
	all, err := s.Audit.Entries(ctx)
	all = slices.DeleteFunc(all, func(e auth.AuditEntry) bool {
		user := q.User == "" || e.User == q.User || e.Principal == q.User || legacyByUser(e, q.User)
		app := q.App == "" || e.App == q.App || legacyOfApp(e, q.App)
		return !user || !app || e.At.Before(q.Since)
	})
	return all[max(0, len(all)-cmp.Or(q.Limit, len(all))):], err
}

// VerifyAudit checks that no audit entry is missing or modified.
var VerifyAudit = op.Op[op.None, auth.AuditVerdict]{
	ID: "verifyAudit", Route: "GET /api/v1/audit/verify", Summary: "verify the audit log",
	Needs: auth.AuditRead, Flags: op.NoWait,
}

func (s *Service) verifyAudit(ctx context.Context, _ auth.Principal, _ op.None) (auth.AuditVerdict, error) {
	return s.Audit.Verify(ctx)
}

func (s *Service) serveAudit() {
	op.Handle(s.Router, ListAudit, s.listAudit)
	op.Handle(s.Router, VerifyAudit, s.verifyAudit)
}
