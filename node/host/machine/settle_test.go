package machine

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
)

func TestSettleIgnoresMissingPaths(t *testing.T) {
	dir := t.TempDir()
	if err := Settle(t.Context(), dir, filepath.Join(dir, "missing")); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Settle(ctx, dir); err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
