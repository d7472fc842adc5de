package forecast

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// moment is the state of a cluster with the service shop/web, and the kinds of the alerts that are due in it.
type moment struct {
	// cause is why the service would stay down, if it would.
	cause                        loss.Cause
	redeployed, hasCopy          bool
	drained, updating, upgrading bool
	newLeader                    bool
	want                         string
}

func (m moment) facts() (c loss.Cluster, f loss.Forecast) {
	app := workload.App{Name: "shop", Revision: 1, Services: []workload.Service{{Name: "web"}}}
	if m.redeployed {
		app.Revision++
	}
	c.Targets = []placement.Target{{Wanted: app, Good: &app}}
	if m.updating {
		c.Targets[0].Rollout.State = workload.RolloutUpdating
	}
	if m.drained {
		c.Boards = []placement.Board{{Node: topology.Node{Status: topology.StatusMaintenance}}}
	}
	weakness := loss.Weakness{Cause: m.cause}
	service := loss.ServiceFate{App: "shop", Service: "web", Fate: loss.Moves, Weakness: weakness}
	data := loss.DataFate{App: "shop", Name: "data", Fate: loss.Follows, Weakness: weakness}
	if m.cause != "" {
		service.Fate, data.Fate = loss.Down, loss.Safe
	}
	f.Nodes = []loss.Loss{{Name: "pi1", Quorum: m.cause != loss.NoQuorum, Services: []loss.ServiceFate{service}}}
	if m.hasCopy {
		c.Disks = []loss.Disk{{App: "shop", Volumes: map[string]string{"piccolo-shop-data": "data"}}}
		f.Nodes[0].Data = []loss.DataFate{data}
	}
	return c, f
}

func TestAlertIsDueOnlyForAnUnplannedLossOfSafety(t *testing.T) {
	safe := moment{}
	full := moment{cause: loss.NoRoom, want: failoverLost}
	for name, history := range map[string][]moment{
		"room runs out and returns":  {safe, full, safe},
		"there never was room":       {{cause: loss.NoRoom}, {cause: loss.NoRoom}},
		"it runs on the only master": {safe, {cause: loss.NoQuorum}},
		"a drain":                    {safe, {cause: loss.NoNode, drained: true}, safe},
		"an update":                  {safe, {cause: loss.NoRoom, updating: true}, safe},
		"an upgrade":                 {safe, {cause: loss.NoNode, upgrading: true}, safe},
		"it outlasts planned work":   {safe, {cause: loss.NoRoom, drained: true}, full},
		"it precedes planned work":   {safe, full, {cause: loss.NoRoom, drained: true, want: failoverLost}},
		"a new revision accepts it":  {safe, full, {cause: loss.NoRoom, redeployed: true}},
		"a new leader keeps it":      {safe, full, {cause: loss.NoRoom, newLeader: true, want: failoverLost}, safe},
		"a useless copy":             {safe, {cause: loss.NoRoom, hasCopy: true, want: volumeUnprotected}},
		"a copy on a drained node":   {safe, {cause: loss.NoNode, hasCopy: true, drained: true}},
		"a copy with one master":     {{cause: loss.NoQuorum, hasCopy: true}},
	} {
		remembered := memory{}
		var active []workload.Alert
		for step, m := range history {
			if m.newLeader {
				remembered = memory{}
			}
			c, f := m.facts()
			active = remembered.alerts(c, f, active, m.upgrading)
			var kinds []string
			for _, a := range active {
				kinds = append(kinds, a.Kind)
			}
			if got := strings.Join(kinds, ", "); got != m.want {
				t.Errorf("%s, step %d: got the alerts %q, want %q", name, step, got, m.want)
			}
		}
	}
}
