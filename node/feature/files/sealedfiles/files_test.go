package sealedfiles

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"
)

func open(t testing.TB, dir string, key byte) *Store {
	t.Helper()
	v, err := Open(Options{Dir: dir, Key: bytes.Repeat([]byte{key}, KeyBytes), MaxBytes: 1 << 10})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func put(t testing.TB, v *Store, name, content string) bool {
	t.Helper()
	written, err := v.Put(name, []byte(content))
	if err != nil {
		t.Fatal(err)
	}
	return written
}

func TestOpenRejectsInvalidOptions(t *testing.T) {
	t.Parallel()
	for _, o := range []Options{{Dir: "x", Key: make([]byte, KeyBytes), MaxBytes: 1}, {Dir: "/x", MaxBytes: 1}, {Dir: "/x", Key: make([]byte, KeyBytes)}} {
		if _, err := Open(o); err == nil {
			t.Errorf("Open(%+v) succeeded, want an error", o)
		}
	}
}

// Unchanged content must not be written a second time.
func TestFilesAreEncryptedAndSurviveARestart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "sealed")
	v := open(t, dir, 1)
	if _, err := v.Get("secret-db-1"); !errors.Is(err, ErrNotFound) {
		t.Fatal(err)
	}
	if !put(t, v, "secret-db-1", "hunter2") || put(t, v, "secret-db-1", "hunter2") || !put(t, v, "secret-db-1", "hunter3") || !put(t, v, "empty", "") {
		t.Error("written where it was not needed, or not where it was")
	}
	got, err := open(t, dir, 1).Get("secret-db-1")
	if err != nil || string(got) != "hunter3" {
		t.Errorf("Get = %q, %v; want hunter3", got, err)
	}
	if got, err := v.Get("empty"); err != nil || len(got) != 0 {
		t.Errorf("Get of an empty file = %q, %v; want no content and no error", got, err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 2 {
		t.Fatal(entries, err)
	}
	for _, e := range entries {
		info, _ := e.Info()
		b, _ := os.ReadFile(filepath.Join(dir, e.Name()))
		if info.Mode().Perm() != 0o600 || bytes.Contains(b, []byte("hunter")) {
			t.Errorf("%s: mode %o, %q", e.Name(), info.Mode(), b)
		}
	}
	if info, _ := os.Stat(dir); info.Mode().Perm() != 0o700 {
		t.Errorf("directory: %o", info.Mode())
	}
	if _, err := v.Put("large", make([]byte, 1<<10+1)); err == nil {
		t.Error("too large a file is kept")
	}
	for _, name := range []string{"", ".x", "a/b", "../a"} {
		if _, err := v.Put(name, nil); err == nil {
			t.Errorf("name %q is taken", name)
		}
	}
}

func TestDamagedFileIsRefusedUntilPutAgain(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "sealed")
	v := open(t, dir, 1)
	put(t, v, "a", "the content")
	put(t, v, "b", "another one")
	good, err := os.ReadFile(filepath.Join(dir, "a"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "a")
	rapid.Check(t, func(t *rapid.T) {
		bad := bytes.Clone(good)
		if n := rapid.IntRange(0, len(bad)).Draw(t, "length"); n < len(bad) {
			bad = bad[:n]
		} else {
			bad[rapid.IntRange(0, len(bad)-1).Draw(t, "at")] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		}
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := v.Get("a"); !errors.Is(err, ErrDamaged) {
			t.Fatalf("Get of a damaged file = %q, %v; want ErrDamaged", got, err)
		}
	})
	if _, err := open(t, dir, 2).Get("b"); !errors.Is(err, ErrDamaged) {
		t.Errorf("another node reads it: %v, want ErrDamaged", err)
	}
	if err := os.Rename(filepath.Join(dir, "b"), path); err != nil {
		t.Fatal(err)
	}
	if got, err := v.Get("a"); !errors.Is(err, ErrDamaged) {
		t.Errorf("a file in another's place: %q, %v, want ErrDamaged", got, err)
	}
	if !put(t, v, "a", "the content") {
		t.Error("not written again")
	}
	if got, err := v.Get("a"); err != nil || string(got) != "the content" {
		t.Errorf("Get after the repair = %q, %v; want the content", got, err)
	}
}

func TestKeepRemovesAllOtherFiles(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "sealed")
	v := open(t, dir, 1)
	if err := v.Keep(nil); err != nil {
		t.Errorf("nothing is there: %v", err)
	}
	put(t, v, "a", "1")
	put(t, v, "b", "2")
	if err := os.WriteFile(filepath.Join(dir, ".a123"), nil, 0o600); err != nil { // a power cut within Put
		t.Fatal(err)
	}
	if err := v.Keep(map[string]bool{"b": true}); err != nil {
		t.Fatal(err)
	}
	entries, _ := os.ReadDir(dir)
	if len(entries) != 1 || entries[0].Name() != "b" {
		t.Errorf("left: %v", entries)
	}
}
