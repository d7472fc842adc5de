package compose_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// roundTrip checks that loading the exported app in another directory gives the same app, and returns the file.
func roundTrip(t *testing.T, app workload.App) string {
	t.Helper()
	text, err := compose.Export(app)
	runtest.OK(t, err)
	again, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: strings.NewReader(text), Dir: t.TempDir()})
	if err != nil || len(again.Files) > 0 {
		t.Fatalf("%v, %d files:\n%s", err, len(again.Files), text)
	}
	if diff := cmp.Diff(app.WithoutAssigned(), again.App.Clone()); diff != "" {
		t.Errorf("the exported app differs:\n%s\n%s", diff, text)
	}
	return text
}

func TestEveryFileSurvivesAnExport(t *testing.T) {
	runtest.Slow(t)
	var files []string
	for _, pattern := range []string{"apps/*.yaml", "*/compose.yaml", "export/*.yaml", "released/*/shop.yaml"} {
		found, _ := filepath.Glob("../../../testdata/" + pattern)
		files = append(files, found...)
	}
	if len(files) < 19 {
		t.Fatalf("found only %v", files)
	}
	env := map[string]string{"GRAFANA_PASSWORD": "secret", "NEXTCLOUD_DB_PASSWORD": "secret", "MASTER": "m", "TOKEN": "hunter2"}
	pin := func(string, string) compose.Home { return compose.Home{Node: "board1"} }
	for _, file := range files {
		t.Run(strings.TrimPrefix(file, "../../../testdata/"), func(t *testing.T) {
			r, err := compose.Load(t.Context(), compose.Options{Files: []string{file}, Env: env, Keep: pin})
			runtest.OK(t, err)
			text := roundTrip(t, r.App)
			if strings.Contains(text, "hunter2") {
				t.Errorf("the file has the content of a secret:\n%s", text)
			}
		})
	}
}

func TestReleasedRevisionsSurviveAnExport(t *testing.T) {
	files, _ := filepath.Glob("../../../testdata/released/*/expected/app-history-*.json")
	if len(files) < 3 {
		t.Fatalf("found only %v", files)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		runtest.OK(t, err)
		var revisions []workload.App
		runtest.OK(t, json.Unmarshal(text, &revisions))
		for _, app := range revisions {
			roundTrip(t, app)
		}
	}
}

func TestDiffListsChangedValues(t *testing.T) {
	load := func(services string) workload.App {
		in := strings.NewReader("name: shop\nservices: " + services)
		r, err := compose.Load(t.Context(), compose.Options{Files: []string{"-"}, Stdin: in, Dir: t.TempDir()})
		runtest.OK(t, err)
		return r.App
	}
	from := load(`{web: {image: "web:1", environment: {A: "1", B: "", C: same}, command: [a, b]}, old: {image: x}}`)
	to := load(`{web: {image: "web:2", environment: {A: "x\ny", C: same}, command: [b, a], deploy: {replicas: 0}}}`)
	want := []workload.Difference{
		{Key: "services.old.image", From: "x"},
		{Key: "services.old.restart", From: "always"},
		{Key: "services.web.command", From: "[a, b]", To: "[b, a]"},
		{Key: "services.web.deploy.replicas", To: "0"},
		{Key: "services.web.environment.A", From: `"1"`, To: `"x\ny"`},
		{Key: "services.web.environment.B", From: `""`},
		{Key: "services.web.image", From: "web:1", To: "web:2"},
	}
	if diff := cmp.Diff(want, compose.Diff(from, to)); diff != "" {
		t.Errorf("differences (-want +got):\n%s", diff)
	}
	if got := compose.Diff(to, to); got == nil || len(got) > 0 {
		t.Errorf("an app differs from itself: %#v", got)
	}
}

func TestExportDoesNotFoldLongLines(t *testing.T) {
	value := strings.Repeat("word ", 40) + "end"
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, environment: {A: "+value+"}}}")
	text, err := compose.Export(r.App)
	if err != nil || !strings.Contains(text, value) {
		t.Errorf("Export = %q, %v, want the value on one line", text, err)
	}
}
