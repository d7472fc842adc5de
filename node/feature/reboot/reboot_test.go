package reboot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func healthy() facts {
	f := facts{apps: []workload.AppStatus{{Name: "shop", Services: []workload.ServiceStatus{{Name: "web", Wanted: 2, Good: 2}}}}, boot: "old"}
	for _, id := range []string{"a", "b", "c"} {
		f.nodes = append(f.nodes, topology.Node{ID: id, Name: id, Role: topology.RoleMaster, Seat: topology.SeatVoter, Status: topology.StatusReady})
	}
	return f
}

func TestSubsRebootFirstAndTheLeaderLast(t *testing.T) {
	f := healthy()
	f.nodes[2].Role = topology.RoleSub
	if s := f.plan(f.nodes, "a").Steps; s[0].Name+s[1].Name+s[2].Name != "cba" {
		t.Errorf("want the sub first and the leader last: %+v", s)
	}
}

func TestStepAdvancesOnlyWhenItIsSafe(t *testing.T) {
	type change func(*facts, *Reboot)
	lose := func(n int) change {
		return func(f *facts, _ *Reboot) { f.nodes[n].Reasons = topology.Reasons{topology.ReasonUnreachable} }
	}
	protected := func(d disk.DiskInfo) change {
		return func(f *facts, _ *Reboot) { f.volumes = []volume.VolumeCopy{{Disk: &d}} }
	}
	var (
		short   change = func(f *facts, _ *Reboot) { f.apps[0].Services[0].Good = 1 }
		late    change = func(f *facts, _ *Reboot) { f.waited = stateTimeout }
		cancel  change = func(_ *facts, r *Reboot) { r.Canceled = true }
		running change = func(f *facts, _ *Reboot) {
			f.drain.Instances = append(f.drain.Instances, placement.DrainProgress{Slot: "shop/web/1", State: placement.DrainMoving})
		}
		stays change = func(f *facts, _ *Reboot) { f.drain.Instances[0].State = placement.DrainStuck }
	)
	for _, c := range []struct {
		from    string
		changes []change
		want    string // the start of "SIGNAL|STATE: MESSAGE."
	}{
		{stateWaiting, nil, "maintain|draining."},
		{stateWaiting, []change{func(f *facts, _ *Reboot) { f.nodes[0].Status = topology.StatusMaintenance }}, "|draining."},
		{stateWaiting, []change{lose(1)}, "|waiting: master b is missing"},
		{stateWaiting, []change{func(f *facts, _ *Reboot) { f.unreached = []string{"c"} }}, "|waiting: master c is missing"},
		{stateWaiting, []change{func(f *facts, _ *Reboot) { f.upgrading = true }}, "|waiting: an upgrade"},
		{stateWaiting, []change{func(f *facts, _ *Reboot) { f.nodes[1].Seat = "" }}, "|waiting: master b is not in sync"},
		{stateWaiting, []change{short}, "|waiting: shop/web is not ready"},
		{stateWaiting, []change{short, func(_ *facts, r *Reboot) { r.Unready = []string{"shop/web"} }}, "maintain|draining."},
		{stateWaiting, []change{protected(disk.DiskInfo{Copies: []disk.DiskCopy{{State: "catching up"}}})}, "|waiting: the copy of"},
		{stateWaiting, []change{func(f *facts, _ *Reboot) { f.epoch++ }}, "|failed: the masters were restored"},
		{stateWaiting, []change{late, func(f *facts, _ *Reboot) { f.job, f.jobTimeout = "a job", time.Hour }}, "|waiting: a job"},
		{stateDraining, nil, "|rebooting."},
		{stateDraining, []change{lose(2)}, "|draining: master c is missing"},
		{stateDraining, []change{running}, "|draining: shop/web is still running"},
		{stateDraining, []change{running, stays, short}, "|rebooting."},
		{stateDraining, []change{protected(disk.DiskInfo{Writer: "a", State: "protected"})}, "|draining: volume"},
		{stateDraining, []change{short}, "|rebooting."},
		{stateDraining, []change{running, late}, "resume|failed: timed out after 15 minutes: shop/web"},
		{stateDraining, []change{cancel}, "resume|failed: canceled"},
		{stateDraining, []change{func(f *facts, _ *Reboot) { f.nodes[0].Status = topology.StatusReady }}, "|failed: the node was resumed"},
		{stateRebooting, []change{cancel}, "|rebooting: the node has not returned"},
		{stateRebooting, []change{func(f *facts, _ *Reboot) { f.boot, f.refusal = "", errors.New("away") }}, "|rebooting: the node has not"},
		{stateRebooting, []change{lose(0), late}, "resume|failed: timed out"},
		{stateRebooting, []change{func(f *facts, _ *Reboot) { f.boot = "new" }}, "resume|starting."},
		{stateStarting, []change{short}, "|starting: shop/web is not ready"},
		{stateStarting, []change{func(f *facts, _ *Reboot) { f.nodes = f.nodes[1:] }}, "|failed: the node has left"},
		{stateStarting, nil, "|done."},
	} {
		f, r := healthy(), Reboot{Steps: []RebootStep{{Node: "a", State: c.from, Boot: "old"}}}
		if c.from == stateDraining || c.from == stateRebooting {
			f.nodes[0].Status, r.Steps[0].Drained = topology.StatusMaintenance, true
		}
		for _, change := range c.changes {
			change(&f, &r)
		}
		signal := f.advance(&r)
		if got := fmt.Sprintf("%s|%s.", signal, r.Steps[0].text()); !strings.HasPrefix(got, c.want) {
			t.Errorf("from %s: got %q, want %q", c.from, got, c.want)
		}
	}
}

// A lone master drains itself and orders its own reboot, which this test does not carry out.
func TestLoneMasterRebootsItself(t *testing.T) {
	t.Parallel()
	c, ctx, ordered := featuretest.Start(t, Serve, func(h *feature.Host) {
		op.Handle(h.Router, volume.List, func(context.Context, auth.Principal, volume.VolumeQuery) ([]volume.VolumeCopy, error) {
			ofRemovedApp := volume.VolumeCopy{Disk: &disk.DiskInfo{Writer: "main", State: "protected"}}
			return []volume.VolumeCopy{ofRemovedApp}, nil
		})
	}), t.Context(), make(chan string, 1)
	c.RunNode(func(n *feature.Node) {
		n.Launch = func(command []string, _ *os.File) error {
			select {
			case ordered <- strings.Join(command, " "):
			default:
			}
			return nil
		}
		ServeNode(n)
	})
	admin, all := c.As(auth.RoleAdmin), RebootRequest{All: true}
	_, err := Start.Call(ctx, c.As(auth.RoleViewer), all)
	c.WantError(err, api.KindDenied, "nodes:write")
	_, err = Start.Call(ctx, admin, RebootRequest{})
	c.WantError(err, api.KindInvalid, "either a node or all")
	_, err = Start.Call(ctx, admin, RebootRequest{Nodes: []string{"main", "other"}})
	c.WantError(err, api.KindNotFound, "other")
	_, err = Cancel.Call(ctx, admin, op.None{})
	c.WantError(err, api.KindNotFound, "no reboot is in progress")
	_, err = Start.Call(ctx, admin, all)
	c.Must(err)
	_, err = Start.Call(ctx, admin, all)
	c.WantError(err, api.KindConflict, "already in progress")
	select {
	case command := <-ordered:
		if status := c.Master.Nodes()[0].Status; command != "systemctl reboot" || status != topology.StatusMaintenance {
			t.Errorf("%q on a node that is %s", command, status)
		}
	case <-time.After(runtest.Patience):
		r, _ := Get.Call(ctx, admin, op.None{})
		t.Fatalf("no order: %+v", r)
	}
}

func TestNewerKernelOfTheSameFlavorIsFound(t *testing.T) {
	for _, c := range []struct {
		running, other string
		want           bool
	}{
		{"6.6.74+rpt-rpi-v8", "6.12.25+rpt-rpi-v8", true}, {"6.12.25+rpt-rpi-v8", "6.6.74+rpt-rpi-v8", false},
		{"6.6.74+rpt-rpi-v6", "6.6.74+rpt-rpi-v7", false}, {"6.6.74+rpt-rpi-v8", "6.12.25+rpt-rpi-2712", false},
		{"6.1.0-rpi7-rpi-v8", "6.6.20+rpt-rpi-v8", true}, {"6.1.0-9-arm64", "6.1.0-10-arm64", true},
	} {
		dir := t.TempDir()
		for _, release := range []string{c.other, c.running} {
			if newerKernel(dir, c.running) != "" {
				t.Errorf("%s: true although it is not installed", c.running)
			}
			runtest.OK(t, os.WriteFile(dir+"/vmlinuz-"+release, nil, 0o600))
		}
		if got := newerKernel(dir, c.running); (got == c.other) != c.want || (got == "") == c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
