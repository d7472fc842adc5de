package compose_test

import (
	"crypto/rand"
	"fmt"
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

func TestProjectFiles(t *testing.T) {
	earlier := func(source string, readOnly bool) compose.Past {
		mounts := []workload.Mount{{Type: workload.MountBind, Source: source, Target: "/c", ReadOnly: readOnly}}
		return compose.Past{Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Mounts: mounts}}}}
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
		"on a node":             {"./conf:/c", "host/conf:/c", compose.Past{InPlace: true}},
		"later on a node":       {"./data:/c", "own/data:/c", compose.Past{InPlace: true, Paths: []string{ownSpace + "data"}}},
		"existing":              {"./conf:/c, ./data:/d", "host/conf:/c own/data:/d", earlier("/srv/shop/conf", false)},
		"existing read-only":    {"./conf:/c:ro", "host/conf:/c", earlier("/srv/shop/conf", true)},
		"existing but removed":  {"./data:/c", "host/data:/c", compose.Past{Paths: []string{"/srv/shop/data"}}},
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
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			roundTrip(t, r.App)
		})
	}
}

func TestAnotherCheckoutChangesNothing(t *testing.T) {
	a, b := mounting(t, "./conf:/c:ro", compose.Past{}), mounting(t, "./conf:/c:ro", compose.Past{})
	runtest.OK(t, os.Chtimes(b.Dir+"/conf/a", time.Unix(1, 0), time.Unix(1, 0)))
	runtest.OK(t, os.Chmod(b.Dir+"/conf/a", 0o600))
	if diff := cmp.Diff(load(t, a).Files, load(t, b).Files); diff != "" {
		t.Error(diff)
	}
}

// staysOnHost checks that a path is a host path that no node creates, also in the next deploy.
func staysOnHost(t *testing.T, o compose.Options, rel, why string) {
	t.Helper()
	r := load(t, o)
	if notes := fmt.Sprint(r.Warnings); !strings.Contains(notes, why) || !strings.Contains(notes, "does not start until") {
		t.Errorf("%s: got the notes %s", rel, notes)
	}
	o.Past = func(string) compose.Past { return compose.Past{Services: r.App.Services} }
	awaited := func(m workload.Mount) bool { return m.Source == filepath.Join(o.Dir, rel) && !m.CreatePath }
	if mounts := r.App.Services[0].Spec.Mounts; !slices.ContainsFunc(mounts, awaited) {
		t.Errorf("%s: got %+v", rel, mounts)
	}
	if diff := cmp.Diff(r.App, load(t, o).App); diff != "" {
		t.Errorf("%s: the next deploy differs: %s", rel, diff)
	}
}

func TestWhatCannotBeUploadedIsAHostPath(t *testing.T) {
	staysOnHost(t, mounting(t, "./large:/c:ro, ./conf:/d:ro", compose.Past{}), "large", "cannot upload ./large: it exceeds 256 KiB")
	staysOnHost(t, mounting(t, "./large/x:/c:ro", compose.Past{}), "large/x", "256 KiB")
	staysOnHost(t, mounting(t, "./:/c:ro, ./conf:/d", compose.Past{}), "conf", "256 KiB")
	o := mounting(t, "./large:/c", compose.Past{})
	runtest.OK(t, os.Truncate(o.Dir+"/large/x", 5<<30))
	staysOnHost(t, o, "large", "4 GiB")
	for link, to := range map[string]string{"conf/up": "../..", "conf/absolute": t.TempDir(), "data": t.TempDir()} {
		o := mounting(t, "./conf:/c:ro, ./data:/d", compose.Past{})
		runtest.OK(t, os.Symlink(to, filepath.Join(o.Dir, link)))
		staysOnHost(t, o, link[:4], "./"+link+" is a symbolic link that leaves the project")
	}
}

func TestRefusedProjectFiles(t *testing.T) {
	before := compose.Past{Services: load(t, mounting(t, "./conf:/c:ro", compose.Past{})).App.Services}
	refused(t, mounting(t, "./large:/c:ro", before), "compose.yaml:1", "cannot upload ./large", "256 KiB")
	o := mounting(t, "./conf:/c:ro", before)
	runtest.OK(t, os.Symlink("../..", filepath.Join(o.Dir, "conf/up")))
	refused(t, o, "./conf/up is a symbolic link that leaves the project")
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
