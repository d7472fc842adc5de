package volume

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// exportShop returns the list of an export, and the last content of the file "row" in each of its archives.
func (c *cluster) exportShop(during func(written int)) ([]Exported, map[string]string) {
	var response bytes.Buffer
	out := hookWriter{&response, func() { during(response.Len()) }}
	_, err := ExportAll.Run(c.t.Context(), c.Service.Router, auth.Admin("anna"), ExportAllRequest{App: "shop", To: out})
	c.Must(err)
	archives := map[string]*bytes.Buffer{}
	list, err := ReadExport(&response, func(_ int, v Exported) (io.Writer, error) {
		archives[v.Name] = new(bytes.Buffer)
		return archives[v.Name], nil
	})
	c.Must(err)
	rows := map[string]string{}
	for name, archive := range archives {
		entries := tar.NewReader(archive)
		for h, err := entries.Next(); err != io.EOF; h, err = entries.Next() {
			c.Must(err)
			if text, _ := io.ReadAll(entries); h.Name == "./row" {
				rows[name] = string(text)
			}
		}
	}
	return list, rows
}

func TestExportOfAnAppHasOneStateOfAllVolumes(t *testing.T) {
	c, on, _, _ := startBackedUpShop(t)
	db, uploads := filepath.Join(on.volumes, podmanName, "_data"), filepath.Join(t.TempDir(), "uploads")
	c.Must(os.MkdirAll(uploads+"/inner", 0o700))
	app := protectedApp("shop", 1, workload.Protection{Backup: workload.BackupPolicy{To: "usb"}})
	app.Services[0].Spec.Mounts = append(app.Services[0].Spec.Mounts,
		workload.Mount{Type: workload.MountBind, Source: uploads, Target: "/uploads"},
		workload.Mount{Type: workload.MountBind, Source: uploads + "/inner", Target: "/inner"})
	_, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app})
	c.Must(err)
	c.awaitMounts(on, 3)

	// The second writer mounts a Podman volume that binds the directory, as the service of a protected volume may.
	service, throughVolume := on.addWriter(41, db), on.addWriter(42, "/elsewhere")
	_, err = on.podman.EnsureVolume(t.Context(), podman.Volume{Name: "home", Options: map[string]string{"type": "none", "o": "bind", "device": uploads}})
	c.Must(err)
	id := strings.Repeat("42", 32)
	on.fake.Put(podman.Container{ID: id, Name: id[:8], State: podman.StateRunning, PID: 42, VolumeAt: map[string]string{"/data": "home"}})
	commit := func(text string) {
		c.Must(errors.Join(os.WriteFile(db+"/row", []byte(text), 0o600), os.WriteFile(uploads+"/row", []byte(text), 0o600)))
	}
	commit("old")
	c.Must(os.WriteFile(uploads+"/video", random(16<<20), 0o600)) // it is read last, and outlasts all buffers
	committed := false
	list, rows := c.exportShop(func(written int) {
		if written > 1<<20 && !committed {
			committed = true
			commit("new")
		}
	})
	want := []Exported{{Name: "db00", Source: "db00"}, {Name: "uploads", Source: uploads}}
	if !slices.Equal(list, want) || rows["db00"] != "new" || rows["uploads"] != "new" || !wasPaused(t, service) {
		t.Errorf("got %+v with %q, want %+v with the new row in both, after a pause", list, rows, want)
	}

	if !wasPaused(t, throughVolume) {
		t.Error("the container that writes through a volume was not paused")
	}

	c.Must(os.RemoveAll(uploads))
	list, rows = c.exportShop(func(int) {})
	if len(list) != 3 || len(rows) != 1 || !strings.Contains(list[2].Problem, "does not have its files") {
		t.Errorf("without the directory, got %+v with %q, want one archive and the reasons", list, rows)
	}

	r := ExportAllRequest{App: "shop", To: io.Discard}
	for want, rights := range map[string]auth.Rights{
		"containers:exec": {Role: auth.RoleOperator},
		"only for blog":   {Role: auth.RoleOperator, Exec: true, Apps: []string{"blog"}},
		"host access":     {Role: auth.RoleOperator, Exec: true},
	} {
		_, err = ExportAll.Run(t.Context(), c.Service.Router, auth.Holder("ben", rights), r)
		c.WantError(err, api.KindDenied, want)
	}
}

// awaitMounts waits until the running revision, which has that many mounts, is the one in a board's plan.
func (c *cluster) awaitMounts(b *board, mounts int) {
	runtest.Until(c.t, "the update has finished", func() bool {
		app, _ := c.server.Revisions().Running("shop")
		planned := c.server.PlanOf(b.ID).Instances
		return len(app.Data()) == mounts && len(planned) == 1 && planned[0].Revision == app.Revision
	})
}
