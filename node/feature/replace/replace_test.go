package replace

import (
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

type cluster struct {
	*featuretest.Cluster
	t     *testing.T
	admin op.Doer
	// old is the running sub attic.
	old *featuretest.Node
	// pulling keeps the instances on the successor from running.
	pulling atomic.Bool
}

func start(t *testing.T) *cluster {
	t.Parallel()
	c := &cluster{t: t}
	c.Cluster = featuretest.Start(t, func(h *feature.Host) { serve(h).stallTime = 2 * time.Second })
	c.admin = c.As(auth.RoleAdmin)
	c.old = c.Join("attic").Run()
	return c
}

func (c *cluster) kill() {
	c.old.Lose()
	c.Skip(MinLost)
}

// begin starts or continues a replacement, as from a machine that knows nothing about it, and returns its ID.
func (c *cluster) begin(name string, wantRemoved bool) string {
	c.t.Helper()
	r, err := Get.Call(c.t.Context(), c.admin, name)
	c.Must(err)
	if r.Removed != wantRemoved || r.Old.ID != c.old.ID {
		c.t.Fatalf("got %+v, want the old node with Removed = %t", r, wantRemoved)
	}
	r, err = Start.Call(c.t.Context(), c.admin, ReplaceRequest{Node: name})
	c.Must(err)
	return r.Operation
}

func (c *cluster) outcome(id string) error {
	o, err := operation.Follow(c.t.Context(), c.admin, id)
	c.Must(err)
	return o.Err()
}

func (c *cluster) report(p workload.Plan, r *workload.Report) {
	for _, i := range p.Instances {
		s := workload.InstanceStatus{
			ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, State: workload.StateRunning,
		}
		if c.pulling.Load() {
			s.State = workload.StatePulling
		}
		r.Instances = append(r.Instances, s)
	}
}

// deploy runs a service that is pinned to the old node.
func (c *cluster) deploy(mounts ...workload.Mount) {
	c.old.Report(func(p workload.Plan, r *workload.Report) {
		c.report(p, r)
		if len(mounts) > 0 {
			r.Volumes = []string{"piccolo-shop-data"}
		}
	})
	update := workload.Update{Parallelism: 1, FailureAction: workload.FailurePause}
	service := workload.Service{
		Name: "db", Mode: workload.ModeReplicated, Replicas: 1, Update: update, Rollback: update,
		Spec: workload.ContainerSpec{Image: "localhost/db:1", Mounts: mounts},
	}
	service.Placement.Node = "attic"
	app := workload.App{Name: "shop", Services: []workload.Service{service}, Volumes: map[string]workload.Volume{"data": {}}}
	_, _, err := c.Master.Apps().PutApp(c.t.Context(), app, apps.Change{By: "test", Reason: "deploy"})
	c.Must(err)
	runtest.Until(c.t, "the service runs", c.runs)
}

func (c *cluster) runs() bool { return c.Master.Apps().Apps()[0].Services[0].Good == 1 }

func TestLiveNodeIsNeverRemoved(t *testing.T) {
	c := start(t)
	refused := func(why string) {
		t.Helper()
		_, err := Get.Call(t.Context(), c.admin, "attic")
		c.WantError(err, api.KindConflict, why)
		_, err = Start.Call(t.Context(), c.admin, ReplaceRequest{Node: "attic"})
		c.WantError(err, api.KindConflict, why)
	}
	refused("it is alive")
	c.old.Lose()
	refused("less than a minute ago")

	c.Skip(MinLost)
	_, err := Get.Call(t.Context(), c.admin, "attic")
	c.Must(err)
	_, err = Start.Call(t.Context(), c.As(auth.RoleOperator), ReplaceRequest{Node: "attic"})
	c.WantError(err, api.KindDenied, "nodes:write")
	c.old.Run()
	refused("it is alive")
	if got := c.old.Record().Status; got != topology.StatusReady {
		t.Errorf("status of the returned node = %q, want Ready", got)
	}
}

func TestInterruptedReplacementKeepsTheSettings(t *testing.T) {
	c := start(t)
	patch := api.NodePatch{
		Name:        new("loft"),
		Labels:      map[string]*string{"disk": new("ssd")},
		Ports:       new(topology.PortList("80")),
		PublicPorts: new(topology.NoPorts),
	}
	_, err := api.PatchNode.Call(t.Context(), c.admin, api.NodeChange{Node: c.old.ID, Patch: patch})
	c.Must(err)
	c.kill()

	first := c.begin("loft", false)
	if again := c.begin("loft", true); again != first {
		t.Errorf("the repeated command has started operation %s beside %s", again, first)
	}
	_, err = operation.Cancel.Call(t.Context(), c.admin, first)
	c.Must(err)
	c.WantError(c.outcome(first), api.KindConflict, "canceled")
	if r, err := Get.Call(t.Context(), c.admin, "loft"); r.Old.Labels["disk"] != "ssd" {
		t.Errorf("after the end of the operation: got %+v and %v, want the old labels", r, err)
	}

	second := c.begin("loft", true)
	successor := c.Join("loft").Run()
	c.Must(c.outcome(second))
	if got := successor.Record(); got.Name != "loft" || !got.Called("attic") || got.Ports != "80" {
		t.Errorf("got %+v, want loft with the former name attic and port 80", got)
	}
	if got := successor.Record().PublicPorts; got != topology.NoPorts {
		t.Errorf("public ports = %q, want none", got)
	}

	c.Must(c.outcome(c.begin("loft", true))) // the command was interrupted just before its end
	c.Skip(joinTimeout)
	_, err = Get.Call(t.Context(), c.admin, "loft")
	c.WantError(err, api.KindConflict, "cannot replace node loft")
}

func TestReplacementEndsWhenTheServicesRun(t *testing.T) {
	c := start(t)
	c.deploy()
	c.kill()
	id := c.begin("attic", false)
	c.pulling.Store(true)
	successor := c.Join("attic")
	successor.Report(c.report)
	successor.Run()
	runtest.Until(t, "the operation waits for the service", func() bool {
		o, _ := operation.Get.Call(t.Context(), c.admin, id)
		return o.Progress != nil && o.Progress.Text == "starting the services"
	})
	c.pulling.Store(false)
	successor.Report(c.report)
	if err := c.outcome(id); err != nil || !c.runs() {
		t.Errorf("the replacement ended with %v, and the service runs: %t", err, c.runs())
	}
}

func TestReplacementNamesTheServiceThatWaitsForItsData(t *testing.T) {
	c := start(t)
	c.deploy(workload.Mount{Type: workload.MountVolume, Source: "data", Target: "/data"})
	c.kill()
	id := c.begin("attic", false)
	successor := c.Join("attic")
	successor.Report(c.report)
	successor.Run()
	err := c.outcome(id)
	t.Log(err)
	c.WantError(err, api.KindConflict, "node attic has been replaced, but shop/db is down")
}
