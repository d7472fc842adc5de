package disk

import (
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/history"
	"piccolo.io/piccolo/node/workload"
)

func TestLimitedOperatorSeesFailover(t *testing.T) {
	var s Service
	c := featuretest.Start(t, func(h *feature.Host) { s.h = h })
	old := Record{state.Record{App: "shop", Version: 1, Epoch: 1, Writer: c.Join("board").ID}, Contents{Volumes: []Volume{{Name: "db"}}}}
	next := old
	next.Epoch, next.Writer = 2, c.Main.ID
	s.emitEvents(old, next)

	for app, want := range map[string]bool{"shop": true, "blog": false} {
		events, err := api.ListEvents.Call(t.Context(), c.As(auth.RoleOperator, app), api.EventsRequest{EventQuery: api.EventQuery{App: "shop"}})
		c.Must(err)
		if got := len(events) == 1 && events[0].Kind == "VolumeMoved" && events[0].Data[workload.EventApp] == "shop"; got != want {
			t.Errorf("the operator of %s sees %+v", app, events)
		}
	}
	runtest.Until(t, "the event is stored with its app", func() bool {
		stored, _ := c.Master.Events(t.Context(), "", time.Time{}, 100)
		return slices.ContainsFunc(stored, func(e history.Event) bool { return e.Data[workload.EventApp] == "shop" })
	})
}
