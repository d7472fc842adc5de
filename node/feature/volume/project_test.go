package volume

import (
	"net/http"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestRemovedAppDoesNotGetTheCopyOfAnInterruptedConversion(t *testing.T) {
	t.Parallel()
	var s *server
	c := featuretest.Start(t, func(h *feature.Host) { s = serve(h) })
	ctx, admin := t.Context(), c.As(auth.RoleAdmin)
	c.Main.Run().Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			r.Instances = append(r.Instances, workload.InstanceStatus{
				ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision,
				State: workload.StateRunning, Container: "c1",
			})
		}
	})
	const host = "/srv/shop/data"
	copied, filled := workload.OwnPath("shop", "data"), workload.OwnPath("shop", "media")
	runAndRemove := func(source string) {
		app := protectedApp("shop", 1, workload.Protection{})
		app.Volumes, app.Protections = nil, nil
		app.Services[0].Spec.Mounts = []workload.Mount{{Type: workload.MountBind, Source: source, Target: "/data"}}
		_, err := api.DeployApp.Call(ctx, admin, api.DeployRequest{Name: "shop", App: app})
		c.Must(err)
		runtest.Until(t, "a container has mounted "+source, func() bool { return s.wasMounted("shop:" + source) })
		_, err = admin.Do(ctx, http.MethodDelete, "/api/v1/apps/shop", nil, nil)
		c.Must(err)
		runtest.Until(t, "the app leaves the plan", func() bool { return len(c.Master.PlanOf(c.Main.ID).Instances) == 0 })
	}
	wantPaths := func(want ...string) {
		t.Helper()
		got, err := deploy.ListPaths.Call(ctx, admin, "shop")
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}

	runAndRemove(host)
	for _, path := range []string{copied, filled} {
		c.Must(s.places.Set(ctx, c.Main.ID, workload.Data{Key: "shop:" + path, App: "shop", Path: path}))
	}
	wantPaths(filled, host)
	runAndRemove(copied)
	wantPaths(copied, filled, host)
}
