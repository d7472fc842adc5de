package disk

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestSnapshotIsSavedOnceAllItsVolumesAreExported(t *testing.T) {
	data, uploads := Volume{Name: "data", Dir: "1"}, Volume{Name: "uploads", Dir: "2"}
	r := Record{Contents: Contents{
		Volumes: []Volume{data, uploads}, Deposed: []string{"a", "b"}, Exported: []string{"stale-deleted/1"},
	}}
	unsaved := []Unsaved{{"stale-a", topology.Node{ID: "a"}}, {"stale-b", topology.Node{ID: "b"}}}

	r = r.withSaved(unsaved, "stale-a", []Volume{data})
	r = r.withSaved(unsaved, "stale-b", []Volume{uploads})
	if left := r.Unexported("stale-a"); len(left) != 1 || left[0].Name != "uploads" || len(r.Deposed) != 2 {
		t.Errorf("after one export of each: %v remain, and %v are deposed; want uploads, and both", left, r.Deposed)
	}

	r = r.withSaved(unsaved, "stale-a", []Volume{uploads})
	if !slices.Equal(r.Deposed, []string{"b"}) || !slices.Equal(r.Exported, []string{"stale-b/2"}) {
		t.Errorf("after all of stale-a: got %v and %v, want only what concerns b", r.Deposed, r.Exported)
	}
}
