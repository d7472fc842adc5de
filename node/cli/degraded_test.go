package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestDegradedNodeIsShown(t *testing.T) {
	n := topology.Node{Name: "board3", Role: topology.RoleSub, Status: topology.StatusReady, Link: "wifi", CreatedAt: time.Now(), StatusSince: time.Now()}
	show := func() (list, page string) {
		var l, p bytes.Buffer
		a := newApp(Streams{Out: &l, Err: &p}, Environment{})
		a.cluster.NodeTable([]topology.Node{n}, "").Write(&l)
		a.cluster.NodePage(&p, n)
		return l.String(), p.String()
	}
	if list, page := show(); strings.Contains(list+page, "egraded") || !strings.Contains(page, "wifi") {
		t.Errorf("a healthy node:\n%s%s", list, page)
	}
	n.Degraded = []topology.Link{{From: "board1", To: "board3"}}
	list, page := show()
	if !strings.Contains(list, "Ready (degraded)") || !strings.Contains(page, "board1 gets no response from board3") {
		t.Errorf("a degraded node:\n%s%s", list, page)
	}
	if display.StatusColor(clustercmd.StatusCell(n)) != display.Yellow {
		t.Error("it is painted as if nothing were wrong")
	}
}

// The hint for an unreachable registry must not blame the Compose file.
func TestUnreachableRegistryHintBlamesTheNetwork(t *testing.T) {
	st := workload.AppStatus{Name: "shop", State: workload.AppPaused, Verdict: workload.VerdictFailed, Reason: "web 1 on board2: BackOff: pull image nginx: the registry cannot be reached"}
	err := appcmd.SettledError(api.AppDetail{AppStatus: st})
	if hint := kit.Classify(err).Hint; !strings.Contains(hint, "network, its DNS") || strings.Contains(hint, "file") {
		t.Errorf("the hint is %q", hint)
	}
}

func TestFailedRestartIsNotReportedAsFailedRevision(t *testing.T) {
	for want, st := range map[string]workload.AppStatus{
		"the restart of app shop failed and was undone; revision 3 is running: no luck": {State: workload.AppRolledBack, Running: 3},
		"the restart of app shop failed: no luck":                                       {State: workload.AppPaused, Running: 3},
		"revision 3 of app shop failed and was rolled back to revision 2: no luck":      {State: workload.AppRolledBack, Running: 2},
		"revision 3 of app shop failed: no luck":                                        {State: workload.AppPaused},
	} {
		st.Name, st.Revision = "shop", 3
		st.Verdict, _ = st.Judge(nil, time.Now())
		st.SetWhy(workload.ReasonPullNoRegistry.Say("no luck"))
		e := kit.Classify(appcmd.SettledError(api.AppDetail{AppStatus: st}))
		if e.Message != want || !strings.Contains(e.Hint, "its DNS") || strings.HasSuffix(e.Hint, "restart it again") != (st.Running == 3) {
			t.Errorf("got %q with the hint %q, want %q", e.Message, e.Hint, want)
		}
	}
}

func TestFailedRevisionOfADegradedApp(t *testing.T) {
	st := workload.AppStatus{Name: "shop", State: workload.AppDegraded, Verdict: workload.VerdictRolledBack, Revision: 3, Running: 2, Log: []string{"bad input"}}
	if text := appcmd.SettledError(api.AppDetail{AppStatus: st}).Error(); !strings.Contains(text, "rolled back to revision 2") || !strings.Contains(text, "bad input") {
		t.Error(text)
	}
}

func TestErrorOfADegradedAppNamesTheMissingInstances(t *testing.T) {
	status := workload.AppStatus{
		Name:     "shop",
		State:    workload.AppDegraded,
		Verdict:  workload.VerdictDegraded,
		Revision: 2,
		Running:  2,
		Reason:   "shop/db is down. 2 of 5 instances are ready",
		Services: []workload.ServiceStatus{
			{Name: "cache", Wanted: 1, Good: 1},
			{Name: "db", Wanted: 1, Down: "shop/db is down"},
			{Name: "web", Wanted: 3, Good: 1},
		},
	}
	instances := []workload.InstanceStatus{
		{Service: "cache", Slot: "1", NodeName: "board1", State: workload.StateHealthy},
		{Service: "cache", Slot: "1", NodeName: "board2", State: workload.StateLost},
		{Service: "db", Slot: "1", NodeName: "board2", State: workload.StateLost},
		{Service: "web", Slot: "1", NodeName: "board1", State: workload.StateHealthy},
		{Service: "web", Slot: "2", NodeName: "board3", State: workload.StateLost, Reason: workload.DaemonStopped},
		{Service: "web", Slot: "3", State: workload.StatePending, Reason: "insufficient memory"},
	}
	const want = `Error: app shop: shop/db is down. 2 of 5 instances are ready
  web is Lost on board3: its node's daemon is stopped; the container keeps running
  web is Pending: insufficient memory
Hint:`

	for name, changed := range map[string]bool{"after a change": true, "without a change": false} {
		t.Run(name, func(t *testing.T) {
			mux := http.NewServeMux()
			mux.HandleFunc("POST /api/v1/apps/shop/start", func(w http.ResponseWriter, _ *http.Request) {
				_ = json.NewEncoder(w).Encode(api.Deployment{App: "shop", Revision: 2, Changed: changed})
			})
			mux.HandleFunc("GET /api/v1/apps/shop", func(w http.ResponseWriter, _ *http.Request) {
				_ = json.NewEncoder(w).Encode(api.AppDetail{AppStatus: status, Instances: instances})
			})
			mux.HandleFunc("GET /api/v1/watch", func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				send := func(change feed.Change) {
					line, _ := json.Marshal(change)
					fmt.Fprintf(w, "data: %s\n\n", line)
				}
				for n, instance := range instances {
					instance.App = "shop"
					object, _ := json.Marshal(instance)
					send(feed.Change{Type: feed.TypePut, Kind: feed.KindInstance, Key: fmt.Sprint(n), Object: object})
				}
				object, _ := json.Marshal(status)
				send(feed.Change{Type: feed.TypePut, Kind: feed.KindApp, Key: "shop", Object: object})
				send(feed.Change{Type: feed.TypeSynced})
			})
			b := newBench(t)
			b.serveWith(mux)
			b.want(5, b.do(t.Context(), "app", "start", "shop"), "Degraded", want)
		})
	}
}
