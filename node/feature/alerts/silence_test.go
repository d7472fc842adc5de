package alerts

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const hour = topology.Duration(time.Hour)

func TestSilencesAreAuthorizedAndAudited(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	c.AddApp("shop")
	admin, limited := c.As(auth.RoleAdmin), c.As(auth.RoleOperator, "shop")
	roof, err := AddSilence.Call(ctx, admin, api.SilenceRequest{Node: "main", For: hour})
	c.Must(err)
	shop, err := AddSilence.Call(ctx, limited, api.SilenceRequest{App: "shop", For: hour})
	c.Must(err)
	_, err = AddSilence.Call(ctx, limited, api.SilenceRequest{For: hour})
	c.WantError(err, api.KindDenied, "only for shop")
	if list, err := ListSilences.Call(ctx, limited, op.None{}); len(list) != 1 || list[0] != shop {
		t.Errorf("a limited user sees %+v, %v", list, err)
	}
	_, err = RemoveSilence.Call(ctx, limited, roof.ID)
	c.WantError(err, api.KindNotFound, "run `piccolo alert silences`")
	_, err = RemoveSilence.Call(ctx, limited, shop.ID)
	c.Must(err)
	_, err = RemoveSilence.Call(ctx, c.Sub(), roof.ID)
	c.WantError(err, api.KindUnavailable, "this node is a sub and cannot acknowledge or silence alerts")
	c.WantAudit(
		"admin alerts:write silence for 1h0m0s main: ok",
		"operator alerts:write silence for 1h0m0s shop: ok",
		"operator alerts:write silence for 1h0m0s all: denied",
		"operator alerts:write end silence "+roof.ID+": not-found",
		"operator alerts:write end silence "+shop.ID+": ok",
	)
}

func TestInvalidSilencesAreRefused(t *testing.T) {
	t.Parallel()
	c := featuretest.Start(t, Serve)
	c.AddApp("shop")
	add := func(conn op.Doer, r api.SilenceRequest) error {
		_, err := AddSilence.Call(t.Context(), conn, r)
		return err
	}
	admin, limited := c.As(auth.RoleAdmin), c.As(auth.RoleOperator, "shop")
	c.WantError(add(admin, api.SilenceRequest{}), api.KindInvalid, "between 1s and 744h (31 days)")
	c.WantError(add(admin, api.SilenceRequest{For: 745 * hour}), api.KindInvalid, "between 1s")
	c.WantError(add(admin, api.SilenceRequest{For: hour, Comment: strings.Repeat("x", 201)}), api.KindInvalid, "exceed 200 bytes")
	c.WantError(add(admin, api.SilenceRequest{For: hour, App: "x"}), api.KindNotFound, `app "x" not found`)
	c.WantError(add(admin, api.SilenceRequest{For: hour, Node: "x"}), api.KindNotFound, `node "x" not found`)
	shop := api.SilenceRequest{For: hour, App: "shop"}
	for range maxOwnSilences {
		c.Must(add(limited, shop))
	}
	c.WantError(add(limited, shop), api.KindConflict, "limit of 50 silences")
	c.Must(add(admin, shop))
}

func TestSilencesAreDeletedOnExpiryOrWithTheirAlert(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	wantStored := func(want int) {
		t.Helper()
		runtest.Eventually(t, "the stored silences", func() string {
			got, err := records.Values(ctx, store.NewCollection[alerting.Silence](c.Master.Store(), "silences", "silence"))
			if err != nil || len(got) != want {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
	admin, alerts := c.As(auth.RoleAdmin), store.NewCollection[workload.Alert](c.Master.Store(), "alerts", "alert")
	_, err := alerts.Create(ctx, "hot", workload.Alert{ID: "hot", Kind: "Hot"})
	c.Must(err)
	for range 2 {
		_, err = api.Acknowledge.Call(ctx, admin, "hot")
		c.Must(err)
	}
	out, err := runSilence(ctx, admin, silenceFlags{For: hour, Kind: "Cold"})
	if err != nil || !strings.Contains(out.Text, "for kind Cold, until") || !strings.Contains(out.Text, "No active alert matches") {
		t.Errorf("got %q, %v", out.Text, err)
	}
	wantStored(2)
	c.Skip(2 * time.Hour)
	wantStored(1)
	if list, err := api.ListAlerts.Call(ctx, admin, op.None{}); len(list) != 1 || list[0].Silenced != "acknowledged by admin" {
		t.Errorf("got %+v, %v", list, err)
	}
	c.Must(alerts.Delete(ctx, "hot", store.AnyRevision))
	wantStored(0)
}

func TestSilenceCausesNoSchedule(t *testing.T) {
	t.Parallel()
	var schedules, changes atomic.Int32
	c := featuretest.Start(t, Serve, func(h *feature.Host) {
		h.Add(master.Controller{Wake: func() { schedules.Add(1) }, WakeOn: master.PlannedChanged | master.FeaturesChanged})
		h.Add(master.Controller{Wake: func() { changes.Add(1) }, WakeOn: master.RecordsChanged})
	})
	_, err := AddSilence.Call(t.Context(), c.As(auth.RoleAdmin), api.SilenceRequest{For: topology.Duration(time.Hour)})
	c.Must(err)
	runtest.Until(t, "the controllers are notified", func() bool { return changes.Load() > 0 })
	if fences := len(c.Master.Apps().Hooks.Fences); schedules.Load() > 0 || fences > 0 {
		t.Errorf("the scheduler woke %d times, and has %d fences", schedules.Load(), fences)
	}
}
