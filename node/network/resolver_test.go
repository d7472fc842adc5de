package network

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestExitedResolverIsRestarted: it exits because the node's address is missing, and the next check of the network
// restarts it.
func TestExitedResolverIsRestarted(t *testing.T) {
	dir := t.TempDir()
	starts := filepath.Join(dir, "starts")
	if err := os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\necho >>"+starts+"\nexec cat\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	r := newResolver(slog.New(slog.DiscardHandler))
	defer r.close()
	r.loaded = func(string) (bool, error) { return true, nil }
	s := rules.State{Network: workload.ClusterNetwork{Range: topology.NetworkRanges()[0], Slot: 1}}
	runtest.Eventually(t, "it is started again", func() string {
		_ = r.set(t.Context(), s) // the program may have ended before it is spoken to
		if text, _ := os.ReadFile(starts); strings.Count(string(text), "\n") < 2 {
			return "it was started once"
		}
		return ""
	})
}

// `nft -i` keeps running after a line that it rejects.
func TestRejectedDiversionReturnsNftError(t *testing.T) {
	r := newResolver(slog.New(slog.DiscardHandler))
	for _, loaded := range []bool{false, true} {
		r.loaded = func(string) (bool, error) { return loaded, nil }
		stderr := make(firstWrite, 1)
		_, _ = stderr.Write([]byte("Error: Operation not supported\n"))
		_, _ = stderr.Write([]byte("table inet\n"))
		err := r.awaitTable(t.Context(), stderr)
		if loaded != (err == nil) || err != nil && !strings.HasSuffix(err.Error(), "Operation not supported") {
			t.Errorf("table loaded: %t, error: %v", loaded, err)
		}
	}
}
