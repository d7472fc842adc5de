package anonymous

import (
	"path/filepath"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store/cache"
)

func TestListOutlastsAReset(t *testing.T) {
	dir, _, err := datadir.Take(t.Context(), t.TempDir())
	runtest.OK(t, err)
	defer dir.Close()
	c, err := cache.New(cache.Options{Dir: dir.Join(datadir.CacheDir)})
	runtest.OK(t, err)
	want := runner.Anonymous{{Name: "3f2a", Slot: "shop/db/1", Target: "/data", Written: true}}
	_, err = cache.Save(c, runner.AnonymousEntry, want)
	runtest.OK(t, err)

	for range 2 { // the second reset finds no cache
		runtest.OK(t, KeepList(dir.Path()))
		runtest.OK(t, dir.Clear())
	}
	runtest.OK(t, datadir.Foreign(dir.Path()))
	if got, err := loadList(filepath.Join(dir.Path(), datadir.FormerDir)); !slices.Equal(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}
