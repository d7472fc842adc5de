package volume

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

func TestAuditNamesARestoresOptions(t *testing.T) {
	got, _ := Restore.Audit(RestoreRequest{From: "nas", Key: "secret", At: time.Unix(0, 0), Snapshot: "s", As: "old"})
	if want := "restore volume from nas to snapshot s at 1970-01-01T00:00:00Z as old"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRightsOnPlainVolumes(t *testing.T) {
	c, ctx := featuretest.Start(t, Serve), t.Context()
	for name, mount := range map[string]workload.Mount{
		"shop": {Type: workload.MountVolume, Source: "db", Target: "/db"},
		"host": {Type: workload.MountBind, Source: "/srv/db", Target: "/db"},
	} {
		service := workload.Service{Name: "db", Replicas: 1, Spec: workload.ContainerSpec{Image: "localhost/db:1", Mounts: []workload.Mount{mount}}}
		app := workload.App{Name: name, Services: []workload.Service{service}, Volumes: map[string]workload.Volume{"db": {}}}
		_, _, err := c.Master.Apps().PutApp(ctx, app, apps.Change{By: "test", Reason: "deploy"})
		c.Must(err)
	}
	operator, stranger := c.As(auth.RoleOperator), c.As(auth.RoleOperator, "blog")
	_, err := Show.Call(ctx, c.As(auth.RoleViewer, "shop"), "shop/db")
	c.Must(err)
	for _, ref := range []string{"shop/db", "piccolo-shop-db", "/srv/db"} {
		_, err = Show.Call(ctx, stranger, ref)
		c.WantError(err, api.KindDenied, "only for blog")
	}
	_, err = Move.Call(ctx, c.As(auth.RoleViewer), MoveRequest{Volume: "shop/db"})
	c.WantError(err, api.KindDenied, "lacks apps:write")
	_, err = Move.Call(ctx, stranger, MoveRequest{Volume: "shop/db"})
	c.WantError(err, api.KindDenied, "only for blog")
	_, err = Move.Call(ctx, operator, MoveRequest{Volume: "host/db"})
	c.WantError(err, api.KindDenied, "host access")
	_, err = Move.Call(ctx, operator, MoveRequest{Volume: "shop/db"})
	c.WantError(err, api.KindNotFound, "no node has")
	_, err = Export.Call(ctx, operator, ExportRequest{Volume: "shop/db"})
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = Import.Call(ctx, operator, ImportRequest{Volume: "shop/db"})
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = Fill.Call(ctx, operator, FillRequest{App: "shop", Name: "data"})
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = Fill.Run(ctx, c.Service.Router, auth.Admin("anna"), FillRequest{App: "shop", Name: "../blog"})
	c.WantError(err, api.KindInvalid, "invalid app or directory name")
	_, err = Remove.Call(ctx, operator, RemoveRequest{Volume: "shop/db"})
	c.WantError(err, api.KindDenied, "lacks volumes:remove")
}

func TestRightsOnUnmountedVolume(t *testing.T) {
	var places *place.Service
	c, ctx := featuretest.Start(t, func(h *feature.Host) { places = serve(h).places }), t.Context()
	lock, err := places.Lock(ctx, "/srv/db")
	c.Must(err)
	c.Must(lock.Set(c.Main.ID, workload.Data{Key: "/srv/db", Path: "/srv/db"}))
	lock.Release()
	request := SnapshotRequest{Volume: "/srv/db", Name: "s"}
	_, err = MakeSnapshot.Call(ctx, c.As(auth.RoleOperator), request)
	c.WantError(err, api.KindDenied, "only an administrator")
	_, err = MakeSnapshot.Call(ctx, c.As(auth.RoleAdmin), request)
	c.WantError(err, api.KindConflict, "copies")
}
