package records

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/store"
)

// Write is a change or a condition in a transaction. It reaches the store only through a Writer, which enforces its
// Kind.
type Write struct {
	of     *core
	effect effect
	op     store.Op
}

type effect int

const (
	creates effect = iota
	replaces
	deletes
	checks
	checksAll
)

// Writer commits writes. A leader's Writer has its Term, and fails with store.ErrDeposed once that has ended. The zero
// Writer is for requests, which any master may serve.
type Writer struct{ Term store.Term }

// Commit commits the writes of a request. See [Writer.Commit].
func Commit(ctx context.Context, writes ...Write) error { return Writer{}.Commit(ctx, writes...) }

// Commit applies writes of any kinds atomically, and waits until this master's mirrors have them.
func (w Writer) Commit(ctx context.Context, writes ...Write) error {
	if len(writes) == 0 {
		return nil
	}
	limited := slices.ContainsFunc(writes, func(x Write) bool { return x.effect == creates && x.of.kind.Limit > 0 })
	guarded := slices.ContainsFunc(writes, func(x Write) bool { return x.effect == checksAll })
	for try := 1; ; try++ {
		ops, err := w.Ops(ctx, writes...)
		if err != nil {
			return err
		}
		revision, err := writes[0].of.opts.Store.Commit(ctx, ops...)
		if errors.Is(err, store.ErrConflict) && limited && !guarded && try < loop.Tries {
			continue // another record may have changed since they were counted
		}
		for _, x := range writes {
			if err == nil && x.effect != checks && x.effect != checksAll { // only a change advances a mirror
				err = x.of.await(ctx, revision)
			}
		}
		return err
	}
}

// Ops returns the operations that Commit would commit, for a transaction that the master's core commits.
func (w Writer) Ops(ctx context.Context, writes ...Write) ([]store.Op, error) {
	var ops []store.Op
	admitted := map[*core]bool{}
	for _, x := range writes {
		ops = append(ops, x.op)
		if admitted[x.of] {
			continue
		}
		conditions, err := x.of.admit(ctx, writes)
		if err != nil {
			return nil, err
		}
		ops = append(ops, conditions...)
		admitted[x.of] = true
	}
	if w != (Writer{}) {
		ops = append(ops, w.Term.Fence())
	}
	return ops, nil
}

// Options returns opts and the option that adds the term, for a write that does not go through Commit.
func (w Writer) Options(opts ...store.WriteOption) []store.WriteOption {
	if w == (Writer{}) {
		return opts
	}
	return append(slices.Clip(opts), store.WithTerm(w.Term))
}
