package resttest

import (
	"context"
	"fmt"
	"net"
	"net/http"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// Clusters has the child "farm", which is away, and lets nobody else in.
type Clusters struct{}

func (Clusters) known(name string) error {
	if name != "farm" {
		return fmt.Errorf("cluster %q: %w", name, store.ErrNotFound)
	}
	return nil
}

func (Clusters) summary() workload.ClusterSummary {
	return workload.ClusterSummary{
		Version: "v1", Nodes: []workload.NodeSummary{{Name: "barn", Role: "master", Status: "Ready"}},
		Apps:       []workload.AppSummary{{Name: "shop", State: workload.AppRunning, Own: true}},
		ParentApps: map[string]workload.ClusterRevision{"shop": {Epoch: 1, Number: 2}},
		Alerts:     []workload.AlertSummary{{Severity: workload.SeverityError, Node: "barn", Message: "the disk is full", RaisedAt: At()}}, AlertCount: 1,
	}
}

// Children are one.
func (c Clusters) Children() []workload.ChildCluster {
	return []workload.ChildCluster{{ID: "c-2", Name: "farm", JoinedAt: At(), AsOf: At(), Labels: map[string]string{"site": "farm"}, Summary: c.summary()}}
}

// Register refuses everybody.
func (Clusters) Register(context.Context, workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	return workload.ClusterAdmission{}, fmt.Errorf("%w: the token is not known", auth.ErrDenied)
}

// RemoveChild knows the one.
func (c Clusters) RemoveChild(_ context.Context, name string) error { return c.known(name) }

// LabelChild knows the one.
func (c Clusters) LabelChild(_ context.Context, name string, _ map[string]*string) error {
	return c.known(name)
}

// Admit refuses everybody.
func (Clusters) Admit(string, auth.Secret) ([]string, error) {
	return nil, fmt.Errorf("%w: the credential is not known", auth.ErrDenied)
}

// Hold ends at once.
func (Clusters) Hold(_ context.Context, _ string, conn net.Conn) { _ = conn.Close() }

// Reach gives no way to a cluster that is away.
func (c Clusters) Reach(name string) (http.RoundTripper, error) {
	if err := c.known(name); err != nil {
		return nil, err
	}
	return nil, store.ErrNoQuorum
}

func (Clusters) app(name string) workload.ClusterAppStatus {
	return workload.ClusterAppStatus{
		Name: name, Selector: map[string]string{"site": "farm"}, Revision: workload.ClusterRevision{Epoch: 1, Number: 3}, By: "admin", CreatedAt: At(),
		Clusters: []workload.ClusterAppState{{Cluster: "farm", State: workload.AppRunning, Reason: "the cluster is not connected"}},
	}
}

// Apps are one.
func (c Clusters) Apps() []workload.ClusterAppStatus {
	return []workload.ClusterAppStatus{c.app("shop")}
}

// PutApp takes any.
func (c Clusters) PutApp(_ context.Context, a workload.ClusterApp, _ string) (workload.ClusterAppStatus, error) {
	return c.app(a.App.Name), nil
}

// RemoveApp knows the one.
func (Clusters) RemoveApp(_ context.Context, name, _ string) error {
	if name != "shop" {
		return store.ErrNotFound
	}
	return nil
}

// Parent is none.
func (Clusters) Parent() *workload.ParentCluster { return nil }

// JoinParent joins any.
func (Clusters) JoinParent(_ context.Context, r workload.ParentRequest) (*workload.ParentCluster, error) {
	return &workload.ParentCluster{ID: "c-3", Name: "hq", As: r.Name, JoinedAt: At(), Trouble: "it does not answer"}, nil
}

// LeaveParent has none to leave.
func (Clusters) LeaveParent(context.Context) error { return store.ErrNotFound }
