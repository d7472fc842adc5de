package cli

import (
	"net/http"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// A dry run never starts the rollback, wherever the flag is and even on a master that does not support it.
func TestUpgradeBackDryRunStartsNothing(t *testing.T) {
	b := newBench(t)
	var older, begun atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/upgrade/back", func(w http.ResponseWriter, r *http.Request) {
		if older.Load() && r.URL.RawQuery != "" {
			b.daemon.refuse(w, api.Invalidf(`unknown parameter "dry_run": nothing was changed`))
			return
		}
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
	older.Store(true)
	b.want(4, b.do(t.Context(), "upgrade", "back", "--dry-run"), "", "too old for a dry run")
	if b.want(0, b.do(t.Context(), "upgrade", "back", "--detach"), "The rollback from v2 is running", ""); !begun.Load() {
		t.Error("an older master does not go back")
	}
}
