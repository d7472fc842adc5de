package cli

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

func TestDrainPrintsItsProgress(t *testing.T) {
	type list = []workload.InstanceStatus
	on := func(service, node string, state workload.InstanceState, failures int) workload.InstanceStatus {
		return workload.InstanceStatus{
			ID: service, App: "iot", Service: service, Slot: "1", Node: node, NodeName: node, State: state, Failures: failures,
			Halted: state == workload.StateStopped, ReasonCode: workload.ReasonMaintenance,
		}
	}
	db, stopped, web := on("db", "old", workload.StateHealthy, 0), on("db", "old", workload.StateStopped, 0), on("web", "old", workload.StateHealthy, 0)
	steps := []placement.DrainStep{
		{Instance: "db", App: "iot", Service: "db", Slot: "1", Action: placement.DrainStops},
		{Instance: "web", App: "iot", Service: "web", Slot: "1", Action: placement.DrainMoves},
	}
	for name, c := range map[string]struct {
		states []list // the node resumes after the last
		code   int
		want   string
	}{
		"it ends": {
			[]list{{db, web, on("web", "new", workload.StatePulling, 0)}, {stopped, web, on("web", "new", workload.StateHealthy, 0)}, {stopped, on("web", "new", workload.StateHealthy, 0)}},
			0, "web  Pulling on new\ndb  stopped\nweb  Healthy on new\nweb  moved to new\nNode old is drained.",
		},
		"the replacement fails": {
			[]list{{db, web, on("web", "new", workload.StateBackOff, 1)}, {db, web, on("web", "new", workload.StateBackOff, 4)}},
			5, "old is not drained: web fails to start on new",
		},
		"the app is deployed again, and its database has no node": {
			[]list{{db, web}, {on("db", "", workload.StatePending, 0), on("web", "new", workload.StatePending, 0)}},
			0, "db  waiting: \nweb  Pending on new\nNode old is drained.",
		},
		"the node resumes": {[]list{{db, web}}, 4, "no longer in maintenance"},
	} {
		t.Run(name, func(t *testing.T) {
			var reads atomic.Int64
			read := make(chan struct{}, len(c.states))
			next := func() list {
				n := int(reads.Add(1))
				if n <= len(c.states) {
					read <- struct{}{}
				}
				return c.states[min(n, len(c.states))-1]
			}
			mux := http.NewServeMux()
			answer := func(route string, value func(*http.Request) any) {
				mux.HandleFunc("GET /api/v1/"+route, func(w http.ResponseWriter, r *http.Request) { _ = json.NewEncoder(w).Encode(value(r)) })
			}
			answer("nodes/old", func(*http.Request) any {
				return topology.Node{ID: "old", Name: "old", Status: topology.StatusMaintenance}
			})
			answer("nodes/old/drain", func(*http.Request) any { return steps })
			answer("nodes/old/drain/status", func(r *http.Request) any { return placement.JudgeDrain("old", nil, next(), r.URL.Query()["follow"]) })
			mux.HandleFunc("GET /api/v1/watch", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				for n, ch := 0, (feed.Change{Type: feed.TypeSynced}); ; n++ {
					if n == len(c.states) && c.code == 4 {
						ch = feed.Change{Type: feed.TypePut, Kind: feed.KindNode, Key: "old", Object: []byte(`{"status":"Ready"}`)}
					}
					line, _ := json.Marshal(ch)
					fmt.Fprintf(w, "data: %s\n\n", line)
					_ = http.NewResponseController(w).Flush()
					select {
					case <-read:
					case <-r.Context().Done():
						return
					}
				}
			})
			b := newBench(t)
			b.serveWith(mux)
			if code := b.do(t.Context(), "node", "drain", "old", "--wait"); code != c.code || !strings.Contains(b.err.String(), c.want) {
				t.Errorf("exit %d, want %d, after\n%s", code, c.code, &b.err)
			}
		})
	}
}

func TestDrainInAScriptNamesTheServicesThatItStops(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	mux, f := http.NewServeMux(), newFakeServer()
	mux.HandleFunc("/api/v1/nodes/pi2", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(topology.Node{ID: "pi2", Name: "pi2"})
	})
	mux.HandleFunc("GET /api/v1/nodes/pi2/drain", func(w http.ResponseWriter, _ *http.Request) {
		if asked.Add(1) == 1 { // as right after a deploy
			f.refuse(w, api.Conflictf("behind"))
			return
		}
		_ = json.NewEncoder(w).Encode([]placement.DrainStep{
			{Instance: "a", App: "iot", Service: "db", Action: placement.DrainStops},
			{Instance: "b", App: "iot", Service: "web", Action: placement.DrainMoves},
			{Instance: "c", App: "wiki", Service: "pages", Action: placement.DrainStops},
		})
	})
	b := newBench(t)
	b.serveWith(mux)
	for _, line := range []string{"node drain pi2", "node drain pi2 --yes -o json"} {
		b.expect(line, 0, "pi2", "Warning: this stops iot/db, wiki/pages on pi2 until you resume the node.")
	}
}
