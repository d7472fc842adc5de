package lastlog

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

func TestRollbackAfterClockIsSetBackKeepsOutput(t *testing.T) {
	const good, bad = "localhost/web:good", "localhost/web:bad"
	f := &forgetter{seen: map[string]workload.App{}}
	c := featuretest.Start(t, func(h *feature.Host) { f.h = h })
	c.Main.Run().Report(func(p workload.Plan, r *workload.Report) {
		for _, i := range p.Instances {
			status := workload.InstanceStatus{
				ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot,
				Revision: i.Revision, Container: i.ID, State: workload.StateHealthy,
			}
			if i.Spec.Image == bad {
				status.State = workload.StateFailed
			}
			r.Instances = append(r.Instances, status)
		}
	})
	deploy := func(image string) workload.App {
		web := workload.Service{Name: "web", Mode: workload.ModeReplicated, Replicas: 1}
		web.Spec.Image = image
		web.Update.FailureAction = workload.FailureRollback
		file := workload.App{Name: "shop", Services: []workload.Service{web}}
		app, _, err := c.Master.Apps().PutApp(t.Context(), file, apps.Change{By: "test", Reason: "deploy"})
		c.Must(err)
		return app
	}
	deploy(good)
	runtest.Until(t, "revision 1 runs", func() bool { return c.Master.Apps().Apps()[0].Running == 1 })

	c.Skip(-time.Hour)
	f.seen["shop"] = deploy(bad)
	runtest.Until(t, "revision 2 is rolled back", func() bool { return f.h.Apps()[0].Revision == 1 })
	if got := f.removed(); len(got) > 0 {
		t.Errorf("removed() = %v, want none", got)
	}
}
