package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// stoppingMaster is a client whose master stops while a move or restore waits for the service. The service finishes its
// start only when the next request arrives.
type stoppingMaster struct {
	*cluster
	changes int
}

func (m *stoppingMaster) Do(ctx context.Context, method, path string, in, out any) (asOf *time.Time, err error) {
	stopping, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	stopping = op.WithProgress(stopping, func(p op.Progress) {
		if p.Text == "starting the services" {
			stop(api.Interruptedf("the server is shutting down"))
		}
	})
	switch r := in.(type) {
	case MoveRequest:
		m.setSlow(true)
		*out.(*Moved), err = Move.Run(stopping, m.Service.Router, auth.Admin("anna"), r)
	case RestoreRequest:
		m.setSlow(true)
		*out.(*[]Restored), err = Restore.Run(stopping, m.Service.Router, auth.Admin("anna"), r)
	default:
		m.setSlow(false)
		return m.As(auth.RoleOperator, "shop").Do(ctx, method, path, in, out)
	}
	m.changes++
	return nil, err
}

func (m *stoppingMaster) setSlow(slow bool) {
	for _, b := range m.boards {
		b.slow.Store(slow)
		b.Report(b.report)
	}
}

// wantStarted checks, without waiting, that the service runs and that its volume was changed only once.
func (m *stoppingMaster) wantStarted() {
	m.t.Helper()
	if m.changes != 1 {
		m.t.Errorf("the command changed the volume %d times, want once", m.changes)
	}
	instances := m.Service.Knowledge.Instances("shop")
	if len(instances) != 1 || instances[0].State != workload.StateRunning {
		m.t.Errorf("the command returned before the service ran: %+v", instances)
	}
}

func TestRestoreKeepsWaitingAfterItsMasterStops(t *testing.T) {
	c, _, key, _ := startBackedUpShop(t)
	_, err := volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(err)
	keyFile := filepath.Join(t.TempDir(), "recovery.key")
	c.Must(os.WriteFile(keyFile, key.Encode(), 0o600))

	master := &stoppingMaster{cluster: c}
	ctx := op.WithTerminal(t.Context(), op.Terminal{Confirm: func(string) error { return nil }})
	_, err = runRestore(ctx, master, restoreFlags{Volume: ref, Key: keyFile})
	c.Must(err)
	master.wantStarted()
}

func TestMoveToAnyNodeKeepsWaitingAfterItsMasterStops(t *testing.T) {
	c, _, _, _ := startBackedUpShop(t)
	master := &stoppingMaster{cluster: c}
	_, err := runMove(t.Context(), master, struct {
		MoveRequest
		consent
	}{MoveRequest: MoveRequest{Volume: ref}})
	c.Must(err)
	master.wantStarted()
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
