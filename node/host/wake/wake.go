package wake

import (
	"context"
	"time"
)

// Up wakes whoever reads the channel, which has one place; a wake-up that is pending
// already covers this one. It never blocks.
func Up(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Sleep returns after d. It is false if ctx has ended before.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
