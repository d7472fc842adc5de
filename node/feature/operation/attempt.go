package operation

import (
	"context"
	"encoding/json"

	"piccolo.io/piccolo/node/master/records"
)

// The functions in this file take the context of Kind.Work, or one derived from it. With any other context, as for an
// operation that is not recorded, there is no checkpoint and nothing is stored.

type attemptKey struct{}

// attempt identifies the operation of a context.
type attempt struct {
	*leader
	id string
}

func attemptOf(ctx context.Context) (attempt, bool) {
	a, ok := ctx.Value(attemptKey{}).(attempt)
	return a, ok
}

// Current returns the record of the operation, or the zero value. It must not be modified.
func Current(ctx context.Context) Record {
	a, ok := attemptOf(ctx)
	if !ok {
		return Record{}
	}
	row, _ := a.records.Get(a.id) // only an operation that has ended is deleted
	return row.Value
}

// Load decodes the checkpoint into the value that state points to. It leaves the value alone if there is none.
func Load(ctx context.Context, state any) error {
	checkpoint := Current(ctx).Checkpoint
	if checkpoint == nil {
		return nil
	}
	return json.Unmarshal(checkpoint, state)
}

// Commit stores the checkpoint before a step that cannot be undone. From then on the operation cannot be canceled.
// Commit fails if it has been, or if another master leads.
func Commit(ctx context.Context, state any) error { return saveCheckpoint(ctx, state, true) }

// Save stores the checkpoint at a point from which the operation may be canceled.
func Save(ctx context.Context, state any) error { return saveCheckpoint(ctx, state, false) }

func saveCheckpoint(ctx context.Context, state any, committed bool) error {
	a, ok := attemptOf(ctx)
	if !ok {
		return nil
	}
	checkpoint, err := json.Marshal(state)
	if err != nil {
		return err
	}
	_, err = a.records.Update(ctx, a.writer, a.id, func(r *Record) error {
		if r.CancelReason != "" {
			return ErrCanceled
		}
		r.Checkpoint = checkpoint
		r.Committed = committed
		return nil
	})
	return err
}

// With returns the writes that store the checkpoint in the transaction of another change. Call Commit first, so that no
// cancellation conflicts with them.
func With(ctx context.Context, state any) ([]records.Write, error) {
	a, ok := attemptOf(ctx)
	if !ok {
		return nil, nil
	}
	row, _ := a.records.Get(a.id)
	checkpoint, err := json.Marshal(state)
	row.Value.Checkpoint = checkpoint
	return []records.Write{a.records.Put(a.id, row.Revision, row.Value)}, err
}

// Writer returns the writer that fences the attempt's changes of other records.
func Writer(ctx context.Context) records.Writer {
	if a, ok := attemptOf(ctx); ok {
		return a.writer
	}
	return records.Writer{}
}

// HandedOver reports whether the leader's term has ended. The attempt must then undo nothing, because the next leader
// may already be building on it.
func HandedOver(ctx context.Context) bool {
	a, ok := attemptOf(ctx)
	return ok && a.ctx.Err() != nil
}
