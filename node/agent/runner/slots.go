package runner

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

// slotTime is the longest that an operation occupies a slot. Slots limit the load on the board. An operation that takes
// longer is most likely waiting, for example for a hung share, and must not hold up those of other instances.
const slotTime = 10 * time.Second

// acquireSlot waits for one of slots, which may be nil. The slot is free again after release is called, or after slotTime.
func acquireSlot(ctx context.Context, slots *semaphore.Weighted) (release func(), err error) {
	if slots == nil {
		return func() {}, nil
	}
	if err := slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	free := sync.OnceFunc(func() { slots.Release(1) })
	overdue := time.AfterFunc(slotTime, free)
	return func() {
		overdue.Stop()
		free()
	}, nil
}
