package compose_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

const ownSpace = workload.AppsDir + "/my-shop/"

func mounting(t *testing.T, volumes string, past compose.Past) compose.Options {
	large := make([]byte, workload.MaxFileBytes+1)
	rand.Read(large)
	dir := project(t, "compose.yaml", "services: {web: {image: web, volumes: ["+volumes+"]}}", "conf/a", "1", "conf/sub/b", "2", "large/x", string(large))
	return compose.Options{Dir: dir, Past: func(string) compose.Past { return past }}
}

func TestProjectMountsBecomeUploadsOrOwnPaths(t *testing.T) {
	earlier := func(source string, readOnly bool) compose.Past {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: source, Target: "/c", ReadOnly: readOnly}}
		return compose.Past{Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Mounts: mounts}}}}
	}
	converting := func(past compose.Past) compose.Past {
		past.Convert = true
		return past
	}
	for name, c := range map[string]struct {
		volumes, want string
		past          compose.Past
	}{
		"read-only":             {volumes: "./conf:/c:ro", want: "archive:/c upload"},
		"writable":              {volumes: "./conf/sub:/c", want: "own/conf+sub:/c archive:conf+sub upload"},
		"file":                  {volumes: "./conf/a:/c", want: "own/conf+a:/c archive:conf+a upload"},
		"missing":               {volumes: "./data:/c", want: "own/data:/c"},
		"large":                 {volumes: "./large:/c", want: "own/large:/c import:./large"},
		"read and written":      {volumes: "./conf:/c:ro, ./conf:/d", want: "own/conf:/c own/conf:/d archive:conf upload"},
		"inside a writable one": {volumes: "./data/a:/c, ./data:/d", want: "own/data/a:/c own/data:/d"},
		"around a writable one": {volumes: "./:/c:ro, ./large:/d", want: "own/large:/c/large own/large:/d archive:/c upload import:./large"},
		"filled":                {"./conf:/c", "own/conf:/c archive:conf", compose.Past{Current: map[string]string{ownSpace + "conf": "first"}}},
		"imported":              {"./large:/c", "own/large:/c", compose.Past{Paths: []string{ownSpace + "large"}}},
		"widened":               {"./data:/c", "own/data:/c own/data+db:/c/db", compose.Past{Paths: []string{ownSpace + "data+db"}}},
		"narrowed":              {"./data/db:/c", "own/data/db:/c", compose.Past{Paths: []string{ownSpace + "data"}}},
		"converted":             {"./conf:/c", "own/conf:/c convert:/srv/shop/conf", converting(earlier("/srv/shop/conf", false))},
		"converted read-only":   {"./conf:/c:ro", "archive:/c upload", converting(earlier("/srv/shop/conf", true))},
		"converted and removed": {"./data:/c", "own/data:/c convert:/srv/shop/data", converting(compose.Past{Paths: []string{"/srv/shop/data"}})},
		"conversion interrupted": {"./conf:/c", "host/conf:/c", compose.Past{
			Services: earlier("/srv/shop/conf", false).Services,
			Current:  map[string]string{"/srv/shop/conf": ""},
			Paths:    []string{"/srv/shop/conf", ownSpace + "conf"},
		}},
		"interrupted, with another target": {"./conf:/d", "host/conf:/d", compose.Past{
			Services: earlier("/srv/shop/conf", false).Services,
			Current:  map[string]string{"/srv/shop/conf": ""},
			Paths:    []string{"/srv/shop/conf", ownSpace + "conf"},
		}},
		"interrupted, with another service": {"./conf:/c", "host/conf:/c", compose.Past{
			Services: []workload.Service{{Name: "old", Spec: earlier("/srv/shop/conf", false).Services[0].Spec}},
			Paths:    []string{"/srv/shop/conf", ownSpace + "conf"},
		}},
		"completed, with another target": {"./data:/d", "own/data:/d", compose.Past{
			Services: append(earlier(ownSpace+"data", false).Services,
				workload.Service{Name: "old", Spec: earlier("/srv/shop/data", false).Services[0].Spec}),
			Paths: []string{"/srv/shop/data", ownSpace + "data"},
		}},
		"large read-only file": {"./large/x:/c:ro", "archive:/c upload", compose.Past{Layers: true}},
		"existing":             {"./conf:/c, ./data:/d", "host/conf:/c own/data:/d", earlier("/srv/shop/conf", false)},
		"existing read-only":   {"./conf:/c:ro", "host/conf:/c", earlier("/srv/shop/conf", true)},
		"existing but removed": {"./data:/c", "host/data:/c", compose.Past{Paths: []string{"/srv/shop/data"}}},
	} {
		t.Run(name, func(t *testing.T) {
			o := mounting(t, c.volumes, c.past)
			r := load(t, o)
			var got []string
			for _, m := range r.App.Services[0].Spec.Mounts {
				got = append(got, strings.NewReplacer(ownSpace, "own/", o.Dir, "host").Replace(m.Source)+":"+m.Target)
			}
			for _, u := range r.App.Services[0].Spec.Secrets {
				got = append(got, "archive:"+u.Target+u.Fills)
			}
			for range r.Files {
				got = append(got, "upload")
			}
			for _, i := range r.Imports {
				got = append(got, "import:"+i.Source)
			}
			for _, c := range r.Conversions {
				got = append(got, "convert:"+c.From)
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			roundTrip(t, r.App)
		})
	}
}

// deployed returns the past of a deploy, in which the cluster has given each file its own name.
func deployed(r compose.Result) compose.Past {
	for _, f := range r.Files {
		r.App = r.App.Renamed(f.Kind, f.Name, f.Name+"-version")
	}
	return compose.Past{Services: r.App.Services}
}

func TestAnotherCheckoutChangesNothing(t *testing.T) {
	past := deployed(load(t, mounting(t, "./conf:/c:ro", compose.Past{})))
	o := mounting(t, "./conf:/c:ro", past)
	runtest.OK(t, os.Chtimes(o.Dir+"/conf/a", time.Unix(1, 0), time.Unix(1, 0)))
	runtest.OK(t, os.Chmod(o.Dir+"/conf/a", 0o664))
	r := load(t, o)
	if diff := cmp.Diff(past.Services, r.App.Clone().Services); diff != "" || len(r.Files) > 0 {
		t.Errorf("%d files: %s", len(r.Files), diff)
	}
	runtest.OK(t, os.Chmod(o.Dir+"/conf/a", 0o600))
	if uses := load(t, o).App.Services[0].Spec.Secrets; !uses[0].Private() {
		t.Errorf("with a private file: got %+v", uses)
	}
}

func TestUploadOfAnEarlierReleaseStaysUntilItChanges(t *testing.T) {
	const name = "my-shop_conf-0c326c"
	var archive bytes.Buffer
	// An earlier Go release compressed the same files to other bytes.
	compressed, err := gzip.NewWriterLevel(&archive, gzip.NoCompression)
	runtest.OK(t, err)
	w := tar.NewWriter(compressed)
	for _, e := range [][2]string{{"."}, {"a", "1"}, {"sub"}, {"sub/b", "2"}} {
		h := &tar.Header{Typeflag: tar.TypeReg, Name: e[0], Mode: 0o644, Size: int64(len(e[1]))}
		if e[1] == "" {
			h.Typeflag, h.Mode = tar.TypeDir, 0o755
		}
		runtest.OK(t, w.WriteHeader(h))
		_, _ = w.Write([]byte(e[1]))
	}
	runtest.OK(t, errors.Join(w.Close(), compressed.Close()))
	use := workload.SecretUse{Name: name + "-version", Target: "/c", Directory: true}
	past := compose.Past{
		Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Secrets: []workload.SecretUse{use}}}},
		Stored: func(secret string, content []byte) string {
			stored := workload.File{App: "my-shop", Of: name, Content: archive.Bytes()}
			if secret == name && stored.HasContent(content) {
				return use.Name
			}
			return ""
		},
	}
	for change, edit := range map[string]func(file string) error{
		"":        func(file string) error { return os.Chmod(file, 0o644) },
		"content": func(file string) error { return os.WriteFile(file, []byte("2"), 0o644) },
		"mode":    func(file string) error { return os.Chmod(file, 0o600) },
	} {
		o := mounting(t, "./conf:/c:ro", past)
		for file, mode := range map[string]os.FileMode{"": 0o755, "a": 0o644, "sub": 0o755, "sub/b": 0o644} {
			runtest.OK(t, os.Chmod(o.Dir+"/conf/"+file, mode))
		}
		runtest.OK(t, edit(o.Dir+"/conf/a"))
		if got := load(t, o).App.Services[0].Spec.Secrets[0]; (got == use) != (change == "") {
			t.Errorf("change %q: got %+v", change, got)
		}
	}
}

func TestPrivateFileIsASecretOfItsUser(t *testing.T) {
	dir := project(t, "compose.yaml", "services: {web: {image: web, user: '70', volumes: ['./key:/key:ro']}}", "key", "x")
	runtest.OK(t, os.Chmod(dir+"/key", 0o600))
	r := load(t, compose.Options{Dir: dir, Past: func(string) compose.Past { return compose.Past{} }})
	if spec := r.App.Services[0].Spec; len(spec.Configs) > 0 || len(spec.Secrets) != 1 || spec.Secrets[0].UID != 70 || spec.Secrets[0].Mode != 0o600 {
		t.Errorf("got %+v and %+v", spec.Configs, spec.Secrets)
	}
	roundTrip(t, r.App)
}

func TestWritablePathIsCompleteAndKeepsItsDelivery(t *testing.T) {
	o := mounting(t, "./conf:/c", compose.Past{})
	runtest.OK(t, os.MkdirAll(o.Dir+"/conf/.git/refs", 0o755))
	runtest.OK(t, os.Symlink("/run/mysql.sock", o.Dir+"/conf/link"))
	r := load(t, o)
	if got := r.Writable[0].Files.Paths(); !slices.Equal(got, []string{".", ".git", ".git/refs", "a", "link", "sub", "sub/b"}) {
		t.Errorf("paths = %q, want ., .git, .git/refs, a, link, sub and sub/b", got)
	}
	r.Deliver(r.Writable[0], "abc-1", true, "")
	roundTrip(t, r.App)
	past := deployed(r)
	past.Current = map[string]string{ownSpace + "conf": past.Services[0].Spec.Secrets[0].Name}
	if diff := cmp.Diff(past.Services, load(t, mounting(t, "./conf:/c", past)).App.Clone().Services); diff != "" {
		t.Errorf("the services changed (-before +after):\n%s", diff)
	}
}

func TestLargeDirectoryIsSentInLayers(t *testing.T) {
	o := mounting(t, "./large:/c:ro", compose.Past{Layers: true})
	for n := range 12 {
		runtest.OK(t, os.WriteFile(fmt.Sprint(o.Dir, "/large/", n), make([]byte, 1<<20), 0o644))
	}
	pack := func() (r compose.Result, layers []string) {
		r = load(t, o)
		runtest.OK(t, r.Layered[0].Write(func(write func(io.Writer) error) error {
			var layer strings.Builder
			err := write(&layer)
			layers = append(layers, layer.String())
			return err
		}))
		return r, layers
	}
	r, before := pack()
	if image := r.App.Services[0].Spec.Secrets[0].Layers(r.App.Name); image == "" || image != r.Layered[0].Image {
		t.Errorf("the secret names the image %q, want %q", image, r.Layered[0].Image)
	}
	runtest.OK(t, os.WriteFile(o.Dir+"/large/x", []byte("edited"), 0o644))
	_, after := pack()
	if sent := slices.DeleteFunc(after, func(l string) bool { return slices.Contains(before, l) }); len(before) < 4 || len(sent) != 1 {
		t.Errorf("%d of %d layers have changed", len(sent), len(before))
	}

	past := deployed(r)
	past.Layers = true
	o.Past = func(string) compose.Past { return past }
	runtest.OK(t, os.Truncate(o.Dir+"/large/x", workload.MaxLayeredBytes))
	refused(t, o, "cannot upload ./large", "1 GiB")
}

func TestPartialProjectKeepsItsUploads(t *testing.T) {
	o := mounting(t, "./conf/sub:/c:ro, ./conf/a:/a:ro", compose.Past{})
	past := deployed(load(t, o))
	past.Partial = true
	o.Past = func(string) compose.Past { return past }
	runtest.OK(t, os.RemoveAll(o.Dir+"/conf"))
	if diff := cmp.Diff(past.Services, load(t, o).App.Clone().Services); diff != "" {
		t.Errorf("the services changed (-before +after):\n%s", diff)
	}
}

func TestWhatCannotBeUploadedIsRefused(t *testing.T) {
	refused(t, mounting(t, "./large:/c:ro, ./conf:/d:ro", compose.Past{}), "cannot upload ./large: it exceeds 256 KiB", "absolute path")
	refused(t, mounting(t, "./large/x:/c:ro", compose.Past{}), "cannot upload ./large/x", "256 KiB")
	o := mounting(t, "./large:/c", compose.Past{})
	runtest.OK(t, os.Truncate(o.Dir+"/large/x", 5<<30))
	refused(t, o, "cannot upload ./large", "4 GiB")
	o = mounting(t, "./conf:/c:ro, ./data:/d", compose.Past{})
	runtest.OK(t, os.Symlink(t.TempDir(), filepath.Join(o.Dir, "data")))
	refused(t, o, "./data is a symbolic link that leaves the project")
}

func TestAbsolutePathInTheProjectIsAHostPath(t *testing.T) {
	o := mounting(t, "", compose.Past{})
	o.Env = map[string]string{"PWD": o.Dir}
	text := "services:\n  web:\n    image: web\n    volumes:\n      - " + o.Dir + "/large:/a\n      - ${PWD}/conf:/b\n"
	runtest.OK(t, os.WriteFile(o.Dir+"/compose.yaml", []byte(text), 0o644))
	r := load(t, o)
	mounts := r.App.Services[0].Spec.Mounts
	if mounts[0].Source != o.Dir+"/large" || mounts[1].Source != ownSpace+"conf" {
		t.Errorf("mounts = %+v, want a host path and a project path", mounts)
	}
	if notes := fmt.Sprint(r.Warnings); strings.Contains(notes, "--convert-paths") {
		t.Errorf("got the notes %s, want none about a conversion", notes)
	}
}

func TestSpellingOfEachMountDecidesWhetherItComesAlong(t *testing.T) {
	const web = "services: {web: {image: web, volumes: [%s]}}"
	for name, c := range map[string]struct{ volumes, other, want string }{
		"after a longer absolute target": {volumes: "/mnt/media:/data/media, ./conf:/data", want: "own"},
		"after a longer relative target": {volumes: "./new:/data/new, DIR/conf:/data", want: "host"},
		"target with a slash":            {volumes: "{type: bind, source: DIR/conf, target: /data/}", want: "host"},
		"absolute variable":              {volumes: `"${UPLOADS}:/data"`, want: "host"},
		"relative default":               {volumes: `"${UNSET:-./conf}:/data"`, want: "own"},
		"working directory":              {volumes: `{type: bind, source: "${PWD}/conf", target: /data}`, want: "own"},
		"home":                           {volumes: `"~/conf:/data"`, want: "host"},
		"read-only in the home":          {volumes: `"~/conf:/data:ro"`, want: "host"},
		"overridden by an absolute path": {"./conf:/data", fmt.Sprintf(web, "DIR/conf:/data"), "host"},
		"overridden by a relative path":  {"DIR/conf:/data", fmt.Sprintf(web, "./conf:/data"), "own"},
		"extended": {
			other: `services: {web: {extends: x}, x: {image: web, volumes: ["${PWD}/conf:/data"]}}`, want: "own",
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := mounting(t, "", compose.Past{})
			t.Setenv("HOME", o.Dir)
			o.Env = map[string]string{"PWD": o.Dir, "UPLOADS": o.Dir + "/conf"}
			for file, text := range map[string]string{"compose": fmt.Sprintf(web, c.volumes), "compose.override": c.other} {
				if text != "" {
					runtest.OK(t, os.WriteFile(o.Dir+"/"+file+".yaml", []byte(strings.ReplaceAll(text, "DIR", o.Dir)), 0o644))
				}
			}
			want := map[string]string{"own": ownSpace + "conf", "host": o.Dir + "/conf"}[c.want]
			mounts := service(t, load(t, o), "web").Spec.Mounts
			if !slices.ContainsFunc(mounts, func(m workload.Mount) bool { return m.Target == "/data" && m.Source == want }) {
				t.Errorf("mounts = %+v, want %s at /data", mounts, want)
			}
		})
	}
}

func TestRemovedAppWithAHostPathAndItsCopyIsToldAboutBoth(t *testing.T) {
	r := load(t, mounting(t, "./conf:/c", compose.Past{Paths: []string{ownSpace + "conf", "/srv/shop/conf"}}))
	contains(t, fmt.Sprint(r.Warnings), "not those of its former host path /srv/shop/conf")
}

func TestEarlierHostPathWarnsThatEditsDoNotArrive(t *testing.T) {
	awaited := workload.Mount{Type: workload.MountBind, Source: "/srv/shop/conf", Target: "/c"}
	past := compose.Past{Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Mounts: []workload.Mount{awaited}}}}}
	r := load(t, mounting(t, "./conf:/c", past))
	if notes := fmt.Sprint(r.Warnings); !strings.Contains(notes, "do not deliver its edits") || !strings.Contains(notes, "--convert-paths") {
		t.Errorf("got the notes %s, want a warning with the command that converts the path", notes)
	}
	if m := r.App.Services[0].Spec.Mounts[0]; m.CreatePath {
		t.Errorf("mount = %+v, want no node to create a path that was left to the user", m)
	}

	past.InChildren = true
	r = load(t, mounting(t, "./conf:/c", past))
	if notes := fmt.Sprint(r.Warnings); !strings.Contains(notes, "do not deliver its edits") || !strings.Contains(notes, "--convert-paths for the steps") {
		t.Errorf("got the notes %s, want a warning that leads to the steps for child clusters", notes)
	}
}

func TestRolledBackConversionKeepsTheHostPath(t *testing.T) {
	mountOf := func(source string) []workload.Service {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: source, Target: "/c", CreatePath: true}}
		return []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Mounts: mounts}}}
	}
	running := workload.App{Name: "my-shop", Services: mountOf("/srv/shop/conf")}
	running.Services[0].Placement.Node = "attic"
	o := mounting(t, "./conf:/c", compose.Past{
		Services: mountOf(ownSpace + "conf"),
		Current:  map[string]string{ownSpace + "conf": ""},
		Paths:    []string{ownSpace + "conf", "/srv/shop/conf"},
	})
	o.Keep = func(string, string) compose.Home { return compose.Home{} }
	o.Deployed = func(string) compose.Deployed { return compose.Deployed{App: running} }
	got := load(t, o).App.Services[0]
	if got.Spec.Mounts[0].Source != "/srv/shop/conf" || got.Placement.Node != "attic" {
		t.Errorf("got %+v on %q, want /srv/shop/conf on attic", got.Spec.Mounts, got.Placement.Node)
	}
}

func TestLargeReadOnlyFileIsSentOnce(t *testing.T) {
	r := load(t, mounting(t, "./large/x:/c:ro", compose.Past{Layers: true}))
	if use := r.App.Services[0].Spec.Secrets[0]; !use.SingleFile() || use.Layers(r.App.Name) != r.Layered[0].Image {
		t.Fatalf("got %+v, want a single file in the image %s", use, r.Layered[0].Image)
	}
	o := mounting(t, "./large/x:/c:ro", compose.Past{Layers: true})
	past := deployed(load(t, o))
	o.Past = func(string) compose.Past { return past }
	if again := load(t, o); len(again.Files)+len(again.Layered) > 0 {
		t.Errorf("an unchanged file is sent again: %+v", again.Layered)
	}
}

func TestUnsuitableProjectFilesAreRefused(t *testing.T) {
	before := compose.Past{Services: load(t, mounting(t, "./conf:/c:ro", compose.Past{})).App.Services}
	refused(t, mounting(t, "./large:/c:ro", before), "compose.yaml:1", "cannot upload ./large", "256 KiB")
	o := mounting(t, "./up:/c:ro", before)
	runtest.OK(t, os.Symlink("..", filepath.Join(o.Dir, "up")))
	refused(t, o, "./up is a symbolic link that leaves the project")
	refused(t, mounting(t, "./gone:/c:ro", before), "./gone not found")
}

func TestExistingFilesAreNoted(t *testing.T) {
	past := compose.Past{Paths: []string{ownSpace + "conf"}}
	for _, want := range []bool{true, false} {
		if notes := fmt.Sprint(load(t, mounting(t, "./conf:/c", past)).Warnings); strings.Contains(notes, "./conf already exists") != want {
			t.Errorf("with %+v: got %s", past, notes)
		}
		past.Current = map[string]string{ownSpace + "conf": ""}
	}
}
