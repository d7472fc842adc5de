//go:build lab

package runner

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

// TestRealPodman holds the whole of a life against Podmans that are real: the
// installed one and Debian 13's.
func TestRealPodman(t *testing.T) {
	out, err := exec.Command("../../../scripts/lab/rootfs", "trixie").Output()
	if err != nil {
		t.Fatalf("scripts/lab/rootfs trixie, which makes the root file system with Podman 5: %v", err)
	}
	for name, root := range map[string]string{"installed": "", "trixie": strings.TrimSpace(string(out))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			newBench(t, root).test()
		})
	}
}

// bench is a node's work on a real Podman.
type bench struct {
	*Runner
	t      *testing.T
	real   *podmantest.Real
	engine *podman.Engine
}

func newBench(t *testing.T, root string) *bench {
	b := &bench{t: t, real: podmantest.NewReal(t, root)}
	var err error
	if b.engine, err = podman.New(podman.Options{Socket: b.real.Socket(), Root: b.real.Root()}); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *bench) start() (stop func()) {
	var err error
	containers := struct {
		*podman.Engine
		*podman.HealthChecker
	}{b.engine, podman.NewHealthChecker(podman.HealthOptions{Dir: b.t.TempDir(), Exec: b.engine.Exec})}
	b.Runner, err = New(testOptions(b.t, containers))
	if err != nil {
		b.t.Fatal(err)
	}
	w := b.Runner
	return runtest.Run(b.t, "the work", func(ctx context.Context) error {
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			b.engine.Watch(ctx, w.Observe)
		}()
		err := w.Run(ctx)
		<-watched
		return err
	})
}

// is waits for a service's state.
func (b *bench) is(service string, state workload.InstanceState, also func(workload.InstanceStatus) bool) (found workload.InstanceStatus) {
	b.t.Helper()
	runtest.Eventually(b.t, service+" is "+string(state), func() string {
		for _, s := range b.Statuses() {
			if s.Service == service && s.State == state && (also == nil || also(s)) {
				found = s
				return ""
			}
		}
		return fmt.Sprintf("%+v", b.Statuses())
	})
	return found
}

func realInstance(service string, change ...func(*workload.Instance)) workload.Instance {
	return instance(service, append([]func(*workload.Instance){func(i *workload.Instance) {
		i.Spec.Image, i.Spec.StopGrace = podmantest.Image, topology.Duration(2*time.Second)
		i.Spec.Networks = []workload.NetworkUse{{Name: "default"}}
		i.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
		i.Spec.Logging = &workload.Logging{Driver: "k8s-file"}
	}}, change...)...)
}

func (b *bench) test() {
	stop := b.start()
	foreign := b.real.Run(b.t, podmantest.Spec{Name: "foreign"})
	db := realInstance("db", health(time.Second), func(i *workload.Instance) { i.Spec.Health.Test = []string{"CMD", "/app", "health"} })
	web := realInstance("web", needs("db", workload.ConditionHealthy))
	bad := realInstance("bad", func(i *workload.Instance) { i.Spec.Command = []string{"exit", "7"} })
	plan := []workload.Instance{db, web, bad}
	b.Apply(plan, false)
	before := b.is("db", workload.StateHealthy, nil)
	first := b.is("web", workload.StateRunning, nil)
	b.is("bad", workload.StateBackOff, func(s workload.InstanceStatus) bool { return s.ExitCode == 7 && s.Failures >= 2 })
	b.Apply(plan[:2], false)

	stop() // a daemon that comes back restarts nothing
	stop = b.start()
	b.Apply(plan[:2], false)
	after := b.is("db", workload.StateHealthy, nil)
	if after.Container != before.Container || !after.StartedAt.Equal(*before.StartedAt) {
		b.t.Errorf("db was %+v, is %+v", before, after)
	}

	b.real.Act(b.t, podmantest.Crash, first.Container, "")
	b.is("web", workload.StateRunning, func(s workload.InstanceStatus) bool { return s.Restarts == 1 && s.Container == first.Container })
	b.real.Act(b.t, podmantest.Sicken, before.Container, "")
	b.is("db", workload.StateBackOff, func(s workload.InstanceStatus) bool { return strings.Contains(s.Reason, "feeling sick") })
	b.is("db", workload.StateRunning, nil)
	b.real.Act(b.t, podmantest.Heal, before.Container, "")
	b.is("db", workload.StateHealthy, nil)

	b.real.Service(b.t, podmantest.ServiceKill)
	b.real.Service(b.t, podmantest.ServiceStart)
	b.real.Act(b.t, podmantest.Remove, first.Container, "")
	b.is("web", workload.StateRunning, func(s workload.InstanceStatus) bool { return s.Container != first.Container })
	if !slices.Equal(b.Volumes(), []string{"piccolo-shop-data"}) {
		b.t.Errorf("volumes %v", b.Volumes())
	}
	b.Apply(nil, false)
	runtest.Eventually(b.t, "only the foreign one is left", func() string {
		all, err := b.engine.List(b.t.Context())
		networks, err2 := b.engine.Networks(b.t.Context())
		if err != nil || err2 != nil || len(all) != 1 || all[0].ID != foreign || len(networks) != 1 {
			return fmt.Sprintf("%+v %+v %v %v", all, networks, err, err2)
		}
		return ""
	})
	stop()
}
