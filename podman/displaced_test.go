package podman_test

import (
	"testing"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// TestDisplacedAsksOnce: Podman's networks are not listed again while the machine's addresses stay the same.
func TestDisplacedAsksOnce(t *testing.T) {
	f := podmantest.NewFake(t, "")
	e := fakeEngine(t, f, podman.Timeouts{})
	for range 3 {
		if _, err := e.Displaced(t.Context(), nil, false); err != nil {
			t.Fatal(err)
		}
	}
	if n := f.Calls(podmantest.OpNetworks); n != 1 {
		t.Errorf("Podman was asked for its networks %d times", n)
	}
}
