package cache

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type plan struct {
	Revision int    `json:"revision"`
	Text     string `json:"text"`
}

func newCache(t testing.TB) *Cache {
	t.Helper()
	c, err := New(Options{Dir: filepath.Join(t.TempDir(), "plan")})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func save(t testing.TB, c *Cache, p plan, want bool) {
	t.Helper()
	if written, err := Save(c, "plan", p); err != nil || written != want {
		t.Fatalf("Save(%v) = %v, %v, want written %v", p, written, err, want)
	}
}

func TestSaveWritesOnlyChangedValues(t *testing.T) {
	c := newCache(t)
	if _, err := Load[plan](c, "plan"); !errors.Is(err, ErrNotFound) {
		t.Fatalf("Load of nothing: %v, want ErrNotFound", err)
	}
	one, two := plan{1, "a"}, plan{2, "b"}
	save(t, c, one, true)
	before, err := os.Stat(filepath.Join(c.dir, "plan"))
	if err != nil {
		t.Fatal(err)
	}
	if mode := before.Mode(); mode != 0o600 {
		t.Errorf("mode %v", mode)
	}
	save(t, c, one, false)
	if after, err := os.Stat(filepath.Join(c.dir, "plan")); err != nil || !os.SameFile(before, after) {
		t.Error("an unchanged value was written")
	}
	save(t, c, two, true)
	got, err := Load[plan](c, "plan")
	if err != nil || got.Value != two || got.Fallback {
		t.Fatalf("Load = %+v, %v", got, err)
	}
	if err := c.Remove("plan"); err != nil {
		t.Fatal(err)
	}
	if _, err := Load[plan](c, "plan"); !errors.Is(err, ErrNotFound) {
		t.Fatalf("Load after Remove: %v, want ErrNotFound", err)
	}
	if err := c.Remove("plan"); err != nil {
		t.Fatalf("Remove again: %v", err)
	}
}

// TestDamageFallsBackToThePreviousVersion spoils the newest file in every way that a card can, and expects
// the one before, with a reason; then the next Save heals it.
func TestDamageFallsBackToThePreviousVersion(t *testing.T) {
	c := newCache(t)
	one, two := plan{1, "first"}, plan{2, "second"}
	save(t, c, one, true)
	save(t, c, two, true)
	path := filepath.Join(c.dir, "plan")
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	check := func(what string, data []byte) {
		t.Helper()
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := Load[plan](c, "plan")
		if err != nil || got.Value != one || !got.Fallback || !strings.Contains(got.Reason, path) {
			t.Fatalf("%s: Load = %+v, %v", what, got, err)
		}
	}
	for n := range good {
		if n > 200 && n < len(good)-1 { // padding
			continue
		}
		check("truncated", good[:n])
		for bit := range 8 {
			bad := bytes.Clone(good)
			bad[n] ^= 1 << bit
			check("flipped", bad)
		}
	}
	check("longer", append(bytes.Clone(good), 0))
	check("zeroes", make([]byte, len(good)))

	save(t, c, plan{3, "third"}, true)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	got, err := Load[plan](c, "plan")
	if err != nil || got.Value != one || !got.Fallback {
		t.Fatalf("a damaged file became the previous one: %+v, %v", got, err)
	}
}

// The version before makes room for a new one, and where even that does
// not help the newest stays.
func TestFullDiskKeepsTheNewestVersion(t *testing.T) {
	dir, full := filepath.Join(t.TempDir(), "plan"), 0
	c, err := New(Options{Dir: dir, Full: func() error {
		if _, err := os.Stat(filepath.Join(dir, "plan.prev")); full > 1 || full == 1 && err == nil {
			return &os.PathError{Op: "write", Path: dir, Err: unix.ENOSPC}
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	save(t, c, plan{1, "a"}, true)
	save(t, c, plan{2, "b"}, true)
	full = 1
	save(t, c, plan{3, "c"}, true)
	save(t, c, plan{4, "d"}, true)
	full = 2
	if _, err := Save(c, "plan", plan{5, "e"}); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	if got, err := Load[plan](c, "plan"); err != nil || got.Value.Revision != 4 || got.Fallback {
		t.Fatalf("Load = %+v, %v; want revision 4 without a fallback", got, err)
	}
}

func TestLoadFailsIfBothVersionsAreDamaged(t *testing.T) {
	c := newCache(t)
	save(t, c, plan{1, "a"}, true)
	save(t, c, plan{2, "b"}, true)
	for _, name := range []string{"plan", "plan.prev"} {
		if err := os.WriteFile(filepath.Join(c.dir, name), []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Load[plan](c, "plan"); !errors.Is(err, ErrDamaged) {
		t.Fatalf("Load: %v, want ErrDamaged", err)
	}
	save(t, c, plan{3, "c"}, true)
	if got, err := Load[plan](c, "plan"); err != nil || got.Fallback || got.Value.Revision != 3 {
		t.Fatalf("Load after healing: %+v, %v", got, err)
	}
}

// The cases are what a power cut between any two steps of Save leaves.
func TestInterruptedSaveLeavesAReadableValue(t *testing.T) {
	c := newCache(t)
	save(t, c, plan{1, "a"}, true)
	save(t, c, plan{2, "b"}, true)
	path := filepath.Join(c.dir, "plan")
	for _, step := range []func() error{
		func() error { return os.WriteFile(filepath.Join(c.dir, ".plan123"), []byte("half"), 0o600) },
		func() error { return os.Remove(path + ".prev") },
		func() error { return os.Link(path, path+".prev") },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
		again, err := New(Options{Dir: c.dir})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Load[plan](again, "plan"); err != nil || got.Fallback || got.Value.Revision != 2 {
			t.Fatalf("Load = %+v, %v", got, err)
		}
	}
	if _, err := os.Stat(filepath.Join(c.dir, ".plan123")); err == nil {
		t.Error("New left an interrupted Save's file behind")
	}
}

func TestInvalidInputIsRefused(t *testing.T) {
	for _, o := range []Options{{}, {Dir: "relative"}} {
		if _, err := New(o); !errors.Is(err, ErrInvalid) {
			t.Errorf("New(%+v): %v, want ErrInvalid", o, err)
		}
	}
	c, err := New(Options{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", "a/b", "..", ".x", "A", "ü", strings.Repeat("a", 65), "plan.prev"} {
		if _, err := Save(c, name, 1); !errors.Is(err, ErrInvalid) {
			t.Errorf("Save(%q): %v, want ErrInvalid", name, err)
		}
		if _, err := Load[int](c, name); !errors.Is(err, ErrInvalid) {
			t.Errorf("Load(%q): %v, want ErrInvalid", name, err)
		}
	}
	if _, err := Save(c, "a", strings.Repeat("x", maxBytes)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Save of too much: %v, want ErrTooLarge", err)
	}
	if _, err := Save(c, "a", func() {}); err == nil {
		t.Error("Save of a function succeeded")
	}
}

// What was there stays, and no temporary file is left.
func TestFailedSaveLeavesTheOldValue(t *testing.T) {
	c := newCache(t)
	save(t, c, plan{1, "a"}, true)
	// A directory in the place of the previous version cannot be removed.
	if err := os.MkdirAll(filepath.Join(c.dir, "plan.prev", "x"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Save(c, "plan", plan{2, "b"}); err == nil {
		t.Fatal("Save succeeded")
	}
	if got, err := Load[plan](c, "plan"); err != nil || got.Value.Revision != 1 {
		t.Fatalf("Load = %+v, %v", got, err)
	}
	if left, _ := filepath.Glob(filepath.Join(c.dir, ".*")); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
}

// Whatever is saved and spoiled, Load gives the newest intact value.
func TestLoadReturnsTheNewestIntactValue(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		c := newCache(t)
		var newest, prev *plan
		n := 0
		rt.Repeat(map[string]func(*rapid.T){
			"save": func(rt *rapid.T) {
				n++
				p := plan{n, rapid.StringN(0, 20, 100).Draw(rt, "text")}
				save(t, c, p, true)
				if newest != nil {
					prev = newest
				}
				newest = &p
			},
			"spoil": func(rt *rapid.T) {
				if newest == nil {
					return
				}
				path := filepath.Join(c.dir, "plan")
				data, err := os.ReadFile(path)
				if err != nil {
					rt.Fatal(err)
				}
				if err := os.WriteFile(path, data[:rapid.IntRange(0, len(data)-1).Draw(rt, "cut")], 0o600); err != nil {
					rt.Fatal(err)
				}
				newest = nil
			},
			"": func(rt *rapid.T) {
				got, err := Load[plan](c, "plan")
				switch {
				case newest != nil:
					if err != nil || got.Fallback || got.Value != *newest {
						rt.Fatalf("%+v, %v, want %v", got, err, newest)
					}
				case prev != nil:
					if err != nil || !got.Fallback || got.Value != *prev {
						rt.Fatalf("%+v, %v, want fallback %v", got, err, prev)
					}
				case n == 0 && !errors.Is(err, ErrNotFound), n > 0 && !errors.Is(err, ErrDamaged):
					rt.Fatalf("Load = %+v, %v; want ErrNotFound if nothing was saved, otherwise ErrDamaged", got, err)
				}
			},
		})
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(encode(nil))
	f.Add(encode([]byte(`{"revision":1}`)))
	f.Add([]byte(magic))
	f.Fuzz(func(t *testing.T, data []byte) {
		if body, err := decode(data); err == nil && !bytes.Equal(encode(body), data) {
			t.Fatalf("decode accepted what encode does not write: %q", data)
		}
	})
}

// Load reports the number of a newer version and returns the previous value.
func TestNewerVersionFallsBackToThePrevious(t *testing.T) {
	c := newCache(t)
	save(t, c, plan{1, "a"}, true)
	save(t, c, plan{2, "b"}, true)
	path := filepath.Join(c.dir, "plan")
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, bytes.Replace(data, []byte(magic), []byte("piccolo-cache 12 "), 1), 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := Load[plan](c, "plan")
	if err != nil || got.Value != (plan{1, "a"}) || !strings.HasSuffix(got.Reason, ": written by a newer piccolo: install that release") {
		t.Errorf("Load = %+v, %v", got, err)
	}
	if err := os.Remove(path + prevSuffix); err != nil {
		t.Fatal(err)
	}
	if _, err := Load[plan](c, "plan"); !errors.Is(err, errNewer) || errors.Is(err, ErrDamaged) {
		t.Errorf("without the one before: %v", err)
	}
}
