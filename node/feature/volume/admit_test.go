package volume

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
)

func TestAppThatNeedsTooManyDisks(t *testing.T) {
	c := featuretest.Start(t, Serve)
	app := workload.App{Name: "shop", Volumes: map[string]workload.Volume{}, Protections: map[string]workload.Protection{}}
	for i := range 33 {
		name := fmt.Sprint("db", i)
		mounts := []workload.Mount{{Type: workload.MountVolume, Source: name, Target: "/db"}}
		app.Services = append(app.Services, workload.Service{Name: name, Replicas: 1, Spec: workload.ContainerSpec{Image: "localhost/db:1", Mounts: mounts}})
		app.Volumes[name], app.Protections[name] = workload.Volume{}, workload.Protection{Copies: new(1)}
	}
	_, _, err := c.Master.Apps().PutApp(t.Context(), app, "test", "deploy")
	c.WantError(err, api.KindConflict, "needs 33 new disks")
}
