package cli

import (
	"net/http"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// A dry run never starts the rollback, wherever the flag is.
func TestUpgradeBackDryRunStartsNothing(t *testing.T) {
	b := newBench(t)
	var begun atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/upgrade/back", func(w http.ResponseWriter, r *http.Request) {
		begun.Store(r.URL.Query().Get("dry_run") != "true")
		b.daemon.write(w, http.StatusOK, "application/json", upgradeplan.Upgrade{Version: "v2", Back: true, State: upgradeplan.UpgradeRunning, Steps: []upgradeplan.UpgradeStep{
			{Name: "board-2", Role: topology.RoleSub, From: "v2", To: "v1", Restarts: []string{"shop/db-1"}, State: upgradeplan.StepWaiting},
		}})
	})
	b.serveWith(mux)

	for _, args := range [][]string{{"upgrade", "back", "--dry-run", "--detach"}, {"upgrade", "--dry-run", "back", "--detach"}} {
		if b.want(0, b.do(t.Context(), args...), "shop/db-1", ""); begun.Load() {
			t.Errorf("%q has begun the way back", args)
		}
	}
	if b.want(0, b.do(t.Context(), "upgrade", "back", "--detach"), "The rollback from v2 is running", ""); !begun.Load() {
		t.Error("the rollback has not begun")
	}
}
