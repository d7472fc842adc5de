package volume

import (
	"context"
	"errors"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// crashDuringStart ends an attempt while it waits for the service, which finishes its start only afterward.
func (c *cluster) crashDuringStart(ctx context.Context, attempt func(context.Context)) {
	ctx, crash := context.WithCancel(ctx)
	defer crash()
	c.setSlow(true)
	defer c.setSlow(false)
	attempt(op.WithProgress(ctx, func(p op.Progress) {
		if p.Text == "starting the services" {
			crash()
		}
	}))
}

func (c *cluster) setSlow(slow bool) {
	for _, b := range c.boards {
		b.slow.Store(slow)
		b.Report(b.report)
	}
}

// wantStarted checks, without waiting, that the service runs.
func (c *cluster) wantStarted() {
	c.t.Helper()
	instances := c.Service.Knowledge.Instances("shop")
	if len(instances) != 1 || instances[0].State != workload.StateRunning {
		c.t.Errorf("the command returned before the service ran: %+v", instances)
	}
}

func TestMoveToAnyNodeHappensOnceIfItsLeaderDiesWhileTheServiceStarts(t *testing.T) {
	c, from, _, _ := startBackedUpShop(t)
	c.crashes <- func(ctx context.Context, attempt func(context.Context)) error {
		c.crashDuringStart(ctx, attempt)
		return nil
	}
	m, err := MoveAndWait(t.Context(), c.As(auth.RoleOperator, "shop"), MoveRequest{Volume: ref})
	c.Must(err)
	c.wantStarted()
	if to := c.running(); m.From != from.Name || m.To != to.Name || to == from {
		t.Errorf("got %+v, want one move from %s to %s", m, from.Name, to.Name)
	}
}

func TestAwaitStartErrors(t *testing.T) {
	c := startShop(t, workload.Protection{})
	c.running()
	_, err := AwaitStart.Call(t.Context(), c.As(auth.RoleAdmin), "shop/unknown")
	c.WantError(err, api.KindNotFound, "shop/unknown")
	if _, err := AwaitStart.Call(t.Context(), c.As(auth.RoleOperator, "blog"), ref); err == nil {
		t.Error("the operator of another app can wait for the volume")
	}

	stopping, stop := context.WithCancelCause(t.Context())
	stop(api.Interruptedf("the server is shutting down"))
	if err := c.server.awaitStart(stopping, auth.Admin("anna"), ref); !errors.Is(err, op.ErrInterrupted) {
		t.Errorf("a stopping master returned %v, want an interruption", err)
	}
}

func TestMoveFromADrainedNodeWaitsForTheService(t *testing.T) {
	c, from, _, _ := startBackedUpShop(t)
	maintenance := topology.StatusMaintenance
	change := api.NodeChange{Node: from.Name, Patch: api.NodePatch{Status: &maintenance}}
	_, err := api.PatchNode.Call(t.Context(), c.As(auth.RoleAdmin), change)
	c.Must(err)
	runtest.Until(t, "the drain has stopped the service", func() bool {
		instances := c.Service.Knowledge.Instances("shop")
		return len(instances) == 1 && instances[0].Why().Code == workload.ReasonMaintenance
	})

	_, err = Move.Run(t.Context(), c.Service.Router, auth.Admin("anna"), MoveRequest{Volume: ref})
	c.Must(err)

	instances := c.Service.Knowledge.Instances("shop")
	runs := func(i workload.InstanceStatus) bool { return i.State == workload.StateRunning }
	if !slices.ContainsFunc(instances, runs) {
		t.Errorf("the command returned before the service ran: %+v", instances)
	}
}
