package operation

import (
	"cmp"
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

// List lists the operations in progress and the latest that have ended, newest first and without their results.
var List = op.Op[op.None, []Operation]{
	ID: "listOperations", Route: "GET /api/v1/operations", Summary: "list the long operations",
	Needs: auth.AppsRead, On: op.Filtered[op.None], ServedBy: op.Leader,
}

// Get returns an operation.
var Get = op.Op[string, Operation]{
	ID: "getOperation", Route: "GET /api/v1/operations/{id}", Summary: "show a long operation",
	Needs: auth.AppsRead, On: op.Filtered[string], ServedBy: op.Leader,
}

// Wait reports the progress of an operation, and returns it when it has ended, also if it has failed.
var Wait = op.Op[string, Operation]{
	ID: "waitForOperation", Route: "GET /api/v1/operations/{id}/wait", Summary: "wait for a long operation to end",
	Needs: auth.AppsRead, On: op.Filtered[string], ServedBy: op.Leader, Flags: op.Long,
}

// Cancel asks the leader to stop an operation and undo its preparations. It is refused during a step that cannot be
// undone. The caller needs the permission to start such an operation.
var Cancel = op.Op[string, op.None]{
	ID: "cancelOperation", Route: "POST /api/v1/operations/{id}/cancel", Summary: "cancel a long operation",
	Needs: auth.AppsWrite, On: op.Filtered[string], ServedBy: op.Leader, Repeatable: op.Always[string],
	Audit: func(id string) (string, string) { return "cancel operation", id },
}

// authorize returns an error unless p may start an operation like r.
func (s *Service) authorize(p auth.Principal, r Record) error {
	needs := cmp.Or(s.kinds[r.Kind].Needs, auth.NodesWrite) // the kind may be of a newer release
	return auth.Authorize(p, needs, auth.OfApp(r.App))
}

// findVisible is like find, but returns an error also if p may not see the operation.
func (s *Service) findVisible(p auth.Principal, id string) (Record, error) {
	r, ok := s.find(id)
	if !ok || !p.Sees(r.App) {
		return Record{}, s.records.NotFound(id)
	}
	return r, nil
}

// view returns what p may see of an operation.
func (s *Service) view(p auth.Principal, r Record) Operation {
	o := r.Operation
	if s.authorize(p, r) != nil {
		o.Result = nil
		o.Problem = nil
		return o
	}
	if l := s.leader.Load(); l != nil && o.State == Running {
		o.Progress = l.currentStep(r.ID)
		o.Cancelable = !r.Committed && r.CancelReason == ""
	}
	return o
}

func (s *Service) list(_ context.Context, p auth.Principal, _ op.None) ([]Operation, error) {
	list := []Operation{}
	for _, r := range s.Records() {
		if p.Sees(r.App) {
			r.Result = nil
			list = append(list, s.view(p, r))
		}
	}
	return list, nil
}

func (s *Service) get(_ context.Context, p auth.Principal, id string) (Operation, error) {
	r, err := s.findVisible(p, id)
	if err != nil {
		return Operation{}, err
	}
	return s.view(p, r), nil
}

func (s *Service) wait(ctx context.Context, p auth.Principal, id string) (Operation, error) {
	r, err := s.findVisible(p, id)
	if err != nil {
		return Operation{}, err
	}
	if s.authorize(p, r) != nil {
		ctx = op.WithProgress(ctx, func(op.Progress) {})
	}
	r, err = s.Await(ctx, r.ID, func(Record) bool { return false })
	if err != nil {
		return Operation{}, err
	}
	return s.view(p, r), nil
}

func (s *Service) cancel(ctx context.Context, p auth.Principal, id string) error {
	r, err := s.findVisible(p, id)
	if err != nil {
		return err
	}
	if err := s.authorize(p, r); err != nil {
		return err
	}
	return s.requestCancel(ctx, records.Writer{}, r.ID, "canceled by "+p.User())
}

// requestCancel stores that an operation is to be canceled. The leader's loop then ends its attempt.
func (s *Service) requestCancel(ctx context.Context, w records.Writer, id, reason string) error {
	mark := func(r *Record) error {
		switch {
		case r.CancelReason != "" && r.State != Done: // the request was repeated
			return nil
		case r.State != Running:
			return api.Conflictf("cannot cancel operation %s: it has already ended", id)
		case r.Committed:
			return api.Conflictf("cannot cancel operation %s: it has begun a step that cannot be undone", id).
				WithHint("run `piccolo operation watch %s` to wait for its end", id)
		}
		r.CancelReason = reason
		return nil
	}
	_, err := s.records.Update(ctx, w, id, mark, store.ForRemoval())
	return err
}
