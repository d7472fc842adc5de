package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// instance of a service of the app "shop", on the fake Podman's image.
func instance(service string, change ...func(*workload.Instance)) workload.Instance {
	i := workload.Instance{App: "shop", Service: service, Slot: "1", Revision: 1, Spec: workload.ContainerSpec{
		Image: podmantest.Image, Restart: workload.Restart{Policy: workload.RestartAlways}, StopGrace: topology.Duration(time.Second),
		Networks: []workload.NetworkUse{{Name: "default"}}, Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}},
	}}
	for _, c := range change {
		c(&i)
	}
	i.ID = workload.InstanceID(i.App, i.Service, i.Slot, i.Spec.Hash())
	return i
}

func (b *board) waitInstance(service string, state workload.InstanceState) workload.InstanceStatus {
	b.t.Helper()
	var found workload.InstanceStatus
	eventually(b.t, service+" is "+string(state), func() string {
		for _, s := range b.Instances() {
			if s.Service == service && s.State == state {
				found = s
				return ""
			}
		}
		return fmt.Sprintf("%+v", b.Instances())
	})
	return found
}

// TestInstancesRunAndSurviveRestart: a plan's instances run on Podman, are reported with the volumes, and a daemon that
// comes back without any master goes on with the same containers.
func TestInstancesRunAndSurviveRestart(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	web := instance("web", func(i *workload.Instance) {
		i.DependsOn = []workload.Dependency{{Service: "db", Condition: workload.ConditionStarted}}
	})
	foreign := b.podman.Run(t, podmantest.Spec{Name: "foreign"})
	p := plan(4, "info")
	p.Instances = []workload.Instance{instance("db"), web}
	stop := b.online()
	b.give(p)
	b.waitConfirm(4, "")
	status := b.waitInstance("web", workload.StateRunning)
	if status.Node != "n-1" || status.NodeName != "kitchen" {
		t.Errorf("status = %+v, want node n-1 named kitchen", status)
	}
	b.waitReport("the instances", func(r workload.Report) string {
		running := slices.ContainsFunc(r.Instances, func(s workload.InstanceStatus) bool { return s.ID == web.ID && s.State == workload.StateRunning })
		if len(r.Instances) != 2 || !running || !slices.Equal(r.Volumes, []string{"piccolo-shop-data"}) {
			return fmt.Sprintf("%+v %v", r.Instances, r.Volumes)
		}
		return ""
	})
	if made := string(b.podman.Made(status.Container)); !strings.Contains(made, `"io.piccolo.instance":"`+web.ID+`"`) || !strings.Contains(made, `"web.shop"`) {
		t.Errorf("made with %s", made)
	}
	stop()
	b.master.down = errRefusedDial
	b.start()
	if again := b.waitInstance("web", workload.StateRunning); again.Container != status.Container || !again.StartedAt.Equal(*status.StartedAt) {
		t.Errorf("%+v, was %+v", again, status)
	}
	if n := b.podman.Calls(podmantest.OpCreate); n != 2 {
		t.Errorf("%d containers were made", n)
	}
	eventually(t, "the foreign one", func() string {
		if !slices.ContainsFunc(b.Containers(), func(c workload.Container) bool { return c.ID == foreign && c.State == string(podman.StateRunning) }) {
			return "it does not run"
		}
		return ""
	})
}

// TestCompletedIsKept: the next daemon knows of a job that it is done, though its container
// has been removed.
func TestCompletedIsKept(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.master.down = errRefusedDial
	p := plan(3, "info")
	p.Instances = []workload.Instance{instance("job", func(i *workload.Instance) { i.Spec.Restart.Policy = workload.RestartNo })}
	b.plans(t, p)
	stop := b.start()
	id := b.waitInstance("job", workload.StateRunning).Container
	b.podman.Act(t, podmantest.Stop, id, "")
	b.waitInstance("job", workload.StateStopped)
	stop()
	b.podman.Drop(id)
	b.start()
	if s := b.waitInstance("job", workload.StateStopped); !s.Completed || s.Container != "" {
		t.Errorf("job after the restart = %+v, want it completed and without a container", s)
	}
	if n := b.podman.Calls(podmantest.OpCreate); n != 1 {
		t.Errorf("%d containers were made", n)
	}
}

// TestExitRecordOnAFullDisk is written as soon as there is room, though nothing has ended since.
func TestExitRecordOnAFullDisk(t *testing.T) {
	t.Parallel()
	full := errors.New("no room")
	disk, err := cache.New(cache.Options{Dir: t.TempDir(), Full: func() error { return full }})
	runtest.OK(t, err)
	a := &Agent{opts: Options{Cache: disk, Logger: slog.New(slog.DiscardHandler)}, exitRecords: exitRecords{kept: map[string][]string{}}}
	a.saveExitRecord(completedName, []string{"job"})
	full = nil
	a.saveExitRecord(completedName, []string{"job"})
	if kept := a.loadExitRecords(completedName); !slices.Equal(kept, []string{"job"}) {
		t.Errorf("kept are %v", kept)
	}
}

func TestInvalidInstancesChangeNothing(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	p := plan(4, "debug")
	p.Instances = []workload.Instance{instance("web"), instance("web")}
	b.give(p)
	b.waitConfirm(3, "duplicate instance")
	b.edit(func() {
		if last := b.applied[len(b.applied)-1]; last.Revision != 3 {
			t.Errorf("last applied plan = %+v, want revision 3", last)
		}
	})
}

// TestLeaseWaitsForThePlan: an exclusive instance that the masters may have given
// away is not started by their answer, but once the node has applied their plan.
func TestLeaseWaitsForThePlan(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	p := plan(3, "info")
	p.Instances = []workload.Instance{instance("motor", func(i *workload.Instance) { i.Exclusive = true }), instance("web")}
	b.plans(t, p)
	b.master.down = errRefusedDial
	b.Agent = b.newAgent()
	b.acknowledged(b.Agent.opts.Clock.Now(), workload.HeartbeatReply{PlanRevision: 4, Lease: time.Minute})
	runtest.Run(t, "the agent", b.Run)
	b.waitInstance("web", workload.StateRunning)
	if s := b.waitInstance("motor", workload.StatePending); !strings.Contains(s.Reason, "waiting for a master") {
		t.Errorf("motor = %+v, want it waiting for a master", s)
	}
	newer := *p
	newer.Revision = 4
	if !b.acceptPlan(newer) {
		t.Fatal("not taken")
	}
	b.waitInstance("motor", workload.StateRunning)
}

// TestLeaseOfAContestedPlan: the masters' confirmation applies to exclusive instances that
// their plan has too; others end with the lease. What only asks for a master that
// answers runs on.
func TestLeaseOfAContestedPlan(t *testing.T) {
	t.Parallel()
	for name, agreed := range map[string]bool{"both plans have it": true, "only this node's has it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBoard(t, nil)
			motor := instance("motor", func(i *workload.Instance) { i.Exclusive = true })
			own, theirs := plan(71, "info"), plan(1060, "info")
			own.Instances = []workload.Instance{motor, instance("web")}
			if agreed {
				theirs.Instances = []workload.Instance{motor}
			}
			b.plans(t, own)
			b.master.down = errRefusedDial
			b.opts.Epoch = restored()
			b.Agent = b.newAgent()
			if b.acceptPlan(*theirs) {
				t.Fatal("taken")
			}
			b.acknowledged(b.Agent.opts.Clock.Now(), workload.HeartbeatReply{PlanRevision: 1060, Lease: time.Minute})
			runtest.Run(t, "the agent", b.Run)
			b.waitInstance("web", workload.StateRunning)
			if agreed {
				b.waitInstance("motor", workload.StateRunning)
			} else if s := b.waitInstance("motor", workload.StatePending); !strings.Contains(s.Reason, "waiting for a master") {
				t.Errorf("motor = %+v, want it waiting for a master", s)
			}
		})
	}
}

// A command that has waited for an instance is often followed by exec, which looks for the instance's container.
func TestReportHasTheContainerOfARunningInstance(t *testing.T) {
	t.Parallel()
	b := newBoard(t, nil)
	b.online()
	b.waitReport("the first list", func(r workload.Report) string {
		if !r.Complete {
			return "the list is incomplete"
		}
		return ""
	})
	b.podman.Hang(podmantest.OpList)
	p := plan(4, "info")
	p.Instances = []workload.Instance{instance("db")}
	b.give(p)

	var report workload.Report
	b.waitReport("the instance runs", func(r workload.Report) string {
		if len(r.Instances) != 1 || r.Instances[0].State != workload.StateRunning {
			return fmt.Sprintf("%+v", r.Instances)
		}
		report = r
		return ""
	})
	want := report.Instances[0].Container
	if got := report.Containers; len(got) != 1 || got[0].ID != want || got[0].State != "running" || got[0].Node != "n-1" {
		t.Errorf("containers = %+v, want %s running on n-1", got, want)
	}
}

func TestStartReplacesOnlyAnOlderEntryOfTheList(t *testing.T) {
	t.Parallel()
	now := time.Now()
	started := podman.Container{ID: "2", Name: "db", State: podman.StateRunning, StartedAt: now}
	for name, test := range map[string]struct {
		listed podman.Container
		want   podman.State
	}{
		"created":           {podman.Container{ID: "2", State: podman.StateCreated}, podman.StateRunning},
		"an earlier run":    {podman.Container{ID: "2", State: podman.StateExited, StartedAt: now.Add(-time.Hour)}, podman.StateRunning},
		"its predecessor":   {podman.Container{ID: "1", State: podman.StateExited}, podman.StateRunning},
		"the end of itself": {podman.Container{ID: "2", State: podman.StateExited, StartedAt: now}, podman.StateExited},
	} {
		test.listed.Name = started.Name
		a := &Agent{complete: true, containers: []workload.Container{fromPodman(test.listed)}}
		got := a.withStarted([]podman.Container{started})
		if len(got) != 1 || got[0].ID != started.ID || got[0].State != string(test.want) {
			t.Errorf("%s: got %+v, want container %s, %s", name, got, started.ID, test.want)
		}
	}
}
