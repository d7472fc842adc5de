package compose_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

func openDirectory(t *testing.T) *os.Root {
	t.Helper()
	dir, err := os.OpenRoot(t.TempDir())
	runtest.OK(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}

// loadOriginal loads the files for a new app. The paths in o are relative to the project.
func loadOriginal(t *testing.T, o compose.Options, files map[string]string) compose.Result {
	t.Helper()
	dir := openDirectory(t)
	for name, text := range files {
		runtest.OK(t, compose.WriteFile(dir, keptproject.ProjectFile{Path: filepath.Join("home", name), Text: text}))
	}
	o.Dir = filepath.Join(dir.Name(), "home")
	for _, list := range [][]string{o.Files, o.EnvFiles} {
		for i := range list {
			list[i] = filepath.Join(o.Dir, list[i])
		}
	}
	o.Past = func(string) compose.Past { return compose.Past{Layers: true} }
	o.Deployed = func(string) compose.Deployed { return compose.Deployed{} }
	read, err := compose.Load(t.Context(), o)
	if err != nil || read.Project == nil {
		t.Fatalf("got the project %v and the error %v, want a project", read.Project, err)
	}
	return read
}

func loadFetched(t *testing.T, original compose.Result, added ...keptproject.ProjectFile) (compose.Result, error) {
	t.Helper()
	dir := openDirectory(t)
	runtest.OK(t, compose.WriteProject(dir, *original.Project))
	for _, f := range added {
		runtest.OK(t, compose.WriteFile(dir, f))
	}
	return compose.Load(t.Context(), compose.Options{
		Dir:      dir.Name(),
		Past:     func(string) compose.Past { return compose.Past{Layers: true} },
		Deployed: func(string) compose.Deployed { return compose.Deployed{Project: original.Project, App: original.App} },
	})
}

func layeredSite() map[string]string {
	return map[string]string{
		"compose.yaml":    "services: {web: {image: nginx, volumes: ['./site:/site:ro']}}",
		"site/index.html": "one",
		"site/film":       strings.Repeat("x", workload.MaxDirectoryBytes+1),
	}
}

func TestFetchedProjectLoadsAsItsOriginal(t *testing.T) {
	many := map[string]string{"compose.yaml": layeredSite()["compose.yaml"]}
	for i := range 2 * keptproject.MaxProjectFiles {
		many[fmt.Sprintf("site/%d/%d.html", i%7, i)] = strings.Repeat("<p>", 500)
	}
	for name, test := range map[string]struct {
		options compose.Options
		files   map[string]string
	}{
		"many files": {files: many},
		"layers":     {files: layeredSite()},
		"shell variables": {
			options: compose.Options{Env: map[string]string{"A": "$x \"y\" \\n\n'z'\\", "B": "2", "C": "3", "D": "hidden"}},
			files: map[string]string{
				"compose.yaml": "services: {web: {image: nginx, env_file: web.env, environment: [X=$A, B]}} # $D",
				".env":         "A=overridden",
				"web.env":      "Y=${C}",
			},
		},
		"flags": {
			options: compose.Options{
				Files:       []string{"base.yaml", "prod.yaml"},
				EnvFiles:    []string{"prod.env", "../shared.env"},
				Profiles:    []string{"extra"},
				ProjectName: "my_shop",
			},
			files: map[string]string{
				"base.yaml":     "{name: base, services: {web: {image: 'nginx:$TAG', user: $WHO}}}",
				"prod.yaml":     "services: {db: {image: postgres, profiles: [extra]}}",
				"prod.env":      "TAG=2",
				"../shared.env": "WHO=www\nOTHER=hidden",
			},
		},
		"includes": {files: map[string]string{
			"compose.yaml":          "{include: [db/db.yaml], services: {web: {extends: {file: base.yaml, service: base}}}}",
			"compose.override.yaml": "services: {web: {user: www}}",
			"base.yaml":             "services: {base: {image: nginx}}",
			"db/db.yaml":            "services: {db: {image: 'postgres:$TAG', env_file: db.env}}",
			"db/.env":               "TAG=17",
			"db/db.env":             "A=1",
		}},
		"build": {
			options: compose.Options{Env: map[string]string{"TOKEN": "hidden"}},
			files: map[string]string{
				"compose.yaml": "services: {web: {build: {context: ., args: {T: $TOKEN}}, volumes: ['.:/src:ro', ./data:/data]}}",
				"Dockerfile":   "FROM scratch",
				"program":      "\x00",
				"data/a.conf":  "1",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			want := loadOriginal(t, test.options, test.files)
			if text, _ := json.Marshal(want.Project); strings.Contains(string(text), "hidden") {
				t.Errorf("got %s, want no value that the app lacks", text)
			}
			got, err := loadFetched(t, want)
			runtest.OK(t, err)
			if !reflect.DeepEqual(got.App.Clone(), want.App.Clone()) || len(got.Builds)+len(got.Files) > 0 {
				t.Errorf("got app %s with the changes %v, %d builds and %d files, want none",
					got.App.Name, compose.Diff(want.App, got.App), len(got.Builds), len(got.Files))
			}
			if !got.Project.Same(*want.Project) {
				t.Errorf("got the project %.80v, want %.80v", *got.Project, *want.Project)
			}
		})
	}
}

func TestFetchedProjectIsRefusedIfFilesWouldBeLost(t *testing.T) {
	original := loadOriginal(t, compose.Options{}, layeredSite())
	_, err := loadFetched(t, original, keptproject.ProjectFile{Path: "site/new.html"})
	if want := "not all of it was fetched"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("a new file in a large directory: got %v, want %q", err, want)
	}
	_, err = loadFetched(t, loadOriginal(t, compose.Options{}, map[string]string{
		"compose.yaml":  "services: {web: {image: nginx, env_file: [{path: ../shared.env, required: false}]}}",
		"../shared.env": "A=1",
	}))
	if want := "needs ../shared.env"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("an env file outside the project: got %v, want %q", err, want)
	}
}

func TestKeptEnvFileWithByteOrderMarkIsNotOverridden(t *testing.T) {
	files := map[string]string{
		"compose.yaml": "services: {web: {image: 'nginx:$TAG'}}",
		".env":         "\ufeffTAG=1\r\n",
	}
	if got := loadOriginal(t, compose.Options{}, files).Project.Texts(); !reflect.DeepEqual(got, files) {
		t.Errorf("kept files = %q, want %q", got, files)
	}
}

func TestOnlyOneConcurrentWriteFileSucceeds(t *testing.T) {
	dir := openDirectory(t)
	for round := range 500 {
		var created atomic.Int32
		var writers sync.WaitGroup
		for range 8 {
			writers.Go(func() {
				if compose.WriteFile(dir, keptproject.ProjectFile{Path: fmt.Sprint(round)}) == nil {
					created.Add(1)
				}
			})
		}
		writers.Wait()
		if got := created.Load(); got != 1 {
			t.Fatalf("%d writers created the file, want 1", got)
		}
	}
}
