package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// A drain ends when every instance has stopped or moved, or with an error if a replacement keeps failing.
func TestDrainProgress(t *testing.T) {
	put := func(service, node string, state workload.InstanceState, failures int) feed.Change {
		object, _ := json.Marshal(workload.InstanceStatus{
			ID: service, App: "iot", Service: service, Slot: "1", Node: node, NodeName: node, State: state, Halted: state == workload.StateStopped, Failures: failures,
		})
		return feed.Change{Kind: feed.KindInstance, Key: node + "/" + service, Object: object}
	}
	begin := []feed.Change{put("db", "old", workload.StateHealthy, 0), put("web", "old", workload.StateHealthy, 0), {Type: feed.TypeSynced}}
	for name, c := range map[string]struct {
		changes    []feed.Change
		lines, end string
	}{
		"it ends": {
			[]feed.Change{put("web", "new", workload.StatePulling, 0), put("db", "old", workload.StateStopped, 0), put("web", "new", workload.StateHealthy, 0), {Type: feed.TypeDelete, Kind: feed.KindInstance, Key: "old/web"}},
			"web  Pulling on new\ndb  stopped\nweb  Healthy on new\nweb  moved to new\n", errSettled.Error(),
		},
		"it stops before it moves": {
			[]feed.Change{put("db", "old", workload.StateStopped, 0), put("web", "old", workload.StateStopped, 0), put("web", "new", workload.StateHealthy, 0)},
			"db  stopped\nweb  stopped\nweb  moved to new\n", errSettled.Error(),
		},
		"the replacement fails": {
			[]feed.Change{put("web", "new", workload.StateBackOff, 1), put("web", "new", workload.StateBackOff, 3)},
			"web  BackOff on new\n", "web fails to start on new",
		},
		"the app is deployed again, and its database has no node": {
			[]feed.Change{
				put("db", "", workload.StatePending, 0), put("web", "new", workload.StatePending, 0),
				{Type: feed.TypeDelete, Kind: feed.KindInstance, Key: "old/web"}, {Type: feed.TypeDelete, Kind: feed.KindInstance, Key: "old/db"},
			},
			"db  waiting: \nweb  Pending on new\n", errSettled.Error(),
		},
		"the node resumes": {[]feed.Change{{Kind: feed.KindNode, Key: "old", Object: []byte(`{"status": "Ready"}`)}}, "", "no longer in maintenance"},
	} {
		var lines strings.Builder
		d := &drain{
			node: topology.Node{ID: "old", Name: "old"}, instances: map[string]workload.InstanceStatus{}, reported: map[string]string{},
			notef: func(format string, args ...any) { fmt.Fprintf(&lines, format+"\n", args...) },
			open: []placement.DrainStep{
				{Instance: "db", App: "iot", Service: "db", Slot: "1", Action: placement.DrainStops},
				{Instance: "web", App: "iot", Service: "web", Slot: "1", Action: placement.DrainMoves},
			},
		}
		var err error
		for _, ch := range append(begin[:len(begin):len(begin)], c.changes...) {
			if err != nil {
				t.Fatalf("%s: it ended early: %v", name, err)
			}
			err = d.change(ch)
		}
		if err == nil || !strings.Contains(err.Error(), c.end) || lines.String() != c.lines {
			t.Errorf("%s: %v, after\n%s", name, err, &lines)
		}
	}
}
