package disk

import (
	"errors"
	"net/http"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

func TestRemovalsOnAFullMaster(t *testing.T) {
	t.Parallel()
	var s *Service
	c, ctx := featuretest.Start(t, func(h *feature.Host) { s = New(h, place.New(h)) }), t.Context()
	c.Main.Run()
	other := c.Join("kitchen")
	app := workload.App{Name: "shop", Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Replicas: 1, Spec: workload.ContainerSpec{Image: "a:1"},
	}}}
	_, _, err := c.Master.Apps().PutApp(ctx, app, apps.Change{})
	c.Must(err)
	runtest.Until(t, "the app is planned", func() bool { return len(c.Master.PlanOf(c.Main.ID).Instances) == 1 })
	r := Record{state.Record{ID: newID(), App: "old", Writer: c.Main.ID}, Contents{Volumes: []Volume{{Key: "db", Stage: Settled}}}}
	c.Must(s.records.Save(ctx, r.ID, r, nil))
	moved := workload.Data{Key: "old:/srv", Path: "/srv"}
	c.Must(s.places.Set(ctx, other.ID, moved))
	c.Must(s.places.Set(ctx, c.Main.ID, moved))

	c.Full.Store(true)
	_, err = c.As(auth.RoleAdmin).Do(ctx, http.MethodDelete, "/api/v1/apps/shop", nil, nil)
	c.Must(err)
	runtest.Until(t, "the app leaves the plan", func() bool { return len(c.Master.PlanOf(c.Main.ID).Instances) == 0 })
	c.Must(s.Remove(ctx, r, "db"))
	runtest.Until(t, "the disk's record is deleted", func() bool { return !s.records.Has(r.ID) })
	lock, err := s.places.Lock(ctx, moved.Key)
	c.Must(err)
	defer lock.Release()
	c.Must(s.places.Forget(ctx, moved.Key, other.ID))
	_, err = c.As(auth.RoleAdmin).Do(ctx, http.MethodDelete, "/api/v1/nodes/"+other.ID, nil, nil)
	c.Must(err)
	if _, _, err := c.Master.Apps().PutApp(ctx, app, apps.Change{}); !errors.Is(err, store.ErrDiskFull) {
		t.Errorf("a deploy during a removal: %v, want ErrDiskFull", err)
	}
}
