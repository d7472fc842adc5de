//go:build !race

// These tests read a backup thousands of times in one goroutine: the race detector would only make them slow.

package clusterbackup_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/host/runtest"
)

// Missing or extra bytes are detected with and without the key.
func TestEveryTruncationIsDetected(t *testing.T) {
	runtest.Slow(t)
	k := newKey(t)
	b := bundle(t, k, []byte("snapshot"))
	for n := range b {
		_, err := clusterbackup.Check(bytes.NewReader(b[:n]))
		if !errors.Is(err, clusterbackup.ErrDamaged) && !errors.Is(err, clusterbackup.ErrNotBundle) {
			t.Fatalf("%d of %d bytes: Check = %v, want the truncation detected", n, len(b), err)
		}
		if _, _, err := parts(bytes.NewReader(b[:n]), k); !errors.Is(err, clusterbackup.ErrDamaged) && !errors.Is(err, clusterbackup.ErrNotBundle) {
			t.Fatalf("%d of %d bytes: Open = %v, want the truncation detected", n, len(b), err)
		}
	}
	for _, more := range []string{"x", strings.Repeat("y", 100)} {
		if _, _, err := parts(strings.NewReader(string(b)+more), k); !errors.Is(err, clusterbackup.ErrDamaged) {
			t.Errorf("%d extra bytes: got %v, want them detected", len(more), err)
		}
	}
}

func TestEveryChangedByteIsDetected(t *testing.T) {
	runtest.Slow(t)
	k := newKey(t)
	b := bundle(t, k, []byte("snapshot"))
	for i := range b {
		changed := bytes.Clone(b)
		changed[i] ^= 1 << (i % 8)
		if _, err := clusterbackup.Check(bytes.NewReader(changed)); err == nil {
			t.Fatalf("Check accepted a change of byte %d", i)
		}
		if _, _, err := parts(bytes.NewReader(changed), k); err == nil {
			t.Fatalf("Open accepted a change of byte %d", i)
		}
	}
}
