package machine

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEvictedProgramIsPinnedWhileMemoryAllows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "program")
	evict := func() { // a new sparse file has no cached pages
		t.Helper()
		_ = os.Remove(path)
		if os.WriteFile(path, nil, 0o600) != nil || os.Truncate(path, 16<<10) != nil {
			t.Fatal("cannot create", path)
		}
	}
	r := resident{paths: []string{path, path + ".missing"}, pins: map[string]pin{}}
	defer r.release()
	check := func(what string, available int64, pins int) {
		t.Helper()
		err := r.check(available)
		if got, _ := isCached(path); err != nil || pins > 0 && !got || len(r.pins) != pins {
			t.Fatalf("%s: %d pins, cached %v, error %v", what, len(r.pins), got, err)
		}
	}
	const little = 200 << 20
	evict()
	check("at startup", little, 0)
	evict()
	check("ample memory", ample, 0)
	evict()
	check("no room", pinReserve, 0)
	check("evicted", little, 1)
	evict()
	check("replaced", little, 1)
	check("less memory", unpinBelow, 1)
	check("too little memory", unpinBelow-1, 0)
	check("not evicted", little, 0)
}
