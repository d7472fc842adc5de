package disk

import (
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestLeavingVolumeIsDeletedOnlyIfNothingIsLost(t *testing.T) {
	for facts, want := range map[leavingFacts]bool{
		{}:                   true,
		{hasSnapshots: true}: false,
		{hasKeptFiles: true}: false,
		{lastVolume: true}:   false,
	} {
		if got := facts.mayDelete(); got != want {
			t.Errorf("mayDelete with %+v = %t, want %t", facts, got, want)
		}
	}
}

func TestRecordStaysUntilItsNodesHaveDeletedTheDisk(t *testing.T) {
	deleted := Record{Record: state.Record{ID: "d", Former: []string{"a"}}}
	hasDisk := state.Status{ID: "d"}
	for name, c := range map[string]struct {
		record Record
		nodes  map[string]state.Node
		want   bool
	}{
		"a volume remains":     {record: diskOf("data")},
		"a node has it":        {record: deleted, nodes: map[string]state.Node{"a": {Status: hasDisk}}},
		"a lost node has it":   {record: deleted, nodes: map[string]state.Node{"a": {Lost: true, Status: hasDisk}}},
		"its node deleted it":  {record: deleted, nodes: map[string]state.Node{"a": {}}, want: true},
		"its node was removed": {record: deleted, want: true},
	} {
		if got := mayDeleteRecord(c.record, c.nodes); got != c.want {
			t.Errorf("%s: mayDeleteRecord = %t, want %t", name, got, c.want)
		}
	}
}
