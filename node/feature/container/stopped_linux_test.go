package container

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestCopyWithAStoppedContainer(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"home/a", "single", "ro/a", "source"} {
		runtest.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		runtest.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o644))
	}
	i := workload.Instance{ID: "web", Homes: map[string]workload.MountHome{"/moved": {Dir: dir + "/home"}}}
	i.Spec.Mounts = []workload.Mount{
		{Type: workload.MountBind, Source: "/moved", Target: "/data"},
		{Type: workload.MountBind, Source: dir + "/single", Target: "/data/app.conf"},
		{Type: workload.MountBind, Source: dir + "/ro", Target: "/ro", ReadOnly: true},
	}
	c := podman.Container{Labels: map[string]string{workload.LabelInstance: i.ID}}
	for path, want := range map[string]string{
		"/data/": "home/source", "/ro/../data/a": "home/a", "/data/app.conf": "single",
		"/ro/a": "is mounted read-only", "/data/../source": "is not in one of its volumes", "/database": "is not in one of its volumes",
	} {
		j := job{Write: path}
		if err := j.findMount(t.Context(), nil, []workload.Instance{i}, c); err != nil {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %s", path, err, want)
			}
			continue
		}
		files, err := mounted(j.Source, j.Target)
		runtest.OK(t, err)
		var archive bytes.Buffer
		runtest.OK(t, cmp.Or(tree{top: "/", open: os.OpenRoot}.pack(&archive, dir+"/source"), files.unpack(&archive, j.Write, "")))
		if got, err := os.ReadFile(filepath.Join(dir, want)); string(got) != "source" {
			t.Errorf("%s: %s has %q, %v", path, want, got, err)
		}
	}
}
