package containercmd

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestRunPrefersARunningContainer(t *testing.T) {
	detail := api.AppDetail{Instances: []workload.InstanceStatus{
		{Service: "web", Slot: "1", Container: "replaced", State: workload.StateStopping},
		{Service: "web", Slot: "1", Container: "moved", State: workload.StateStopped},
		{Service: "web", Slot: "1", Container: "current", State: workload.StateHealthy},
		{Service: "web", Slot: "2", Container: "crashed", State: workload.StateBackOff},
	}}
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	runtest.OK(t, err)
	answer := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(detail) // the client reports a failure
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(answer)}}
	server.Start()
	defer server.Close()
	conn, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	runtest.OK(t, err)
	defer conn.Close()

	for target, want := range map[string]string{"shop/web": "current", "shop/web/2": "crashed"} {
		got, err := New(nil).instanceToCopy(t.Context(), conn, target)
		if err != nil || got.Container != want {
			t.Errorf("instanceToCopy(%q) = %q, %v, want %q", target, got.Container, err, want)
		}
	}
}
