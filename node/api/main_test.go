package api_test

import (
	"context"
	"errors"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { storetest.Main(m) }

// cluster is a master with the sub "board". It notes audit entries before the log can merge or delay them.
type cluster struct {
	*featuretest.Cluster
	board *featuretest.Node
	audit []auth.AuditEntry
	// wrote is set when an audited operation writes to the store.
	wrote bool
}

func start(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{Cluster: featuretest.Start(t)}
	c.board = c.Join("board")
	tap := auditTap{c.Service.Administration, c.Service.Audit, c}
	c.Service.Administration, c.Service.Audit = tap, tap
	return c
}

func (c *cluster) forget() { c.audit, c.wrote = nil, false }

type auditTap struct {
	api.Administration
	api.Audit
	c *cluster
}

func (a auditTap) Record(e auth.AuditEntry) {
	a.c.audit = append(a.c.audit, e)
	a.Administration.Record(e)
}

func (a auditTap) Attach(ctx context.Context, e auth.AuditEntry) (context.Context, func() bool) {
	ctx, detach := a.Audit.Attach(ctx, e)
	return ctx, func() bool {
		written := detach()
		if written {
			a.c.audit, a.c.wrote = append(a.c.audit, e), true
		}
		return written
	}
}

// nodeIn adds a node with the given status and the label zone=home.
func (c *cluster) nodeIn(t *testing.T, name string, status topology.NodeStatus) *featuretest.Node {
	t.Helper()
	approval := func(a topology.Approval) {
		topo := c.Master.Topology()
		topo.Config.Approval = a
		c.Must(err1(c.Master.PutTopology(t.Context(), topo)))
		c.Must(c.Master.Fresh(t.Context()))
	}
	if status == topology.StatusPending {
		approval(topology.ApprovalManual)
		defer approval(topology.ApprovalToken)
	}
	n := c.Join(name)
	c.Must(err1(c.Master.EditNode(t.Context(), n.ID, func(n *topology.Node) error {
		n.Labels = map[string]string{"zone": "home"}
		return nil
	})))
	switch status {
	case topology.StatusReady:
		n.Run()
	case topology.StatusNotReady:
		n.Run().Lose()
	case topology.StatusMaintenance:
		c.Must(err1(c.Master.SignalNode(t.Context(), n.Run().ID, topology.SignalMaintain, "test")))
	}
	return n
}

func kindOf(err error) api.Kind {
	var e *api.Error
	switch {
	case err == nil:
		return ""
	case errors.As(err, &e):
		return e.Kind
	}
	return "not an api.Error"
}

var admin = auth.Admin("root")

func deploying(app workload.App) api.DeployRequest {
	return api.DeployRequest{Name: app.Name, App: app}
}
