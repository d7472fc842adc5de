package client

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/workload"
)

func sessionPath(id string) string { return "/api/v1/clusters/" + url.PathEscape(id) + "/session" }

// Clusters returns the cluster's parent and children.
func (c *HTTP) Clusters(ctx context.Context) (api.RelatedClusters, error) {
	return api.ListClusters.Call(ctx, c, op.None{})
}

// ChildCluster returns a child cluster by name or ID.
func (c *HTTP) ChildCluster(ctx context.Context, name string) (workload.ChildCluster, error) {
	return api.GetCluster.Call(ctx, c, name)
}

// RemoveCluster removes a child cluster.
func (c *HTTP) RemoveCluster(ctx context.Context, name string) error {
	return errOf(api.RemoveCluster.Call(ctx, c, name))
}

// PatchCluster changes the labels of a child cluster.
func (c *HTTP) PatchCluster(ctx context.Context, name string, patch api.ClusterPatch) (workload.ChildCluster, error) {
	return api.PatchCluster.Call(ctx, c, api.ClusterChange{Cluster: name, Patch: patch})
}

// ClusterApps lists the apps deployed to child clusters, with their rollout status.
func (c *HTTP) ClusterApps(ctx context.Context) ([]workload.ClusterAppStatus, error) {
	return api.ListClusterApps.Call(ctx, c, op.None{})
}

// PutClusterApp deploys an app to the matching child clusters.
func (c *HTTP) PutClusterApp(ctx context.Context, a workload.ClusterApp) (workload.ClusterAppStatus, error) {
	return api.PutClusterApp.Call(ctx, c, api.ClusterAppRequest{Name: a.App.Name, App: a})
}

// RemoveClusterApp removes an app from all child clusters.
func (c *HTTP) RemoveClusterApp(ctx context.Context, name string) error {
	return errOf(api.RemoveClusterApp.Call(ctx, c, name))
}

// JoinParent makes the cluster a child of another cluster.
func (c *HTTP) JoinParent(ctx context.Context, r workload.ParentRequest) (workload.ParentCluster, error) {
	return api.JoinParent.Call(ctx, c, r)
}

// LeaveParent detaches the cluster from its parent.
func (c *HTTP) LeaveParent(ctx context.Context) error {
	return errOf(api.LeaveParent.Call(ctx, c, op.None{}))
}

// RegisterCluster registers a child cluster with the server's cluster.
func (c *HTTP) RegisterCluster(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	return api.RegisterCluster.Call(ctx, c, r)
}

// EndClusterSession detaches the child cluster with the given ID from the server's cluster.
func (c *HTTP) EndClusterSession(ctx context.Context, id string) error {
	return c.remove(ctx, sessionPath(id))
}

// OpenClusterSession opens the connection over which the server's cluster sends requests to the child with the given
// ID. It also returns the parent's masters.
func (c *HTTP) OpenClusterSession(ctx context.Context, id string) (conn net.Conn, masters []string, err error) {
	upgraded, head, err := c.upgrade(ctx, http.MethodGet, sessionPath(id), workload.ClusterProtocol, nil)
	if err != nil {
		return nil, nil, err
	}
	if tcp := tcpOf(upgraded.Conn); tcp != nil {
		_ = tcp.SetKeepAlive(false) // HTTP/2 sends its own pings, and the link may be metered
	}
	if list := head.Get(workload.MastersHeader); list != "" {
		masters = strings.Split(list, ",")
	}
	return upgraded, masters, nil
}
