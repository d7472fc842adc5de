package cache

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/scripts/budget"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// loadAsReleased reads a plan as the releases up to format 2 do. Its revision is 0 if there is none.
func loadAsReleased(dir string) (p plan) {
	for _, name := range []string{"plan", "plan.prev"} {
		data, _ := os.ReadFile(filepath.Join(dir, name))
		head, body, _ := bytes.Cut(data, []byte("\n"))
		if string(head) == fmt.Sprintf("piccolo-cache 1 %x", sha256.Sum256(body)) && json.Unmarshal(body, &p) == nil {
			break
		}
	}
	return p
}

func sized(revision, size int) plan {
	return plan{revision, strings.Repeat(fmt.Sprint(revision%10), size)}
}

func TestSaveStaysWithinWriteBudget(t *testing.T) {
	c := newCache(t)
	save(t, c, sized(1, 1500), true)
	save(t, c, sized(2, 1500), true)
	path := filepath.Join(c.dir, "plan")
	before, syncs, written := must(os.Stat(path)), 0, int64(0)
	c.sync = func(f *os.File) error {
		syncs, written = syncs+1, written+must(f.Stat()).Size()
		return nil
	}
	save(t, c, sized(3, 1700), true)
	if after := must(os.Stat(path)); !os.SameFile(before, after) || before.Size() != after.Size() {
		t.Error("the file was replaced or resized, which commits the file system's journal")
	}
	if syncs > budget.SyncsPerSavedPlan || written > budget.BytesPerSavedPlan {
		t.Errorf("%d syncs and %d bytes", syncs, written)
	}
}

// TestTornSaveLeavesAUsablePlan cuts the power during each write of a save, with every subset of the sectors on disk.
// This release and the older ones must find the plan that the node has applied, or the new one.
func TestTornSaveLeavesAUsablePlan(t *testing.T) {
	const sector = 512
	c, cut := newCache(t), newCache(t)
	save(t, c, sized(1, 3000), true)
	save(t, c, sized(2, 3000), true)
	durable := map[string][]byte{}
	for _, name := range []string{"plan", "plan.prev"} {
		durable[name] = must(os.ReadFile(filepath.Join(c.dir, name)))
	}
	c.sync = func(f *os.File) error {
		writing, data := filepath.Base(f.Name()), must(os.ReadFile(f.Name()))
		for subset := range 1 << (len(data) / sector) {
			for name, old := range durable {
				torn := bytes.Clone(old)
				for i := 0; name == writing && i < len(data)/sector; i++ {
					if subset>>i&1 == 1 {
						copy(torn[i*sector:], data[i*sector:(i+1)*sector])
					}
				}
				path := filepath.Join(cut.dir, name)
				_ = os.Remove(path) // truncating would make ext4 sync the file
				if err := os.WriteFile(path, torn, 0o600); err != nil {
					return err
				}
			}
			got, err := Load[plan](cut, "plan")
			if err != nil || got.Value != sized(2, 3000) && got.Value != sized(3, 2000) || loadAsReleased(cut.dir) != got.Value {
				t.Fatalf("sectors %b of %s: revision %d, %v; an older release finds %d", subset, writing, got.Value.Revision, err, loadAsReleased(cut.dir).Revision)
			}
		}
		durable[writing] = data
		return nil
	}
	save(t, c, sized(3, 2000), true)
	if !bytes.Equal(durable["plan"], must(os.ReadFile(filepath.Join(c.dir, "plan")))) {
		t.Error("the new plan is not durable")
	}
}

// TestSaveKeepsPreviousValueAcrossSizeChanges starts from the files of an older release that was interrupted while
// both names had the same file.
func TestSaveKeepsPreviousValueAcrossSizeChanges(t *testing.T) {
	c := newCache(t)
	path := filepath.Join(c.dir, "plan")
	if err := errors.Join(os.WriteFile(path, encode(must(json.Marshal(sized(1, 10)))), 0o600), os.Link(path, path+prevSuffix)); err != nil {
		t.Fatal(err)
	}
	before := sized(1, 10)
	for i, size := range []int{10, 20, 4000, 4100, 4200, 60000, 61000, 59000, 10, 10, 10} {
		p := sized(i+2, size)
		save(t, c, p, true)
		save(t, c, p, false)
		var prev plan
		if _, err := c.read(path+prevSuffix, &prev); err != nil || prev != before || loadAsReleased(c.dir) != p {
			t.Fatalf("after revision %d: latest %d, previous %d, %v", p.Revision, loadAsReleased(c.dir).Revision, prev.Revision, err)
		}
		before = p
	}
	if size := must(os.Stat(path)).Size(); size != 4<<10 {
		t.Errorf("a small value takes %d bytes", size)
	}
}

func TestFailedOverwriteKeepsTheValue(t *testing.T) {
	c := newCache(t)
	save(t, c, plan{1, "a"}, true)
	save(t, c, plan{2, "b"}, true)
	c.sync = func(f *os.File) error {
		if filepath.Base(f.Name()) == "plan" {
			return unix.EIO
		}
		return nil
	}
	if _, err := Save(c, "plan", plan{3, "c"}); !errors.Is(err, unix.EIO) {
		t.Errorf("Save: %v", err)
	}
	if got, err := Load[plan](c, "plan"); err != nil || got.Value.Revision != 2 || got.Fallback {
		t.Errorf("Load = %+v, %v", got, err)
	}
}
