package clusters

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestLostChildren(t *testing.T) {
	got := lostChildren([]workload.ChildCluster{{ID: "c-1", Name: "barn", Connected: true}, {ID: "c-2", Name: "farm"}})
	if len(got) != 1 || got[0].Message != "child cluster farm is not connected" {
		t.Errorf("got %+v", got)
	}
}
