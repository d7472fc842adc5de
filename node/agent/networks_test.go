package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// TestNetworkMadeByHand: a network that the user creates is reported to the masters, and only then are Podman's
// networks listed.
func TestNetworkMadeByHand(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "networks")
	b := newBoard(t, func(opts *Options) { opts.NetworkDirs = []string{dir} })
	engine, err := podman.New(podman.Options{Socket: b.podman.Socket()})
	runtest.OK(t, err)
	stop := b.online()
	defer stop()
	for _, name := range []string{"edge", "lan"} { // the directory comes with the first
		if _, err := engine.EnsureNetwork(t.Context(), podman.Network{Name: name}); err != nil {
			t.Fatal(err)
		}
		runtest.OK(t, os.MkdirAll(dir, 0o755))
		runtest.OK(t, os.WriteFile(filepath.Join(dir, name+".json"), nil, 0o600))
		b.waitReport(name, func(r workload.Report) string {
			if !slices.Contains(r.Networks, name) {
				return fmt.Sprint(r.Networks)
			}
			return ""
		})
	}
	const ownLists = 2 // by the calls of EnsureNetwork above
	if n := b.podman.Calls(podmantest.OpNetworks) - ownLists; n > 5 {
		t.Errorf("Podman was asked %d times for its networks", n)
	}
}
