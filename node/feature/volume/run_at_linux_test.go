package volume

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestCopyOfEarlierDataNeedsExecAndABackup(t *testing.T) {
	c := startShop(t, workload.Protection{})
	c.running()
	service := c.server.places.All()[0].Services[0]
	r := DataCopyRequest{App: "shop", Service: service, Container: "x", At: time.Now()}
	_, err := CopyData.Call(t.Context(), c.As(auth.RoleOperator), r)
	c.WantError(err, api.KindDenied, "lacks containers:exec")
	_, err = CopyData.Call(t.Context(), c.As(auth.RoleAdmin), r)
	c.WantError(err, api.KindConflict, "has no volume with backups or a history")
}

func TestCopyNamesTheHostPathsThatItLacks(t *testing.T) {
	app := protectedApp("shop", 1, workload.Protection{})
	service := &app.Services[0]
	service.Spec.Mounts = append(service.Spec.Mounts,
		workload.Mount{Type: workload.MountBind, Source: "/srv/sockets", Target: "/a", ReadOnly: true},
		workload.Mount{Type: workload.MountBind, Source: "/srv/uploads", Target: "/b"})
	got := otherHostPaths([]workload.App{app}, DataCopyRequest{App: "shop", Service: service.Name})
	if want := []string{"/srv/sockets"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
