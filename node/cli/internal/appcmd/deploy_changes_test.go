package appcmd

import (
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

func TestDeployReportsTheRestartOnAProtectedVolume(t *testing.T) {
	running := func(container, homes string) (app api.AppDetail) {
		app.Instances = []workload.InstanceStatus{{
			ID:        "home-db-1-b8360d38",
			Service:   "db",
			NodeName:  "pi2",
			State:     workload.StateRunning,
			Container: container,
			Homes:     homes,
		}}
		return app
	}
	b := baseline{before: running("first", "")}
	if got := b.started(b.before, "db"); got != "" {
		t.Errorf("without a change: got %q, want nothing", got)
	}
	if got, want := b.started(running("second", "disk"), "db"), "restarted on pi2"; got != want {
		t.Errorf("after adding copies: got %q, want %q", got, want)
	}
}
