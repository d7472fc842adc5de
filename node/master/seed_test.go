package master

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"piccolo.io/piccolo/store"
)

// TestSeedSurvivesSlowWrites: a write that timed out is repeated; any other answer is final.
func TestSeedSurvivesSlowWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Master{opts: Options{Logger: slog.New(slog.DiscardHandler)}}
		for _, final := range []error{nil, store.ErrExists, store.ErrDiskFull} {
			tries := 0
			err := m.untilAnswered(t.Context(), func() error {
				if tries++; tries < 3 {
					return fmt.Errorf("create user: %w", store.ErrNoQuorum)
				}
				return final
			})
			if !errors.Is(err, final) || tries != 3 {
				t.Errorf("%v after %d tries, want %v", err, tries, final)
			}
		}
	})
}
