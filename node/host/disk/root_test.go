package disk

import (
	"os"
	"testing"
)

// TestOffsetsBeyond4GiBWork matters on 32 bits: see `make test-32bit`. The file is sparse.
func TestOffsetsBeyond4GiBWork(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const offset = 5 << 30
	root, err := os.OpenRoot(t.TempDir())
	must(root, err)
	defer root.Close()
	w, err := OpenIn(root, "db", os.O_WRONLY|os.O_CREATE, 0o600)
	must(w, err)
	defer w.Close()
	must(w.WriteAt([]byte("end"), offset))
	r, err := OpenIn(root, "db", os.O_RDONLY, 0)
	must(r, err)
	defer r.Close()
	got := make([]byte, 3)
	if must(r.ReadAt(got, offset)); string(got) != "end" {
		t.Errorf("ReadAt = %q, want %q", got, "end")
	}
}
