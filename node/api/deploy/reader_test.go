package deploy

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"mime/multipart"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "read-upload" {
		if Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// read uploads files, each a path and a content, to a Reader that works below dir.
func read(t *testing.T, dir string, request Request, files ...string) (compose.Result, error) {
	t.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for i := 0; i < len(files); i += 2 {
		if err := form.WriteField(files[i], files[i+1]); err != nil {
			t.Fatal(err)
		}
	}
	self, err := os.Executable()
	if err := errors.Join(err, form.Close()); err != nil {
		t.Fatal(err)
	}
	work := filepath.Join(dir, "upload")
	result, err := NewReader([]string{self, "read-upload"}, work).Read(t.Context(), multipart.NewReader(&body, form.Boundary()), request,
		func(string, string) (compose.Home, error) { return compose.Home{}, nil })
	if _, left := os.Stat(work); !errors.Is(left, fs.ErrNotExist) {
		t.Errorf("the upload is left: %v, want ErrNotExist", left)
	}
	return result, err
}

const web = "services:\n  web:\n    image: nginx\n"

func TestFolderIsRead(t *testing.T) {
	got, err := read(t, t.TempDir(), Request{Files: []string{"shop/stack.yaml"}},
		"shop/stack.yaml", "include: [db/db.yaml]\n"+web+`    extends: {file: base.yaml, service: base}
    env_file: web.env
    environment: {A: $A, B: $B}
    volumes: ["./run.sh:/run.sh:ro", "./data:/data"]
    secrets: [key]
secrets: {key: {file: ./key}}
`, "shop/db/db.yaml", "services: {db: {image: postgres, env_file: db.env}}", "shop/db/db.env", "D=4\r\n", "shop/base.yaml", "services: {base: {user: www}}",
		"shop/web.env", "C=3", "shop/.env", "A=1\nB=1", ":env", "B=2", "shop/run.sh", "#!/bin/sh", "shop/key", "k")
	if err != nil {
		t.Fatal(err)
	}
	spec := got.App.Service("web").Spec
	said := fmt.Sprint(got.App.Name, " ", spec.User, spec.Env, got.App.Service("db").Spec.Env, spec.Mounts[0].Source, " ", fs.FileMode(spec.Configs[0].Mode), len(got.Files))
	if want := "shop wwwmap[A:1 B:2 C:3] map[D:4]/srv/piccolo-apps/shop/data -rwxr-xr-x 2"; said != want {
		t.Errorf("got %s\nwant %s", said, want)
	}
}

// TestDataAboveTheFileIsTheAppsOwn: two apps that are uploaded alike share no directory.
func TestDataAboveTheFileIsTheAppsOwn(t *testing.T) {
	got, err := read(t, t.TempDir(), Request{Name: "shop", Files: []string{"run/compose.yaml"}}, "run/compose.yaml", web+`    volumes: ["../data:/a", "../run-data:/b"]`)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range got.App.Service("web").Spec.Mounts {
		if want := map[string]string{"/a": "data", "/b": "run-data"}[m.Target]; m.Source != "/srv/piccolo/shop/.above/"+want {
			t.Errorf("%s is %s", m.Target, m.Source)
		}
	}
}

// TestNothingOfTheMasterIsRead: each way would bring the word into the app or into an error.
func TestNothingOfTheMasterIsRead(t *testing.T) {
	const word = "hunter2"
	t.Setenv("OF_THE_MASTER", word)
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	for name, content := range map[string]string{".env": "X=" + word, "x.yaml": "services: {x: {image: " + word + "}}", "Dockerfile": word} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const uses = "services: {x: {image: nginx, user: $X}}"
	for name, x := range map[string]struct{ file, other, env, refusal string }{
		"env_file":              {file: web + "    env_file: DIR/.env", refusal: "not uploaded"},
		"env_file, long":        {file: web + "    env_file: [{path: DIR/.env, required: false}]", refusal: "not uploaded"},
		"env_file by variable":  {file: web + "    env_file: $F", env: "F=DIR/.env", refusal: "not uploaded"},
		"env_file, included":    {file: "include: [other.yaml]", other: web + "    env_file: DIR/.env", refusal: "not uploaded"},
		"label_file":            {file: web + "    label_file: DIR/.env", refusal: "not uploaded"},
		"config":                {file: web + "    configs: [c]\nconfigs: {c: {file: DIR/.env}}", refusal: "not found"},
		"secret":                {file: web + "    secrets: [c]\nsecrets: {c: {file: DIR/.env}}", refusal: "not found"},
		"bind mount":            {file: web + "    volumes: [DIR/.env:/x:ro]"},
		"extends":               {file: "services: {web: {extends: {file: DIR/x.yaml, service: x}}}", refusal: "outside"},
		"extends, twice":        {file: "services: {web: {extends: {file: other.yaml, service: o}}}", other: "services: {o: {extends: {file: DIR/x.yaml, service: x}}}", refusal: "outside"},
		"include":               {file: "include: [DIR/x.yaml]", refusal: "outside"},
		"include, twice":        {file: "include: [other.yaml]", other: "include: [{path: [DIR/x.yaml]}]", refusal: "outside"},
		"include's env_file":    {file: "include: [{path: other.yaml, ENV_FILE: [$F]}]", other: uses, env: "F=DIR/.env", refusal: "outside"},
		"include's directory":   {file: "include: [{path: other.yaml, project_directory: DIR}]", other: uses, refusal: "outside"},
		"COMPOSE_FILE":          {file: web, env: "COMPOSE_FILE=DIR/x.yaml", refusal: "not found"},
		"build":                 {file: "services: {web: {build: DIR}}", refusal: "build context directory"},
		"home":                  {file: web + "    env_file: ~/.env", refusal: ".env"},
		"variables":             {file: web + "    environment: [OF_THE_MASTER, A=$OF_THE_MASTER, B=$B]", env: "B=$OF_THE_MASTER"},
		"secret of a variable":  {file: web + "    secrets: [c]\nsecrets: {c: {environment: OF_THE_MASTER}}", refusal: "not set"},
		"the process's environ": {file: web + "    env_file: /proc/self/environ", refusal: "not uploaded"},
	} {
		for _, way := range []string{dir, "../../../.."} {
			if way != dir && !strings.Contains(x.file+x.other+x.env, "DIR") {
				continue
			}
			t.Run(name, func(t *testing.T) {
				fill := strings.NewReplacer("DIR", way).Replace
				got, err := read(t, dir, Request{Name: "shop"}, "compose.yaml", fill(x.file), "other.yaml", fill(x.other), ".env", fill(x.env))
				text, _ := json.Marshal(got)
				if strings.Contains(fmt.Sprint(string(text), err), word) || len(got.Files) > 0 {
					t.Errorf("by %s it has read the master's: %s, %v", way, text, err)
				}
				if (err == nil) != (x.refusal == "") || err != nil && !strings.Contains(err.Error(), x.refusal) {
					t.Errorf("by %s: %v, want %q", way, err, x.refusal)
				}
			})
		}
	}
}

func TestBadUploadsAreRefused(t *testing.T) {
	growing := "V0=0123456789"
	for i := 1; i <= 8; i++ { // a gigabyte
		growing += fmt.Sprintf("\nV%d=%s", i, strings.Repeat(fmt.Sprintf("${V%d}", i-1), 10))
	}
	var many []string
	for i := range MaxFiles + 1 {
		many = append(many, fmt.Sprint(i), "")
	}
	for says, files := range map[string][]string{
		"no file was uploaded":        nil,
		"): choose the Compose file":  {"notes.txt", "x"},
		"not a Compose file":          {"compose.yaml", "Dear Anna"},
		"the app needs a name":        {"compose.yaml", web},
		"needs an image build":        {"compose.yaml", "name: shop\nservices: {web: {build: .}}", "Dockerfile", "FROM scratch"},
		`"../x" is not a valid path`:  {"../x", ""},
		`"/x" is not a valid path`:    {"/x", ""},
		"twice":                       {"x", "", "x", ""},
		"as both a file and a folder": {"x", "", "x/y", ""},
		"more than 500 files":         many,
		"memory or time limit":        {"compose.yaml", web, ".env", growing},
	} {
		_, err := read(t, t.TempDir(), Request{}, files...)
		if err == nil || !strings.Contains(err.Error(), says) || api.Classify(err).Kind == api.KindInternal {
			t.Errorf("%v, want %q", err, says)
		}
	}
}
