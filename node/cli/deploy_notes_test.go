package cli

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/editor"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/notes"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

const brokerProject = `name: home
services:
  broker:
    image: localhost/broker:1
    network_mode: none
    healthcheck: {test: "true"}
    environment: {PASSWORD: "${PASSWORD}"}
    volumes: [./broker.conf:/etc/broker.conf:ro]
    secrets: [key]
  web:
    image: localhost/web:1
    network_mode: none
    healthcheck: {test: "true"}
secrets:
  key: {file: ./key}
`

// brokerBench returns a CLI for a real master whose instances are healthy at once. The broker's image declares a volume.
func brokerBench(t *testing.T) *bench {
	b, c := benchWith(t, func(h *feature.Host) {
		notes.Serve(h)
		editor.Serve(h)
		op.Handle(h.Router, deploy.ListPaths, func(context.Context, auth.Principal, string) ([]string, error) { return nil, nil })
	})
	since := time.Now().Add(-time.Hour)
	c.Main.Run().Report(func(plan workload.Plan, report *workload.Report) {
		for _, i := range plan.Instances {
			status := workload.InstanceStatus{
				ID:        i.ID,
				App:       i.App,
				Service:   i.Service,
				Slot:      i.Slot,
				Revision:  i.Revision,
				Container: i.ID,
				State:     workload.StateHealthy,
				Since:     since,
			}
			if i.Service == "broker" {
				status.Anonymous = []string{"/log"}
			}
			report.Instances = append(report.Instances, status)
		}
	})
	return b
}

// deployCopy deploys the files from a new directory, as another laptop would, and returns both outputs in their order.
func (b *bench) deployCopy(files map[string]string, flags ...string) string {
	b.t.Helper()
	dir := b.t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			b.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(b.t.Context(), runtest.Patience)
	defer cancel()
	var out bytes.Buffer
	a := b.app(&out)
	a.Streams.Err = &out
	if code := a.run(ctx, append([]string{"piccolo", "deploy", dir}, flags...)); code != 0 {
		b.t.Fatalf("exit code = %d, want 0:\n%s", code, &out)
	}
	return strings.ReplaceAll(out.String(), dir+"/", "")
}

func TestDeploySaysEachNoteOnce(t *testing.T) {
	t.Parallel()
	b := brokerBench(t)
	files := map[string]string{"compose.yaml": brokerProject, "broker.conf": "port 1\n", "key": "first"}
	expect := func(step, want string, flags ...string) {
		t.Helper()
		if got := b.deployCopy(files, flags...); got != want {
			t.Errorf("%s printed:\n%swant:\n%s", step, got, want)
		}
	}
	b.deployCopy(files, "--dry-run")
	expect("the first deploy", `broker  started on main
web     started on main
App home is running: revision 1, 2 of 2 instances are ready.
note: compose.yaml:8: services.broker.volumes: ./broker.conf is uploaded to the cluster as config home_broker.conf; `+
		`deploy again after changing the file
note: `+workload.AnonymousNote("broker", "/log")+`

Warning: compose.yaml:7: variable PASSWORD is not set: defaulting to an empty string
`)

	files["compose.yaml"] = "# This line shifts the others.\n" + brokerProject
	files["broker.conf"] = "port 2\n"
	expect("an edit", `broker  broker.conf changed; restarted on main
App home is running: revision 2, 2 of 2 instances are ready.
Warning: compose.yaml:8: variable PASSWORD is not set: defaulting to an empty string
`)

	files[".env"] = "PASSWORD=\n"
	expect("no change", "App home is up to date: revision 2.\n")
	for _, flag := range []string{"--dry-run", "--output=wide", "--output=json"} {
		if got := b.deployCopy(files, flag); strings.Count(got, "note: ") != 2 {
			t.Errorf("deploy %s printed:\n%swant both notes", flag, got)
		}
	}

	files["compose.yaml"] = strings.Replace(brokerProject, "web:1\n", "web:2\n    volumes: [/cache]\n", 1)
	expect("a new volume", "web  image, volumes changed\n"+
		"App home: revision 3 submitted. Run `piccolo app show home` to see the progress.\n"+
		"note: "+workload.AnonymousNote("web", "/cache")+"\n", "--detach")
}

func TestDryRunShowsChangedLinesButNoSecret(t *testing.T) {
	t.Parallel()
	b := brokerBench(t)
	files := map[string]string{"compose.yaml": brokerProject, "broker.conf": "# ports\nport 1\n", "key": "hunter1"}
	b.deployCopy(files)
	files["broker.conf"] = "# ports\nport 2\u202e\r\n"
	files["key"] = "hunter2"
	const want = `~ services.broker: broker.conf
    @@ -1,2 +1,2 @@
     # ports
    -port 1
    +port 2\u202e\r
~ services.broker: /run/secrets/key
CHANGE `
	if got := b.deployCopy(files, "--dry-run"); !strings.HasPrefix(got, want) || strings.Contains(got, "hunter") {
		t.Errorf("the dry run printed:\n%swant no secret, and first:\n%s", got, want)
	}
}

func TestInstallPrintsASharedWarningOnce(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	boards := []provision.Outcome{
		{Address: "pi1", Warnings: []string{"journal"}},
		{Address: "pi2", Warnings: []string{"slow card", "journal"}},
		{Address: "pi3"},
	}
	newApp(Streams{}, Environment{}).board.InstallPage(&out, boardcmd.InstallOutput{Report: provision.Report{Boards: boards}})
	const want = "pi1, pi2:\n  Warning: journal\n\npi2:\n  Warning: slow card\n"
	if _, got, _ := strings.Cut(out.String(), "\n\n"); got != want {
		t.Errorf("after the table, got:\n%swant:\n%s", got, want)
	}
}

func TestBackupListBeginsWithVolumes(t *testing.T) {
	t.Parallel()
	list := backuprecord.Backups{Snapshots: make([]backuprecord.Snapshot, 2)}
	scheduled := []volumebackup.Status{{Last: time.Now()}, {App: "shop", Last: time.Now()}}
	for format, want := range map[string]string{
		"table": "TYPE volume backup snapshot",
		"wide":  "TYPE volume backup snapshot snapshot",
	} {
		var out strings.Builder
		a := newApp(Streams{}, Environment{})
		a.Settings = settings.Values{"output": format}
		a.board.BackupTable(list, scheduled).Write(&out)
		var kinds []string
		for line := range strings.Lines(out.String()) {
			kinds = append(kinds, strings.Fields(line)[0])
		}
		if got := strings.Join(kinds, " "); got != want {
			t.Errorf("first column with -o %s = %q, want %q", format, got, want)
		}
	}
}
