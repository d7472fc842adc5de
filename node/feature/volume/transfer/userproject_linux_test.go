package transfer

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestDirectoryInAUsersProjectIsNotRenamed(t *testing.T) {
	project := t.TempDir()
	data := filepath.Join(project, "data")
	must(t, os.MkdirAll(filepath.Join(data, "sub"), 0o755))
	must(t, os.WriteFile(filepath.Join(data, "sub/a"), []byte("1"), 0o644))
	node := Node{func(ctx context.Context, j job, in io.Reader, out io.Writer) (result, error) {
		j.OnHostPath = true
		return inProcess().run(ctx, j, in, out)
	}}
	ctx := t.Context()
	archive := packed(t, "a=2")
	staged, err := node.Stage(ctx, Place{Path: data}, bytes.NewReader(archive), Options{})
	must(t, err)
	must(t, os.WriteFile(filepath.Join(project, "compose.yaml"), nil, 0o644))

	refusals := map[string]error{}
	_, refusals["a commit"] = staged.Commit(ctx)
	staged.Discard(ctx)
	_, refusals["an import"] = node.Stage(ctx, Place{Path: data}, bytes.NewReader(archive), Options{})
	_, refusals["an import of the whole project"] = node.Stage(ctx, Place{Path: project}, bytes.NewReader(archive), Options{})
	_, refusals["setting it aside"] = node.SetAside(ctx, Place{Path: data})
	patch := job{Do: doStagePatch, Place: Place{Path: data}, ID: "id", Patch: Patch{Path: "sub"}}
	_, refusals["a restore of a subdirectory"] = node.run(ctx, patch, bytes.NewReader(archive), new(bytes.Buffer))
	for name, err := range refusals {
		if err == nil || !strings.Contains(err.Error(), "belongs to the project in "+project) {
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	if got, want := shown(t, project), "compose.yaml= data/ data/sub/ data/sub/a=1"; got != want {
		t.Errorf("the project has %q, want %q", got, want)
	}

	// The user follows the hint, and moves the directory away.
	must(t, os.Rename(data, data+".mine"))
	_, err = node.Import(ctx, Place{Path: data}, bytes.NewReader(archive), Options{})
	must(t, err)
	if got, want := shown(t, data), "a=2"; got != want {
		t.Errorf("the path has %q, want %q", got, want)
	}
}

func TestOnlyAPathThatTheUserHasChosenIsAHostPath(t *testing.T) {
	own := workload.OwnPath("shop", "data")
	for _, c := range []struct {
		place Place
		want  bool
	}{
		{Place{Path: "/home/pi/shop/data", Binds: []string{own, "/home/pi/shop/data"}}, true},
		{Place{Path: own, Binds: []string{own, "/home/pi/shop/data"}}, false},
		{Place{Path: "/run/disk/data/sub", Binds: []string{"/run/disk/data"}}, false},
		{Place{Volume: "piccolo-shop-data"}, false},
	} {
		if got := c.place.isHostPath(); got != c.want {
			t.Errorf("%+v: got %t, want %t", c.place, got, c.want)
		}
	}
}
