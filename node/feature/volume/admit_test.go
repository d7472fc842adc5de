package volume

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

// protectedApp returns an app with that many disks.
func protectedApp(name string, disks int, p workload.Protection) workload.App {
	app := workload.App{Name: name, Volumes: map[string]workload.Volume{}, Protections: map[string]workload.Protection{}}
	for i := range disks {
		name := fmt.Sprintf("db%02d", i)
		mounts := []workload.Mount{{Type: workload.MountVolume, Source: name, Target: "/db"}}
		s := workload.Service{Name: name, Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: "localhost/db:1", Mounts: mounts}}
		s.Spec.Restart.Policy, s.Update.FailureAction, s.Rollback.FailureAction = "always", "pause", "pause"
		app.Services = append(app.Services, s)
		app.Volumes[name], app.Protections[name] = workload.Volume{}, p
	}
	return app
}

// startWithSpace starts a cluster whose node has that much free space, and never creates its disks.
func startWithSpace(t *testing.T, free int64) *featuretest.Cluster {
	c := featuretest.Start(t, Serve)
	c.RunNode(func(n *feature.Node) {
		n.Handle("disks", func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
			return json.NewEncoder(s).Encode(map[string]int64{"free": free})
		})
	})
	return c
}

func TestAppThatNeedsTooManyDisks(t *testing.T) {
	c := featuretest.Start(t, Serve)
	_, _, err := c.Master.Apps().PutApp(t.Context(), protectedApp("shop", 33, workload.Protection{Copies: new(1)}), apps.Change{By: "test", Reason: "deploy"})
	c.WantError(err, api.KindConflict, "needs 33 new disks")
}

func TestAdmissionCountsAllPromisedSpace(t *testing.T) {
	c := startWithSpace(t, 10<<30)
	for _, step := range []struct {
		why, app string
		disks    int
		mib      int64
		fits     bool
	}{
		{"each disk fits, but not all", "shop", 4, 1024, false},
		{"the disk takes the reserve", "shop", 1, 3350, false},
		{"6 GiB with history", "shop", 2, 1024, true},
		{"another app was promised the space", "blog", 2, 1024, false},
		{"9 GiB in all", "blog", 1, 1024, true},
		{"an unchanged app", "shop", 2, 1024, true},
		{"one disk could grow, but not both", "shop", 2, 1200, false},
		{"both can grow", "shop", 2, 1100, true},
	} {
		app := protectedApp(step.app, step.disks, workload.Protection{Copies: new(0), Size: step.mib << 20})
		_, _, err := c.Master.Apps().PutApp(t.Context(), app, apps.Change{By: "test", Reason: "deploy"})
		if (err == nil) != step.fits || err != nil && !strings.Contains(err.Error(), "not enough disk space on node main") {
			t.Fatalf("%s: got %v", step.why, err)
		}
	}
}

func TestDiskQuotaOfLimitedUser(t *testing.T) {
	c := startWithSpace(t, 100<<30)
	deploy := func(user op.Doer, disks int) error {
		app := protectedApp("shop", disks, workload.Protection{Copies: new(0)})
		_, err := api.DeployApp.Call(t.Context(), user, api.DeployRequest{Name: app.Name, App: app})
		return err
	}
	key := c.As(auth.RoleOperator, "shop")
	c.Must(deploy(key, 8))
	c.WantError(deploy(key, 9), api.KindDenied, "would have 9 disks")
	c.Must(deploy(c.As(auth.RoleOperator), 9))
	runtest.Until(t, "the key may keep the ninth disk", func() bool { return deploy(key, 9) == nil })
}
