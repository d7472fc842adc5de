package volume

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func (b *board) write(text string) { b.c.Must(os.WriteFile(b.file("db"), []byte(text), 0o600)) }

// startOnASub starts a backed-up volume that has been moved to a sub, and has been written since its backup.
func startOnASub(t *testing.T) (c *cluster, on *board, restore RestoreRequest) {
	c, first, key, _ := startBackedUpShop(t)
	first.write("backed up")
	for _, b := range c.boards {
		if b != first && b.Node != c.Main {
			on = b
		}
	}
	c.Must(c.move(t.Context(), on)())
	on.Report(on.report)
	_, err := volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(err)
	on.write("newest")
	later := c.Now().Add(time.Hour)
	c.Must(os.Chtimes(on.file("db"), later, later))
	if alerts := c.server.unsavedAlerts(); len(alerts) > 0 {
		t.Errorf("a move has raised %+v", alerts)
	}
	return c, on, RestoreRequest{Volume: ref, Key: string(key.Encode())}
}

func (c *cluster) wantUnsaved(nodes ...string) {
	c.t.Helper()
	runtest.Eventually(c.t, "the alerts", func() string {
		var got []string
		for _, a := range c.server.unsavedAlerts() {
			got = append(got, strings.TrimPrefix(a.ID, ref+"@"))
		}
		if !slices.Equal(got, nodes) {
			return fmt.Sprintf("got alerts for %q, want %q", got, nodes)
		}
		return ""
	})
}

func TestWritesOfAReturnedBoardRaiseAnAlertUntilTheyAreSaved(t *testing.T) {
	c, on, restore := startOnASub(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	on.Lose()
	c.Skip(time.Minute)
	_, err := Restore.Call(ctx, admin, restore)
	c.Must(err)
	c.wantUnsaved()

	on.boot()
	c.wantUnsaved(on.Name)
	_, err = Remove.Call(ctx, admin, RemoveRequest{Volume: ref, Old: true})
	c.WantError(err, api.KindConflict, "may have writes that exist nowhere else")
	runtest.Until(t, "the node is Ready", func() bool { return len(c.server.Candidates(c.server.Apps()[0], []string{"db00"})) == 3 })
	c.WantError(c.move(ctx, on)(), api.KindConflict, "would replace the files on "+on.Name)

	var archive bytes.Buffer
	_, err = Export.Run(ctx, c.Service.Router, auth.Admin("anna"), ExportRequest{Volume: ref, Node: on.Name, To: &archive})
	if err != nil || !strings.Contains(archive.String(), "newest") {
		t.Fatalf("the export lacks the newest write: %v", err)
	}
	c.wantUnsaved()
}

func TestNoCommandPassesOverTheFilesOfARejoinedBoard(t *testing.T) {
	c, removed, restore := startOnASub(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	removed.Lose()
	c.Skip(time.Minute)
	_, err := api.RemoveNode.Call(ctx, admin, removed.ID)
	c.Must(err)
	again := &board{Node: c.Join("cellar"), c: c, podman: removed.podman, fake: removed.fake, volumes: removed.volumes}
	c.boards[again.ID] = again
	again.boot()

	var old string
	runtest.Eventually(t, "the choices", func() string {
		d, err := Show.Call(ctx, admin, ref)
		var got []string
		for _, choice := range d.Choices {
			got = append(got, string(choice.Source))
		}
		if !slices.Equal(got, []string{"old", "backup", "old", "empty"}) || d.Choices[0].Place != "cellar" {
			return fmt.Sprintf("got %+v, %v; want cellar, the backup, the old copy and nothing", d.Choices, err)
		}
		old = d.Choices[2].Place
		return ""
	})
	_, err = Restore.Call(ctx, admin, restore)
	c.WantError(err, api.KindConflict, "the files on cellar")
	all, err := Restore.Call(ctx, admin, RestoreRequest{All: true, Key: restore.Key})
	if err != nil || len(all) != 1 || !strings.Contains(all[0].Skipped, "volume move "+ref+" cellar --no-copy") {
		t.Errorf("restore --all = %+v, %v; want it to skip the volume and name the board", all, err)
	}
	_, err = api.StartApp.Call(ctx, admin, api.StartRequest{App: "shop", Empty: true})
	c.WantError(err, api.KindConflict, "would start empty, without the files on cellar")
	_, err = Move.Call(ctx, admin, MoveRequest{Volume: ref, Node: old, NoCopy: true})
	c.WantError(err, api.KindConflict, "may be newer than the old copy on "+old)

	runtest.Eventually(t, "the choice", func() string { // once the node is Ready
		if _, err := Move.Call(ctx, admin, MoveRequest{Volume: ref, Node: "cellar", NoCopy: true}); err != nil {
			return err.Error()
		}
		return ""
	})
	c.wantRunning(again)
	if got, err := os.ReadFile(again.file("db")); string(got) != "newest" {
		t.Errorf("the service has %q, %v; want the newest write", got, err)
	}
}

func TestReplacedContentsCanBeExported(t *testing.T) {
	c, _, restore := startOnASub(t)
	done, err := Restore.Call(t.Context(), c.As(auth.RoleAdmin), restore)
	c.Must(err)
	var archive bytes.Buffer
	export := func(path string) error {
		r := ExportRequest{Volume: ref, Replaced: path, To: &archive}
		_, err := Export.Run(t.Context(), c.Service.Router, auth.Admin("anna"), r)
		return err
	}
	if err := export(done[0].Replaced); err != nil || !strings.Contains(archive.String(), "newest") {
		t.Errorf("the export lacks the replaced write: %v", err)
	}
	c.WantError(export(t.TempDir()), api.KindNotFound, "replaced contents")
}

func TestEditIsRefusedOnlyIfTheVolumeHasFiles(t *testing.T) {
	c := startShop(t, workload.Protection{})
	on := c.running()
	_, err := on.podman.EnsureVolume(t.Context(), podman.Volume{Name: podmanName})
	c.Must(err)
	scaled := protectedApp("shop", 1, workload.Protection{})
	scaled.Protections = nil
	scaled.Services[0].Replicas = 2
	c.Must(c.server.checkKeepsData(scaled))

	on.write("row")
	_, err = api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: scaled})
	c.WantError(err, api.KindConflict, "db00 cannot run several instances: its volume shop/db00 is on "+on.Name)
}

func TestDisposableVolumeScalesAlthoughItHasALocation(t *testing.T) {
	c := startShop(t, workload.Protection{})
	on := c.running()
	c.Must(c.server.places.Set(t.Context(), on.ID, c.server.places.All()[0].Data))
	scaled := protectedApp("shop", 1, workload.Protection{})
	scaled.Protections = nil
	scaled.Services[0].Replicas = 2
	deploy := func() error {
		_, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: scaled})
		return err
	}
	c.WantError(deploy(), api.KindConflict, "disposable: [/db]")

	scaled.Services[0].Disposable = []string{"/db"}
	c.Must(deploy())
	runtest.Eventually(t, "the instances are on two nodes", func() string {
		placed := c.server.Status().Placed("shop")
		if len(placed) != 2 || placed[0].Node == placed[1].Node {
			return fmt.Sprintf("%+v", placed)
		}
		return ""
	})
}

func TestConstraintAwayFromAVolumeIsRefused(t *testing.T) {
	c := startShop(t, workload.Protection{})
	on := c.running()
	app := protectedApp("shop", 1, workload.Protection{})
	app.Protections = nil
	app.Services[0].Placement.Constraints = []workload.Constraint{{Key: "node.hostname", Value: "cellar"}}
	_, _, tried := c.server.Planner().TryApp(app, nil)
	_, deployed := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app})
	for _, err := range []error{tried, deployed} {
		c.WantError(err, api.KindConflict, "its volume shop/db00 is on "+on.Name+", which does not meet node.hostname==cellar")
	}
	if n := len(c.server.Revisions().Revisions("shop")); n != 1 {
		t.Errorf("got %d revisions, want 1", n)
	}
}
