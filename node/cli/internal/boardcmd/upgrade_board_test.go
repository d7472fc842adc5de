package boardcmd

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/topology"
)

// The test calls only prepareDaemon, because the rest of `upgrade board` acts on the machine's own installation.
func TestUpgradeBoardRefusesDaemonOlderThanVersion1(t *testing.T) {
	dir, err := os.MkdirTemp("", "pcl") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	a := New(&kit.Session{Settings: map[string]string{"run-dir": dir}})

	self := api.SelfStatus{ID: "n-1", Name: "attic", Role: topology.RoleSub, Version: "v1"}
	record := topology.Node{
		ID: self.ID, Name: self.Name, Role: self.Role, Status: topology.StatusReady,
		Version: self.Version, Format: topology.OldestFormat - 1,
	}
	mux := http.NewServeMux()
	for path, answer := range map[string]any{"status": map[string]any{"self": self}, "nodes/n-1": record} {
		mux.HandleFunc("GET /api/v1/"+path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if err := json.NewEncoder(w).Encode(answer); err != nil {
				t.Error(err)
			}
		})
	}
	l, err := net.Listen("unix", a.Settings.Options().Socket())
	if err != nil {
		t.Fatal(err)
	}
	daemon := &http.Server{Handler: mux}
	defer daemon.Close()
	go func() { _ = daemon.Serve(l) }()

	if err := a.prepareDaemon(t.Context(), false); !errors.Is(err, topology.ErrOutdated) {
		t.Errorf("prepareDaemon = %v, want ErrOutdated", err)
	}
}
