package volume

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

func TestRemoveLeftoverByItsFormerName(t *testing.T) {
	const name = "piccolo-old-db-data"
	c, ctx := startShop(t, workload.Protection{}), t.Context()
	b := c.boards[c.Main.ID]
	_, err := b.podman.EnsureVolume(ctx, podman.Volume{Name: name, Labels: map[string]string{workload.LabelApp: "old"}})
	c.Must(err)
	b.Report(func(_ workload.Plan, r *workload.Report) { r.Volumes = []string{name} })
	runtest.Until(t, "the volume is listed", func() bool { return len(c.server.copiesOf(name)) > 0 })
	for app, want := range map[string]int{"old": 1, "ol": 0} {
		if list, err := List.Call(ctx, c.As(auth.RoleViewer), VolumeQuery{App: app}); len(list) != want || err != nil {
			t.Errorf("the volumes of %s: got %v, %v", app, list, err)
		}
	}
	runtest.Until(t, "the volume is not listed for old-db", func() bool { // the node may answer too late
		list, err := List.Call(ctx, c.As(auth.RoleViewer), VolumeQuery{App: "old-db"})
		return len(list) == 0 && err == nil
	})

	_, err = Remove.Call(ctx, c.As(auth.RoleAdmin), RemoveRequest{Volume: "old-db/data"})
	c.WantError(err, api.KindConflict, "belongs to another app")
	if list, err := c.server.removable(ctx, RemoveRequest{Volume: "old/db-data"}); len(list) != 1 || list[0].Name != name {
		t.Errorf("got %v, %v", list, err)
	}
}

func TestExportLeftoverByItsFormerName(t *testing.T) {
	c := startShop(t, workload.Protection{})
	b := c.boards[c.Main.ID]
	left := podman.Volume{Name: "piccolo-old-db-data", Labels: map[string]string{workload.LabelApp: "old"}}
	_, err := b.podman.EnsureVolume(t.Context(), left)
	c.Must(err)
	b.Report(func(_ workload.Plan, r *workload.Report) { r.Volumes = []string{left.Name} })
	runtest.Until(t, "the volume is listed", func() bool { return len(c.server.copiesOf(left.Name)) > 0 })

	var archive bytes.Buffer
	c.Must(c.server.export(t.Context(), auth.Admin("anna"), ExportRequest{Volume: "old/db-data", To: &archive}))
	if archive.Len() == 0 {
		t.Error("the archive is empty")
	}
	err = c.server.export(t.Context(), auth.Admin("anna"), ExportRequest{Volume: "old-db/data", To: &archive})
	c.WantError(err, api.KindConflict, "belongs to another app")
}

func TestRemovalOfAPodmanVolumeFailsIfItCannotBeSynced(t *testing.T) {
	c := startShop(t, workload.Protection{})
	b := c.boards[c.Main.ID]
	// The fake removes volumes only with an interceptor.
	b.fake.Intercept(func(_ string, _ http.ResponseWriter, _ *http.Request, serve func()) { serve() })
	c.Must(os.Symlink("volumes", filepath.Join(b.volumes, "volumes"))) // a loop, which cannot be opened
	err := transfer.On(c.server.Host, b.ID).Remove(t.Context(), transfer.Place{Volume: "piccolo-old-db"})
	if err == nil || !strings.Contains(err.Error(), "symbolic links") {
		t.Errorf("got %v, want the error of the sync", err)
	}
}

func TestListNamesTheVolumesOfARemovedApp(t *testing.T) {
	c := startShop(t, workload.Protection{})
	b := c.boards[c.Main.ID]
	left := podman.Volume{Name: "piccolo-my-home-db-data", Labels: map[string]string{workload.LabelApp: "my-home"}}
	_, err := b.podman.EnsureVolume(t.Context(), left)
	c.Must(err)
	b.Report(func(_ workload.Plan, r *workload.Report) { r.Volumes = []string{left.Name} })
	dir := workload.OwnPath("my-home", "config")
	c.Must(c.server.places.Set(t.Context(), b.ID, workload.Data{Key: "my-home:" + dir, Path: dir}))

	runtest.Eventually(t, "the names are listed", func() string {
		out, err := runList(t.Context(), c.As(auth.RoleViewer), listFlags{Of: "my-home"})
		var got []string
		for _, row := range out.Rows {
			got = append(got, fmt.Sprint(row[0], "/", row[1]))
		}
		want := []string{"my-home/config", "my-home/db-data"}
		if err != nil || !slices.Equal(got, want) {
			return fmt.Sprintf("got %q and error %v, want %q", got, err, want)
		}
		return ""
	})
}
