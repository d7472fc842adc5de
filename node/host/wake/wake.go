package wake

import (
	"context"
	"time"
)

// Up signals c, which must have capacity 1, unless a signal is already pending. It never blocks.
func Up(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Latest puts v on c, which must have capacity 1, replacing any pending value. It never blocks.
func Latest[T any](c chan T, v T) {
	for {
		select {
		case c <- v:
			return
		case <-c:
		}
	}
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
