package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// MaxExtraOps is the maximum number of operations that an Interceptor may add to a Commit.
const MaxExtraOps = 2

// ErrExtraConflict means that only the condition of an operation added by an Interceptor failed.
var ErrExtraConflict = errors.New("an added operation is outdated")

// An Interceptor adds operations to a Commit, to be written atomically with it. It calls commit with the extra
// operations, retries on ErrExtraConflict, and returns commit's result. Extra operations never block a delete on a full
// store.
type Interceptor func(ctx context.Context, commit func(extra ...Op) (int64, error)) (int64, error)

type interceptorKey struct{}

// WithInterceptor returns a context that routes every Commit through i. A nil i disables interception.
func WithInterceptor(ctx context.Context, i Interceptor) context.Context {
	return context.WithValue(ctx, interceptorKey{}, i)
}

// intercept implements Commit for a context with an Interceptor. All attempts share one request timeout.
func (m *Member) intercept(ctx context.Context, i Interceptor, ops []Op, fence int64) (int64, error) {
	ctx, cancel := m.WithTimeout(WithInterceptor(ctx, nil), m.opts.RequestTimeout)
	defer cancel()
	revision, err := i(ctx, func(extra ...Op) (int64, error) {
		if len(extra) > MaxExtraOps {
			return 0, fmt.Errorf("commit: %d added operations, the limit is %d: %w",
				len(extra), MaxExtraOps, ErrInvalid)
		}
		all := slices.Clip(ops)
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
