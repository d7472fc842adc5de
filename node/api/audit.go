package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// Audit is the cluster's. Only masters have it.
type Audit interface {
	// Attach has e written in the same transaction as the first change that is made with the returned context. detach
	// ends that, and reports whether e was written.
	Attach(ctx context.Context, e auth.AuditEntry) (_ context.Context, detach func() (written bool))
	// Entries are all that are kept, oldest first.
	Entries(ctx context.Context) ([]auth.AuditEntry, error)
	Verify(ctx context.Context) (auth.AuditVerdict, error)
}

type originKey struct{}

// WithOrigin says from where the calls with this context come: an address, or a board's name for its local socket.
func WithOrigin(ctx context.Context, from string) context.Context {
	return context.WithValue(ctx, originKey{}, from)
}

// Origin is what WithOrigin was told.
func Origin(ctx context.Context) string {
	from, _ := ctx.Value(originKey{}).(string)
	return from
}

func (s *Service) entry(ctx context.Context, p auth.Principal, action auth.Action, operation, resource string) auth.AuditEntry {
	return auth.AuditEntry{
		At: s.Now(), Principal: p.String(), User: p.User(), From: Origin(ctx), Action: string(action),
		Operation: topology.Shorten(operation), Resource: topology.Shorten(auth.Redact(resource)), Outcome: auth.OutcomeOK,
	}
}

// audit begins an operation that changes something, which it does with the returned context. record is deferred with
// the operation's error.
func (s *Service) audit(ctx context.Context, p auth.Principal, action auth.Action, operation, resource string) (_ context.Context, record func(*error)) {
	return s.begin(ctx, p, s.entry(ctx, p, action, operation, resource))
}

// auditApp is audit for a change of an app.
func (s *Service) auditApp(ctx context.Context, p auth.Principal, operation, app string) (context.Context, func(*error)) {
	e := s.entry(ctx, p, auth.AppsWrite, operation, app)
	e.App = e.Resource
	return s.begin(ctx, p, e)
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

// record keeps an entry that came with no change. Who does not belong here must not be able to write to the flash:
// neither strangers nor nodes that were removed.
func (s *Service) record(p auth.Principal, e auth.AuditEntry, err error) {
	if err != nil {
		e.Outcome = string(Classify(err).Kind)
	}
	switch {
	case e.Outcome == string(KindUnauthenticated), e.Outcome == string(KindTooMany):
	case err != nil && p.Kind == auth.KindNode && !s.belongs(p.ID):
	case s.Administration != nil:
		s.Administration.Record(e)
	case s.Recorder != nil && (err == nil || e.Outcome == auth.OutcomeDenied): // else a sub has refused what only masters do
		s.Recorder.Record(e)
	}
}

// RecordRefusal keeps that a user was not let read something.
func (s *Service) RecordRefusal(ctx context.Context, p auth.Principal, what string, err error) {
	if p.Confined() && Classify(err).Kind == KindDenied {
		s.record(p, s.entry(ctx, p, "", "read", what), err)
	}
}

// AuditQuery says which entries are asked for; what is empty leaves none out.
type AuditQuery struct {
	User, App string
	Since     time.Time
	// Limit to the newest.
	Limit int
}

// AuditEntries returns entries of the audit, oldest first.
func (s *Service) AuditEntries(ctx context.Context, p auth.Principal, q AuditQuery) ([]auth.AuditEntry, error) {
	if err := s.authorizeChange(p, auth.AuditRead); err != nil {
		return nil, err
	}
	if q.Limit < 0 {
		return nil, Invalidf("list the audit: limit %d is negative", q.Limit)
	}
	all, err := s.Audit.Entries(ctx)
	all = slices.DeleteFunc(all, func(e auth.AuditEntry) bool {
		user, app := q.User == "" || e.User == q.User, q.App == "" || e.App == q.App
		if e.Sequence == 0 && e.User == "" { // of format 0, which has neither field
			user = user || e.Principal == auth.Admin(q.User).String() || q.User == "root" && e.Principal == auth.Local("", topology.RoleMaster).String()
			app = app || e.Action == string(auth.AppsWrite) && e.Resource == q.App
		}
		return !user || !app || e.At.Before(q.Since)
	})
	return all[max(0, len(all)-cmp.Or(q.Limit, len(all))):], classified(err)
}

// VerifyAudit looks whether all entries are there, unchanged.
func (s *Service) VerifyAudit(ctx context.Context, p auth.Principal) (auth.AuditVerdict, error) {
	if err := s.authorizeChange(p, auth.AuditRead); err != nil {
		return auth.AuditVerdict{}, err
	}
	v, err := s.Audit.Verify(ctx)
	return v, classified(err)
}
