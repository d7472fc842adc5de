package daemon

import (
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

// A master whose disk is full is NotReady since that, and not since it became Ready.
func TestMasterIsNotReadySinceItsDiskFilled(t *testing.T) {
	t.Parallel()
	ready := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	full := ready.Add(time.Hour)
	n := withDiskPressure(topology.Node{Status: topology.StatusReady, StatusSince: ready}, full)
	if n.Status != topology.StatusNotReady || n.Reasons.String() != string(topology.ReasonDiskPressure) || !n.StatusSince.Equal(full) {
		t.Errorf("it is %s (%s) since %s", n.Status, n.Reasons, n.StatusSince)
	}
	if n = withDiskPressure(topology.Node{Status: topology.StatusNotReady, StatusSince: ready}, full); !n.StatusSince.Equal(ready) {
		t.Errorf("it was NotReady before, and is since %s", n.StatusSince)
	}
}
