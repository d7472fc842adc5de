package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

const (
	clustersPath    = "/api/v1/clusters"
	parentPath      = "/api/v1/parent"
	clusterAppsPath = "/api/v1/cluster-apps"
)

// Clusters returns the cluster's parent and children.
func (c *HTTP) Clusters(ctx context.Context) (api.RelatedClusters, error) {
	return valueOf(get[api.RelatedClusters](ctx, c, clustersPath))
}

// ChildCluster returns a child cluster by name or ID.
func (c *HTTP) ChildCluster(ctx context.Context, name string) (workload.ChildCluster, error) {
	return valueOf(get[workload.ChildCluster](ctx, c, clustersPath+"/"+url.PathEscape(name)))
}

// RemoveCluster removes a child cluster.
func (c *HTTP) RemoveCluster(ctx context.Context, name string) error {
	return c.remove(ctx, clustersPath+"/"+url.PathEscape(name))
}

// PatchCluster changes the labels of a child cluster.
func (c *HTTP) PatchCluster(ctx context.Context, name string, patch api.ClusterPatch) (workload.ChildCluster, error) {
	return do[workload.ChildCluster](ctx, c, http.MethodPatch, clustersPath+"/"+url.PathEscape(name), patch)
}

// ClusterApps lists the apps deployed to child clusters, with their rollout status.
func (c *HTTP) ClusterApps(ctx context.Context) ([]workload.ClusterAppStatus, error) {
	return valueOf(get[[]workload.ClusterAppStatus](ctx, c, clusterAppsPath))
}

// PutClusterApp deploys an app to the matching child clusters.
func (c *HTTP) PutClusterApp(ctx context.Context, a workload.ClusterApp) (workload.ClusterAppStatus, error) {
	return do[workload.ClusterAppStatus](ctx, c, http.MethodPut, clusterAppsPath+"/"+url.PathEscape(a.App.Name), a)
}

// RemoveClusterApp removes an app from all child clusters.
func (c *HTTP) RemoveClusterApp(ctx context.Context, name string) error {
	return c.remove(ctx, clusterAppsPath+"/"+url.PathEscape(name))
}

// JoinParent makes the cluster a child of another cluster.
func (c *HTTP) JoinParent(ctx context.Context, r workload.ParentRequest) (workload.ParentCluster, error) {
	return do[workload.ParentCluster](ctx, c, http.MethodPut, parentPath, r)
}

// LeaveParent detaches the cluster from its parent.
func (c *HTTP) LeaveParent(ctx context.Context) error { return c.remove(ctx, parentPath) }

// RegisterCluster registers a child cluster with the server's cluster.
func (c *HTTP) RegisterCluster(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	return do[workload.ClusterAdmission](ctx, c, http.MethodPost, clustersPath+"/register", r)
}

// EndClusterSession detaches the child cluster with the given ID from the server's cluster.
func (c *HTTP) EndClusterSession(ctx context.Context, id string) error {
	return c.remove(ctx, clustersPath+"/"+url.PathEscape(id)+"/session")
}

// OpenClusterSession opens the connection over which the server's cluster sends requests to the child with the given
// ID. It also returns the parent's masters.
func (c *HTTP) OpenClusterSession(ctx context.Context, id string) (conn net.Conn, masters []string, err error) {
	upgraded, head, err := c.upgrade(ctx, http.MethodGet, clustersPath+"/"+url.PathEscape(id)+"/session", workload.ClusterProtocol, nil)
	if err != nil {
		return nil, nil, err
	}
	if secure, ok := upgraded.Conn.(*tls.Conn); ok {
		if tcp, ok := secure.NetConn().(*net.TCPConn); ok {
			_ = tcp.SetKeepAlive(false) // HTTP/2 sends its own pings, and the link may be metered
		}
	}
	if list := head.Get(workload.MastersHeader); list != "" {
		masters = strings.Split(list, ",")
	}
	return upgraded, masters, nil
}
