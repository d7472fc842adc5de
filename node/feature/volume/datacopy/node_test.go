package datacopy

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestCopyExistsOnlyWhileItIsNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := t.TempDir()
		if err := os.Mkdir(filepath.Join(root, "left-by-a-crash"), 0o700); err != nil {
			t.Fatal(err)
		}
		k := newKeeper(root, func(_ context.Context, dir string) error { return os.RemoveAll(dir) })
		go k.run(t.Context(), func(err error) { t.Error(err) })
		wantCopies := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			if got, err := os.ReadDir(root); len(got) != want {
				t.Errorf("%s: got %v (%v), want %d copies", when, got, err, want)
			}
		}
		begin := func(fromMaster string) (id string) {
			var answer bytes.Buffer
			_ = k.serve(t.Context(), []byte(`"db"`), struct {
				io.Reader
				io.Writer
			}{strings.NewReader(fromMaster), &answer})
			var dir string
			if err := json.Unmarshal(answer.Bytes(), &dir); err != nil {
				t.Fatal(err)
			}
			return filepath.Base(dir)
		}
		wantCopies("after a crash", 0)
		begin("")
		wantCopies("after the master has given up", 0)

		unclaimed := begin(`{}`)
		id := begin(`{"data": "0"}`)
		wantCopies("after two offers", 2)
		if _, ok := k.claim(id, "web"); ok {
			t.Error("another container has claimed the copy")
		}
		data, ok := k.claim(id, "db")
		if _, again := k.claim(id, "db"); !ok || again {
			t.Fatalf("the first claim got %t and the second %t, want only the first", ok, again)
		}
		<-time.After(2 * claimTimeout)
		wantCopies("after the timeout", 1)
		if _, ok := k.claim(unclaimed, "db"); ok {
			t.Error("an expired copy was claimed")
		}

		dir := filepath.Join(root, id, "0")
		if err := os.Mkdir(dir, 0o700); err != nil || os.Symlink("/etc", dir+"/link") != nil {
			t.Fatal("cannot create the link:", err)
		}
		if got, err := data.PathOf(workload.Mount{Source: "data", Subpath: "link"}); got != dir+"/etc" {
			t.Errorf("a subpath that is a link leads to %q (%v), want a path in the copy", got, err)
		}
		data.Delete()
		wantCopies("after the command", 0)
	})
}
