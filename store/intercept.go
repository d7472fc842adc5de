package store

import (
	"context"
	"errors"
	"fmt"
)

// MaxExtraOps bounds what an Interceptor adds to one Commit.
const MaxExtraOps = 2

// ErrExtraConflict: the condition of an operation that an Interceptor has added does not hold. All others do.
var ErrExtraConflict = errors.New("an added operation is outdated")

// An Interceptor adds operations to a Commit, so that both are written or neither. It calls commit with them, again
// after ErrExtraConflict, and returns what that has returned. They never keep a delete out of a store that is full.
type Interceptor func(ctx context.Context, commit func(extra ...Op) (int64, error)) (int64, error)

type interceptorKey struct{}

// WithInterceptor has each Commit with the returned context go through i; through none for nil.
func WithInterceptor(ctx context.Context, i Interceptor) context.Context {
	return context.WithValue(ctx, interceptorKey{}, i)
}

// intercept is Commit for a context that has an Interceptor. All its attempts together have the time of one request.
func (m *Member) intercept(ctx context.Context, i Interceptor, ops []Op, fence int64) (int64, error) {
	ctx, cancel := context.WithTimeout(WithInterceptor(ctx, nil), m.opts.RequestTimeout)
	defer cancel()
	revision, err := i(ctx, func(extra ...Op) (int64, error) {
		if len(extra) > MaxExtraOps {
			return 0, fmt.Errorf("commit: %d added operations, at most %d: %w", len(extra), MaxExtraOps, ErrInvalid)
		}
		all := ops[:len(ops):len(ops)]
		for _, op := range extra {
			if op.err != nil {
				return 0, fmt.Errorf("%s %s: %w", op.verb, op.key, op.err)
			}
			op.extra = true
			all = append(all, op)
		}
		return m.commit(ctx, all, fence)
	})
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrNoQuorum) {
		err = fmt.Errorf("%s: %w: %w", describe(ops), ErrNoQuorum, err)
	}
	return revision, err
}
