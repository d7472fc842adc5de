package volumebackup

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"piccolo.io/piccolo/node/api/op"
)

// TestQueuedBackupIsRepeatable checks that the client may repeat a backup that was still waiting for its turn.
func TestQueuedBackupIsRepeatable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{plain: newLane()}
		term, resign := context.WithCancel(t.Context())
		s.plain.term = term
		s.plain.turn <- struct{}{}
		result := make(chan error)
		go func() { result <- s.run(t.Context(), []task{{}}, true) }()
		synctest.Wait()
		resign()
		if err := <-result; !errors.Is(err, op.ErrInterrupted) {
			t.Errorf("got %v, want ErrInterrupted", err)
		}
	})
}
