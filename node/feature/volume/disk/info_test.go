package disk

import (
	"testing"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestFailureFromBeforeATakeoverDoesNotBlockTheDisk(t *testing.T) {
	var s Service
	c := featuretest.Start(t, func(h *feature.Host) { s.h = h })
	r := Record{Record: state.Record{App: "shop", Version: 1, Epoch: 2, Writer: c.Main.ID}}
	r.Volumes = []Volume{{Name: "db"}}
	for epoch, want := range map[uint64]bool{0: true, 1: false, 2: true} {
		status := state.Status{Epoch: epoch, Failed: true, Problem: "its card is an earlier clone"}
		info := s.describe(r, state.Facts{Nodes: map[string]state.Node{r.Writer: {Status: status}}})
		if blocked := info.State == StateBlocked; blocked != want {
			t.Errorf("failure in epoch %d: blocked = %t (%s), want %t", epoch, blocked, info.Problem, want)
		}
	}
}
