package disk

import (
	"maps"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestWritersAreSpread(t *testing.T) {
	var disks []Record
	writes := map[string]int{}
	for range 7 {
		order := orderByQuorumRisk(orderByLoad([]string{"master", "a", "b"}, disks),
			func(id string) bool { return id == "master" }, 1)
		disks = append(disks, Record{Record: state.Record{Writer: order[0], Copies: []state.Copy{{Node: order[1]}}}})
		writes[order[0]]++
	}
	if !maps.Equal(writes, map[string]int{"a": 4, "b": 3}) {
		t.Errorf("disks per writer: %v", writes)
	}
}
