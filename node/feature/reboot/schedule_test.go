package reboot

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

func TestWindowOpensOncePerScheduledTime(t *testing.T) {
	r, err := rule.ForReboots(topology.RebootSchedule{At: "0 4 * * sun"})
	runtest.OK(t, err)
	due := time.Date(2027, 1, 3, 4, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		name      string
		now, last time.Time
		want      bool
	}{
		{"before", due.Add(-time.Second), time.Time{}, false},
		{"on time", due, time.Time{}, true},
		{"late", due.Add(59 * time.Minute), due.AddDate(0, 0, -7), true},
		{"too late", due.Add(61 * time.Minute), time.Time{}, false},
		{"already served", due.Add(10 * time.Minute), due, false},
		{"served, and the clock went back", due.Add(time.Minute), due.Add(2 * time.Minute), false},
		{"last reboot with a wrong clock", due, due.AddDate(10, 0, 0), true},
		{"unknown date", time.Time{}, time.Time{}, false},
	} {
		if open, again := windowOpen(r, Reboot{StartedAt: c.last}, c.now); open != c.want || again <= 0 {
			t.Errorf("%s: open is %v, next check in %s", c.name, open, again)
		}
	}
}

func TestFailedRebootSuspendsTheSchedule(t *testing.T) {
	nodes, r := healthy().nodes, Reboot{Steps: []RebootStep{{Node: "a", State: stateDone}, {Node: "c", State: stateFailed}}}
	if s := r.failure(nodes); s == nil || s.Node != "c" {
		t.Errorf("got %+v", s)
	}
	if r.failure(nodes[:2]) != nil {
		t.Error("a removed node suspends the schedule")
	}
	if r.Canceled = true; r.failure(nodes) != nil {
		t.Error("a canceled reboot suspends the schedule")
	}
}

// The schedule waits for a lost node, reboots only the node that needs it, and is suspended by a failure.
func TestScheduleRebootsOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	var reboots *records.Direct[Reboot]
	c, ctx := featuretest.Start(t, Serve, func(h *feature.Host) {
		reboots = feature.OpenDirect[Reboot](h, records.Kind{Prefix: "reboots", Tag: "reboot"})
		op.Handle(h.Router, volume.List, func(context.Context, auth.Principal, volume.VolumeQuery) ([]volume.VolumeCopy, error) {
			return nil, nil
		})
	}), t.Context()
	admin := c.As(auth.RoleAdmin)
	set := func(s topology.RebootSchedule) error {
		now := c.Master.Topology()
		now.Config.Reboot = s
		_, err := api.PutTopology.Run(ctx, c.Service.Router, auth.Admin("admin"), api.TopologyChange{Topology: now})
		return err
	}
	c.WantError(set(topology.RebootSchedule{At: "sunday"}), api.KindInvalid, "reboot.at: invalid schedule")
	c.WantError(set(topology.RebootSchedule{Timezone: "UTC"}), api.KindInvalid, "reboot.at: invalid schedule")
	c.WantError(set(topology.RebootSchedule{At: "@daily", Timezone: "Berlin"}), api.KindInvalid, "reboot.timezone: unknown time zone")

	serve := func(required any) func(*feature.Node) {
		return func(n *feature.Node) {
			n.Report(name, required)
			n.Handle(name, func(_ context.Context, _ json.RawMessage, s io.ReadWriter) error {
				_, err := io.WriteString(s, "the same boot")
				return err
			})
		}
	}
	c.RunNode(serve(nil))
	c.Join("updated").Run(serve(true))
	c.Join("stuck").Run(serve("6.12.25"))
	away := c.Join("away").Run(serve(nil))
	away.Lose()
	c.Must(set(topology.RebootSchedule{At: "* * * * *"}))
	runtest.Until(t, "the reboot is postponed", func() bool {
		events, err := api.ListEvents.Call(ctx, admin, api.EventsRequest{})
		return err == nil && strings.Contains(fmt.Sprint(events), "postponed: node away is lost")
	})
	away.Run(serve(nil))
	var r Reboot
	runtest.Until(t, "the reboot starts", func() bool {
		r, _ = Get.Call(ctx, admin, op.None{})
		return len(r.Steps) > 0 && r.Steps[0].State == stateRebooting
	})
	if len(r.Steps) != 1 || r.Steps[0].Name != "updated" {
		t.Errorf("got %+v", r)
	}

	_, err := reboots.Update(ctx, records.Writer{}, name, func(r *Reboot) error {
		r.Steps[0].State, r.Steps[0].Message = stateFailed, "timed out"
		return nil
	})
	c.Must(err)
	_, err = c.Master.SignalNode(ctx, r.Steps[0].Node, topology.SignalResume, "test")
	c.Must(err)
	c.Skip(time.Hour)
	runtest.Until(t, "the alerts", func() bool {
		alerts := fmt.Sprint(c.Master.Alerts())
		return strings.Contains(alerts, "suspended because the reboot of updated failed") && strings.Contains(alerts, "RebootRequired") &&
			strings.Contains(alerts, "did not start kernel 6.12.25")
	})
	c.WantAudit("admin topology:write apply topology home: ok", "schedule nodes:write reboot updated: ok",
		"admin topology:write apply topology home: invalid", "admin topology:write apply topology home: invalid", "admin topology:write apply topology home: invalid")
}

func TestKernelThatDidNotBootIsNotRetried(t *testing.T) {
	last := attempt{Boot: "first", Kernel: "6.12"}
	for _, c := range []struct {
		name         string
		flagged      bool
		kernel, boot string
		want         any
	}{
		{"not rebooted yet", false, "6.12", "first", true},
		{"booted", false, "", "second", nil},
		{"not booted", false, "6.12", "second", "6.12"},
		{"another kernel", false, "6.18", "second", true},
		{"another update", true, "6.12", "second", true},
	} {
		if got := need(c.flagged, c.kernel, c.boot, last); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}
