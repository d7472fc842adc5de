package history

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// importantKept limits the entries per node that outlive their batches.
	importantKept = 500
	// importantAlike limits the important entries with the same message, such as those of a crash-looping container.
	importantAlike = 3
)

// isImportant reports whether e is an error, an alert or a membership change.
func isImportant(e workload.Past) bool {
	return e.Severity == string(workload.SeverityError) || e.Kind == workload.PastAlert ||
		slices.Contains([]string{"Alert", "NodeRemoved", "NodeRole", "BoardReplaced"}, e.Topic)
}

// keepImportant extends w to preserve the important entries of the dropped batches.
func (h *History) keepImportant(ctx context.Context, w *pastWrite, dropped []string) error {
	var more []workload.Past
	for _, key := range dropped {
		b, _ := h.batches.GetStale(ctx, key) // skip unreadable batches
		entries, _ := unpack(b.Value.Entries)
		more = append(more, slices.DeleteFunc(entries, func(e workload.Past) bool { return !isImportant(e) })...)
	}
	if len(more) == 0 {
		return nil
	}
	have, err := h.important.Get(ctx, w.id)
	if err != nil && !errors.Is(err, store.ErrNotFound) && !errors.Is(err, store.ErrUnreadable) {
		return err
	}
	old, _ := unpack(have.Value.Entries) // likewise
	var kept []workload.Past
	alike := map[string]int{}
	for _, e := range slices.Backward(append(old, more...)) {
		if alike[e.Message]++; alike[e.Message] <= importantAlike && len(kept) < importantKept {
			kept = append(kept, e)
		}
	}
	slices.Reverse(kept)
	packed, err := pack(kept)
	w.ops = append(w.ops, mirror.OpPut(h.important, w.id, have.Revision, pastBatch{Entries: packed}))
	return err
}

// readImportant returns a node's preserved entries that predate its oldest batch.
func (h *History) readImportant(ctx context.Context, id string) []workload.Past {
	b, _ := h.important.GetStale(ctx, id) // most nodes have none
	entries, _ := unpack(b.Value.Entries)
	return entries
}
