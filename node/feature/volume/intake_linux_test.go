package volume

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/workload"
)

// stageFile uploads an empty file for a part of the app farm.
func (c *cluster) stageFile(p intake.IntakePart, continues bool, name string) error {
	head, err := json.Marshal(p)
	c.Must(err)
	body := bytes.NewBuffer(head)
	w := tar.NewWriter(body)
	c.Must(w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Uid: os.Getuid(), Gid: os.Getgid()}))
	c.Must(w.Close())
	upload := intake.IntakeUpload{App: "farm", Continue: continues, From: body}
	_, err = intake.Stage.Run(c.t.Context(), c.Service.Router, auth.Admin("anna"), upload)
	return err
}

func TestIntakeReplacesOnlyTheAppsOwnFiles(t *testing.T) {
	c := startShop(t, workload.Protection{})
	ctx, admin, b := t.Context(), c.As(auth.RoleAdmin), c.running()
	b.fake.Intercept(func(_ string, _ http.ResponseWriter, _ *http.Request, serve func()) { serve() }) // allows removals
	path, foreign := filepath.Join(t.TempDir(), "photos"), t.TempDir()
	c.Must(os.WriteFile(foreign+"/mine", nil, 0o600))
	hostPath := intake.IntakePart{Node: b.ID, Key: "farm:" + path, Path: path, Staging: "a"}
	volume := intake.IntakePart{Node: b.ID, Key: "piccolo-farm-db", Volume: "piccolo-farm-db", Staging: "b"}
	others := []intake.IntakePart{
		{Node: b.ID, Key: "farm:" + foreign, Path: foreign, Staging: "c"},
		{Node: b.ID, Key: podmanName, Volume: podmanName, Staging: "d"},
	}
	own := intake.IntakeRequest{App: "farm", Parts: []intake.IntakePart{hostPath, volume}}
	wantHolds := func(want string) {
		t.Helper()
		survey, err := intake.Survey.Call(ctx, admin, intake.IntakeRequest{App: "farm", Parts: append(own.Parts, others...)})
		c.Must(err)
		var got []string
		for _, place := range survey.Places {
			got = append(got, place.Holds)
		}
		if strings.Join(got, ",") != want {
			t.Errorf("the places hold %q, want %s", got, want)
		}
	}
	wantHolds(",,foreign,shared")
	for _, p := range others {
		c.WantError(c.stageFile(p, false, "x"), api.KindConflict, "do not belong to app farm")
	}

	c.Must(c.stageFile(hostPath, false, "first"))
	c.Must(c.stageFile(volume, false, "first"))
	_, err := intake.Discard.Call(ctx, admin, own)
	c.Must(err)
	left, _ := filepath.Glob(path + "*")
	if volumes, err := b.podman.Volumes(ctx); len(left)+len(volumes) > 0 || err != nil {
		t.Errorf("a discard has left %q and %v: %v", left, volumes, err)
	}

	for _, p := range own.Parts {
		c.Must(c.stageFile(p, false, "first"))
		c.Must(c.stageFile(p, true, "second"))
	}
	_, err = intake.Commit.Call(ctx, admin, own)
	c.Must(err)
	_, err = intake.Discard.Call(ctx, admin, own) // a service may have written to committed files
	c.Must(err)
	wantHolds("leftover,leftover,foreign,shared")
	location, _ := c.server.places.Location(volume.Key)
	if files, _ := os.ReadDir(path); len(files) != 2 || location.Node != b.ID {
		t.Errorf("files = %v, location = %+v; want both uploads, on %s", files, location, b.ID)
	}

	_, err = intake.Commit.Call(ctx, admin, intake.IntakeRequest{App: "shop"})
	c.WantError(err, api.KindConflict, "already exists")
	_, err = intake.Survey.Call(ctx, c.As(auth.RoleOperator), own)
	c.WantError(err, api.KindDenied, "lacks volumes:intake")
	volume.Staging = "../x"
	c.WantError(c.stageFile(volume, false, "x"), api.KindInvalid, "invalid staging name")
}
