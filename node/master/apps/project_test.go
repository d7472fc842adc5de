package apps

import (
	"strconv"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
)

func TestProjectsLastAsLongAsTheirRevisions(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	deploy := func(version int, text string) {
		t.Helper()
		c.mustPutApp(workload.App{
			Name:    "shop",
			Volumes: map[string]workload.Volume{"v" + strconv.Itoa(version): {}},
			Project: &keptproject.Project{Files: []keptproject.ProjectFile{{Path: "compose.yaml", Text: text}}},
		})
	}
	wantStored := func(when string, want int) {
		t.Helper()
		if got, _, err := c.projects.List(t.Context()); len(got) != want || err != nil {
			t.Errorf("%s: got %d projects (%v), want %d", when, len(got), err, want)
		}
	}
	deploy(0, "# a")
	deploy(0, "# b")
	wantStored("after a new comment", 1)
	before, _ := c.apps.Get("shop")
	deploy(0, "# b")
	if after, _ := c.apps.Get("shop"); after.Revision != before.Revision || after.Value.Revision != 1 {
		t.Errorf("after an unchanged deploy: got %+v, want %+v at revision 1", after, before)
	}
	for version := 1; version < 2*workload.RevisionsKept; version++ {
		deploy(version, strconv.Itoa(version/2))
	}
	used := map[string]bool{}
	for _, revision := range c.Revisions("shop") {
		used[revision.ProjectID] = true
		if got, err := c.Project(t.Context(), revision); got == nil {
			t.Errorf("revision %d: got no project (%v), want one", revision.Revision, err)
		}
	}
	wantStored("after many revisions", len(used))
	runtest.OK(t, c.RemoveApp(t.Context(), "shop", Change{}))
	wantStored("after the removal", 0)
}
