package volume

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// update deploys the app with another image for its database, and with a client unless its image is empty.
func (c *cluster) update(database, client string) {
	c.t.Helper()
	app := protectedApp("shop", 1, workload.Protection{Copies: new(1), Size: 64 << 20})
	app.Services[0].Spec.Image = database
	if client != "" {
		web := app.Services[0]
		web.Name, web.Spec.Image, web.Spec.Mounts = "web", client, nil
		app.Services = append(app.Services, web)
	}
	_, err := api.DeployApp.Call(c.t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app})
	c.Must(err)
}

// awaitImage waits until an instance has the image, and returns the snapshots with a prefix at that time.
func (c *cluster) awaitImage(image, prefix string) (snapshots []string) {
	c.t.Helper()
	runtest.Eventually(c.t, image+" is planned", func() string {
		for id := range c.boards {
			hasImage := func(i workload.Instance) bool { return i.Spec.Image == image }
			if slices.ContainsFunc(c.server.PlanOf(id).Instances, hasImage) {
				return ""
			}
		}
		return fmt.Sprintf("%+v", c.Service.Knowledge.Instances("shop"))
	})
	for _, s := range c.server.history.Describe(c.t.Context(), c.server.disks.All()[0]).Snapshots {
		if strings.HasPrefix(s.Name, prefix) {
			snapshots = append(snapshots, s.Name)
		}
	}
	return snapshots
}

func TestUpdateHasASnapshotWithoutACurrentCopy(t *testing.T) {
	c, writer, replica := startProtected(t)
	writer.commit(nil)
	replica.Lose()
	c.awaitState("unprotected", writer)
	c.update("localhost/db:2", "")
	if got := c.awaitImage("localhost/db:2", "update-"); len(got) != 1 {
		t.Errorf("got the snapshots %v, want one", got)
	}
}

func TestUpdateOfAClientHasASnapshot(t *testing.T) {
	c, writer, _ := startProtected(t)
	writer.commit(nil)
	for _, image := range []string{"localhost/web:1", "localhost/web:2"} {
		c.update("localhost/db:1", image)
		if got := c.awaitImage(image, "deploy-"); len(got) != 1 {
			t.Errorf("%s: got the snapshots %v, want one", image, got)
		}
	}
}

func TestUpdateFollowsOneThatHasNotServed(t *testing.T) {
	c, writer, _ := startProtected(t)
	writer.commit(nil)
	writer.slow.Store(true)
	for _, image := range []string{"localhost/db:2", "localhost/db:3"} {
		c.update(image, "")
		if got := c.awaitImage(image, "update-"); len(got) == 0 {
			t.Errorf("%s: got no snapshot, want at least one", image)
		}
	}
}

// startWithAllSnapshots returns a cluster whose volume can have no further snapshot.
func startWithAllSnapshots(t *testing.T) *cluster {
	c, writer, replica := startProtected(t)
	writer.commit(nil)
	_, err := c.server.history.Current(t.Context(), c.server.disks.All()[0]) // waits for the first base
	c.Must(err)
	log := replica.disk.Load().Log()
	for i := range chain.MaxPins {
		c.Must(log.Pin(fmt.Sprint("kept-", i), log.End()))
	}
	return c
}

func TestUpdateWaitsForItsSnapshot(t *testing.T) {
	c := startWithAllSnapshots(t)
	c.update("localhost/db:1", "localhost/web:1")
	runtest.Until(t, "an attempt has failed", func() bool {
		events, _ := api.ListEvents.Call(t.Context(), c.As(auth.RoleAdmin), api.EventsRequest{})
		return strings.Contains(fmt.Sprint(events), "the update waits for its snapshot")
	})
	c.Must(c.server.history.RemoveSnapshot(t.Context(), c.server.disks.All()[0], "kept-0"))
	if got := c.awaitImage("localhost/web:1", "deploy-"); len(got) != 1 {
		t.Errorf("got the snapshots %v, want one", got)
	}
}

func TestUpdateFailsWithoutItsSnapshot(t *testing.T) {
	c := startWithAllSnapshots(t)
	c.server.history.SnapshotTimeout = time.Millisecond
	c.update("localhost/db:2", "")
	const want = "cannot take a snapshot of volume db00 before the update"
	runtest.Eventually(t, "the update has failed", func() string {
		_, rollout, _ := c.server.Rollout("shop")
		if !strings.Contains(rollout.Reason, want) || !strings.Contains(rollout.Reason, "too many snapshots") {
			return fmt.Sprintf("%+v", rollout)
		}
		return ""
	})
	for _, i := range c.server.PlanOf(c.running().ID).Instances {
		if i.Spec.Image != "localhost/db:1" {
			t.Errorf("the service runs %s, want its earlier image", i.Spec.Image)
		}
	}
}
