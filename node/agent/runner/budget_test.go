package runner

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/scripts/budget"
)

type realEngine struct{ *podman.Engine }

// unsurveyed is an Engine whose lists of volumes and networks make no calls. No start waits for them.
type unsurveyed struct {
	realEngine // nested, so that the checker provides Healthcheck
	*podman.HealthChecker
	Files
}

func (unsurveyed) Volumes(context.Context) ([]podman.Volume, error)   { return nil, nil }
func (unsurveyed) Networks(context.Context) ([]podman.Network, error) { return nil, nil }
func (unsurveyed) Provide(context.Context, workload.Instance) error   { return nil }

// TestStartStaysWithinPodmanCallBudget counts the requests up to the start of an app's first container, which also
// needs a network.
func TestStartStaysWithinPodmanCallBudget(t *testing.T) {
	fake := podmantest.NewFake(t, "")
	fake.Hang(podmantest.OpStart)
	e, err := podman.New(podman.Options{Socket: fake.Socket()})
	runtest.OK(t, err)
	defer e.Close()
	_, err = e.Info(t.Context()) // as the watch does once
	runtest.OK(t, err)
	client := unsurveyed{realEngine: realEngine{e}}
	w, err := New(Options{
		Cluster: "c-1", Podman: client, Files: client, Clock: MachineClock(), Now: time.Now, OnChange: func() {},
		Settle: func(context.Context) error { return nil }, Logger: slog.New(slog.DiscardHandler),
	})
	runtest.OK(t, err)
	defer runtest.Run(t, "the runner", w.Run)()
	w.Observe(podman.Snapshot{Up: true})
	w.Apply([]workload.Instance{{
		ID: "shop-web-1", App: "shop", Service: "web", Slot: "1",
		Spec: workload.ContainerSpec{Image: podmantest.Image, Networks: []workload.NetworkUse{{Name: "default"}}},
	}}, false)
	runtest.Until(t, "the start", func() bool { return fake.Calls(podmantest.OpStart) > 0 })
	total := -1 // Info
	for _, n := range fake.AllCalls() {
		total += n
	}
	if total > budget.PodmanCallsPerStart {
		t.Errorf("%d calls lead to a start: %v", total, fake.AllCalls())
	}
}
