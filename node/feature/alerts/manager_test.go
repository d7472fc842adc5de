package alerts

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func TestStaleConfigRevisionIsRefused(t *testing.T) {
	t.Parallel()
	c := featuretest.Start(t, Serve)
	put := func(revision int64, gather time.Duration) (alerting.Config, error) {
		config := alerting.Config{Revision: revision, Gather: topology.Duration(gather)}
		return api.PutAlertConfig.Call(t.Context(), c.As(auth.RoleAdmin), api.AlertConfigChange{Config: config})
	}
	first, err := put(0, time.Second)
	c.Must(err)
	if same, err := put(0, time.Second); same.Revision != first.Revision {
		t.Errorf("an unchanged configuration went from revision %d to %d: %v", first.Revision, same.Revision, err)
	}
	_, err = put(first.Revision, 2*time.Second)
	c.Must(err)
	_, err = put(first.Revision, 3*time.Second)
	c.WantError(err, api.KindConflict, "has changed since revision")
}

func TestNotificationFollowsTheEndOfASilence(t *testing.T) {
	t.Parallel()
	var received atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { received.Add(1) }))
	t.Cleanup(receiver.Close)
	c, ctx := featuretest.Start(t, Serve), t.Context()
	admin := c.As(auth.RoleAdmin)
	silence, err := AddSilence.Call(ctx, admin, api.SilenceRequest{For: hour})
	c.Must(err)
	_, err = api.PutAlertConfig.Call(ctx, admin, api.AlertConfigChange{Config: alerting.Config{
		Channels: []alerting.Channel{{Name: "hook", Type: alerting.Webhook, URL: receiver.URL}},
		Rules:    []alerting.Rule{{Name: "always", When: "true", For: new(topology.Duration)}}, Gather: topology.Duration(time.Second),
	}})
	c.Must(err)
	runtest.Until(t, "the rule's alert is listed as silenced", func() bool {
		list, _ := api.ListAlerts.Call(ctx, admin, op.None{})
		return len(list) == 1 && list[0].Silenced != ""
	})
	_, err = RemoveSilence.Call(ctx, admin, silence.ID)
	c.Must(err)
	runtest.Until(t, "the notification arrives", func() bool { return received.Load() > 0 })

	outboxes := store.NewCollection[alerting.Outbox](c.Master.Store(), "notices", "notices")
	_, err = outboxes.Get(ctx, "hook")
	c.Must(err)
	_, err = api.PutAlertConfig.Call(ctx, admin, api.AlertConfigChange{})
	c.Must(err)
	runtest.Until(t, "the outbox and the alert are deleted", func() bool {
		_, err := outboxes.Get(ctx, "hook")
		return errors.Is(err, store.ErrNotFound) && len(c.Master.Alerts()) == 0
	})
}
