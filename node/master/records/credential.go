package records

import (
	"context"
	"errors"
	"time"

	"piccolo.io/piccolo/store"
)

// readTimeout is the timeout for the quorum read of a credential.
const readTimeout = 500 * time.Millisecond

// Credential reads a record with a quorum read. Without quorum it falls back to the local copy, so that read access
// keeps working; nothing can be changed in that state.
func Credential[T any](ctx context.Context, c *store.Collection[T], key string) (T, error) {
	quick, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	r, err := c.Get(quick, key)
	if errors.Is(err, store.ErrNoQuorum) {
		r, err = c.GetStale(ctx, key)
	}
	return r.Value, err
}
