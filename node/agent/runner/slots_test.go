package runner

import (
	"testing"
	"testing/synctest"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestHungOperationGivesUpItsSlotOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := semaphore.NewWeighted(1)
		releaseHung, err := acquireSlot(t.Context(), slots)
		runtest.OK(t, err)
		release, err := acquireSlot(t.Context(), slots)
		runtest.OK(t, err)
		defer release()

		releaseHung()
		if slots.TryAcquire(1) {
			t.Error("the slot is free after the hung operation has ended, want it held by the second one")
		}
	})
}
