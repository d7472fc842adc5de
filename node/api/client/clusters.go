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
	clustersPath = "/api/v1/clusters"
	parentPath   = "/api/v1/parent"
	// clusterAppsPath is that of the apps for children.
	clusterAppsPath = "/api/v1/cluster-apps"
)

// Clusters tells the parent and the children of the cluster.
func (c *HTTP) Clusters(ctx context.Context) (api.RelatedClusters, error) {
	return valueOf(get[api.RelatedClusters](ctx, c, clustersPath))
}

// ChildCluster returns one child by its name or id.
func (c *HTTP) ChildCluster(ctx context.Context, name string) (workload.ChildCluster, error) {
	return valueOf(get[workload.ChildCluster](ctx, c, clustersPath+"/"+url.PathEscape(name)))
}

// RemoveCluster makes a child one no more.
func (c *HTTP) RemoveCluster(ctx context.Context, name string) error {
	return c.remove(ctx, clustersPath+"/"+url.PathEscape(name))
}

// PatchCluster changes the labels of a child.
func (c *HTTP) PatchCluster(ctx context.Context, name string, patch api.ClusterPatch) (workload.ChildCluster, error) {
	return do[workload.ChildCluster](ctx, c, http.MethodPatch, clustersPath+"/"+url.PathEscape(name), patch)
}

// ClusterApps lists the apps that children are to run, and how far they are.
func (c *HTTP) ClusterApps(ctx context.Context) ([]workload.ClusterAppStatus, error) {
	return valueOf(get[[]workload.ClusterAppStatus](ctx, c, clusterAppsPath))
}

// PutClusterApp has children run an app, those that match.
func (c *HTTP) PutClusterApp(ctx context.Context, a workload.ClusterApp) (workload.ClusterAppStatus, error) {
	return do[workload.ClusterAppStatus](ctx, c, http.MethodPut, clusterAppsPath+"/"+url.PathEscape(a.App.Name), a)
}

// RemoveClusterApp has no child run an app any more.
func (c *HTTP) RemoveClusterApp(ctx context.Context, name string) error {
	return c.remove(ctx, clusterAppsPath+"/"+url.PathEscape(name))
}

// JoinParent makes the cluster a child of another one.
func (c *HTTP) JoinParent(ctx context.Context, r workload.ParentRequest) (workload.ParentCluster, error) {
	return do[workload.ParentCluster](ctx, c, http.MethodPut, parentPath, r)
}

// LeaveParent makes the cluster one without a parent.
func (c *HTTP) LeaveParent(ctx context.Context) error { return c.remove(ctx, parentPath) }

// RegisterCluster asks the server's cluster to be the parent of one.
func (c *HTTP) RegisterCluster(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	return do[workload.ClusterAdmission](ctx, c, http.MethodPost, clustersPath+"/register", r)
}

// EndClusterSession has the server's cluster be the parent of the one of that id no more.
func (c *HTTP) EndClusterSession(ctx context.Context, id string) error {
	return c.remove(ctx, clustersPath+"/"+url.PathEscape(id)+"/session")
}

// OpenClusterSession makes the connection over which the server's cluster asks the one of that id. It also tells the
// masters of the former.
func (c *HTTP) OpenClusterSession(ctx context.Context, id string) (conn net.Conn, masters []string, err error) {
	upgraded, head, err := c.upgrade(ctx, http.MethodGet, clustersPath+"/"+url.PathEscape(id)+"/session", workload.ClusterProtocol, nil)
	if err != nil {
		return nil, nil, err
	}
	if secure, ok := upgraded.Conn.(*tls.Conn); ok {
		if tcp, ok := secure.NetConn().(*net.TCPConn); ok {
			_ = tcp.SetKeepAlive(false) // HTTP/2 has its own pings, and the link may be paid by volume
		}
	}
	if list := head.Get(workload.MastersHeader); list != "" {
		masters = strings.Split(list, ",")
	}
	return upgraded, masters, nil
}
