package doubling

import (
	"time"

	"github.com/cenkalti/backoff/v7"
)

// New returns delays that double from first up to limit. Zero means no limit.
func New(first, limit time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: first, Multiplier: 2, MaxInterval: limit}
}

// Nth returns the delay of New after n doublings, for callers that store only a count.
func Nth(first, limit time.Duration, n int) time.Duration {
	const enough = 63 // any duration has reached its limit by then
	delays := New(first, limit)
	for range min(n, enough) {
		delays.NextBackOff()
	}
	return delays.NextBackOff()
}
