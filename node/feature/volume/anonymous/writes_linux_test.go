package anonymous

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// bench is a node that has real directories as volumes.
type bench struct {
	*featuretest.Cluster
	t       *testing.T
	fake    *podmantest.Fake
	engine  *podman.Engine
	root    string
	records *runner.Runner
}

func newBench(t *testing.T) *bench {
	b := &bench{Cluster: featuretest.Start(t), t: t, root: t.TempDir(), fake: podmantest.NewFake(t, "")}
	b.fake.KeepVolumesIn(b.root)
	// Only an intercepted fake deletes volumes.
	b.fake.Intercept(func(_ string, _ http.ResponseWriter, _ *http.Request, serve func()) { serve() })
	var err error
	b.engine, err = podman.New(podman.Options{Socket: b.fake.Socket(), Root: b.fake.Root()})
	b.Must(err)
	return b
}

// create creates a volume with the image's one file, and returns its record and its directory.
func (b *bench) create(name string) (runner.AnonymousVolume, string) {
	v, err := b.engine.EnsureVolume(b.t.Context(), podman.Volume{Name: name})
	b.Must(err)
	b.Must(os.MkdirAll(filepath.Join(v.Mountpoint, "conf"), 0o755))
	b.Must(os.WriteFile(filepath.Join(v.Mountpoint, "conf", "default"), []byte("from the image"), 0o644))
	seed, err := digest(v.Mountpoint, withoutWatching)
	b.Must(err)
	return runner.AnonymousVolume{Name: name, Slot: "shop/db/1", Target: "/" + name, Seed: seed}, v.Mountpoint
}

func (b *bench) boot(saved runner.Anonymous) {
	var err error
	b.records, err = runner.New(runner.Options{Cluster: "c", Anonymous: saved})
	b.Must(err)
	b.Join("attic").Run(func(n *feature.Node) { n.Podman, n.PodmanRoot, n.Runner = b.engine, b.root, b.records }, ServeNode)
}

func (b *bench) record(name string) runner.AnonymousVolume {
	list := b.records.Anonymous()
	return list[list.Index(name)]
}

func TestNodeNoticesTheFirstWrite(t *testing.T) {
	b := newBench(t)
	writes := map[string]func(dir string) error{
		"new":     func(dir string) error { return os.WriteFile(dir+"/conf/row", nil, 0o644) },
		"deleted": func(dir string) error { return os.Remove(dir + "/conf/default") },
		"deep": func(dir string) error {
			b.Must(os.MkdirAll(dir+"/a/b", 0o755))
			return os.WriteFile(dir+"/a/b/row", nil, 0o644)
		},
		"still-open": func(dir string) error {
			f, err := os.OpenFile(dir+"/conf/default", os.O_WRONLY|os.O_APPEND, 0)
			b.Must(err)
			t.Cleanup(func() { f.Close() })
			_, err = f.WriteString("row")
			return err
		},
	}
	untouched, untouchedDir := b.create("untouched")
	unknown, _ := b.create("of-an-earlier-release")
	unknown.Seed = ""
	saved := runner.Anonymous{untouched, unknown}
	dirs := map[string]string{}
	for name := range writes {
		v, dir := b.create(name)
		dirs[name] = dir
		saved = append(saved, v)
	}
	b.boot(saved)
	runtest.Until(t, "files of an unknown origin count as written", func() bool { return b.record(unknown.Name).Written })

	b.Must(os.Chmod(untouchedDir+"/conf/default", 0o600))
	b.Must(os.Mkdir(untouchedDir+"/empty", 0o755))
	for name, write := range writes {
		if !b.record(name).Unwritten {
			t.Fatalf("before the write: got %+v, want it unwritten", b.record(name))
		}
		b.Must(write(dirs[name]))
		runtest.Until(t, name+" is written", func() bool { return b.record(name).Written && !b.record(name).Unwritten })
	}
	if got := b.record(untouched.Name); !got.Unwritten {
		t.Errorf("got %+v, want it unwritten", got)
	}
}

func TestNodeDeletesNoOldCopyWithWrittenFiles(t *testing.T) {
	b := newBench(t)
	var saved runner.Anonymous
	var want []string
	for n := range 10 {
		v, dir := b.create(fmt.Sprint("copy", n))
		v.Target = "/data"
		v.Left = time.Unix(int64(n+1), 0)
		saved = append(saved, v)
		if n < 9 { // the last one has only the image's file
			b.Must(os.WriteFile(dir+"/row", nil, 0o644))
			want = append(want, v.Name)
		}
	}
	b.boot(saved)
	extra, _ := b.create("current")
	b.Must(b.records.ChangeAnonymous(func(list runner.Anonymous) runner.Anonymous { return append(list, extra) }))
	want = append(want, extra.Name)
	runtest.Until(t, "the unwritten copy is deleted", func() bool { return b.records.Anonymous().Index("copy9") < 0 })
	if got := slices.Sorted(slices.Values(b.fake.VolumeNames())); !slices.Equal(got, want) {
		t.Errorf("the node has the volumes %v, want %v", got, want)
	}
}
