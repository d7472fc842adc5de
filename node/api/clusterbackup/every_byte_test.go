//go:build !race

// These tests read a backup thousands of times in one goroutine: the race detector would only make them slow.

package clusterbackup_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api/clusterbackup"
)

// TestEveryTruncation and TestEveryFlip: whatever is missing or changed is
// noticed, with the key and without it.
func TestEveryTruncation(t *testing.T) {
	k := newKey(t)
	b := bundle(t, k, []byte("snapshot"))
	for n := range b {
		_, err := clusterbackup.Check(bytes.NewReader(b[:n]))
		if !errors.Is(err, clusterbackup.ErrDamaged) && !errors.Is(err, clusterbackup.ErrNotBundle) {
			t.Fatalf("%d of %d bytes without the key: %v", n, len(b), err)
		}
		if _, _, err := parts(bytes.NewReader(b[:n]), k); !errors.Is(err, clusterbackup.ErrDamaged) && !errors.Is(err, clusterbackup.ErrNotBundle) {
			t.Fatalf("%d of %d bytes with the key: %v", n, len(b), err)
		}
	}
	for _, more := range []string{"x", strings.Repeat("y", 100)} {
		if _, _, err := parts(strings.NewReader(string(b)+more), k); !errors.Is(err, clusterbackup.ErrDamaged) {
			t.Errorf("with %d bytes more: %v", len(more), err)
		}
	}
}

func TestEveryFlip(t *testing.T) {
	k := newKey(t)
	b := bundle(t, k, []byte("snapshot"))
	for i := range b {
		changed := bytes.Clone(b)
		changed[i] ^= 1 << (i % 8)
		if _, err := clusterbackup.Check(bytes.NewReader(changed)); err == nil {
			t.Fatalf("byte %d without the key is not noticed", i)
		}
		if _, _, err := parts(bytes.NewReader(changed), k); err == nil {
			t.Fatalf("byte %d with the key is not noticed", i)
		}
	}
}
