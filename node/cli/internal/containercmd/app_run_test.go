package containercmd

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// serveApp answers each request for the app with the next of its states, and reports one change for each.
func serveApp(t *testing.T, states ...api.AppDetail) *client.HTTP {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	runtest.OK(t, err)
	var reads atomic.Int64
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/apps/shop", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(states[min(int(reads.Add(1)), len(states))-1]) // the client reports a failure
	})
	mux.HandleFunc("GET /api/v1/watch", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for range states {
			fmt.Fprintf(w, "data: {\"type\":%q}\n\n", feed.TypeSynced)
		}
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: mux}}
	server.Start()
	t.Cleanup(server.Close)
	conn, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	runtest.OK(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestRunWaitsUntilAStoppedServiceHasStopped(t *testing.T) {
	var states []api.AppDetail
	for _, state := range []workload.InstanceState{workload.StateHealthy, workload.StateStopping, workload.StateStopped} {
		d := api.AppDetail{Instances: []workload.InstanceStatus{{Service: "db", Container: "c", State: state}}}
		d.State = workload.AppStopped
		states = append(states, d)
	}
	for first := range states {
		commands := New(kit.NewSession(kit.Streams{Out: io.Discard, Err: io.Discard}, kit.Environment{}))
		got, err := commands.instanceToCopy(t.Context(), serveApp(t, states[first:]...), "shop/db")
		if err != nil || got.State != workload.StateStopped {
			t.Errorf("from %s: got %s, %v, want a Stopped instance", states[first].Instances[0].State, got.State, err)
		}
	}
}

func TestRunPrefersARunningContainer(t *testing.T) {
	detail := api.AppDetail{Instances: []workload.InstanceStatus{
		{Service: "web", Slot: "1", Container: "replaced", State: workload.StateStopping},
		{Service: "web", Slot: "1", Container: "moved", State: workload.StateStopped},
		{Service: "web", Slot: "1", Container: "current", State: workload.StateHealthy},
		{Service: "web", Slot: "2", Container: "crashed", State: workload.StateBackOff},
	}}
	conn := serveApp(t, detail)

	for target, want := range map[string]string{"shop/web": "current", "shop/web/2": "crashed"} {
		got, err := New(nil).instanceToCopy(t.Context(), conn, target)
		if err != nil || got.Container != want {
			t.Errorf("instanceToCopy(%q) = %q, %v, want %q", target, got.Container, err, want)
		}
	}
}
