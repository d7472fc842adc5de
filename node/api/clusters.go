package api

import (
	"context"
	"net"
	"net/http"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Children connects the HTTP server to the child clusters. Only the leader has their sessions.
type Children interface {
	RemoveChild(ctx context.Context, name string) error
	// Admit authenticates a child that opens a session and returns the current masters. Hold keeps the session open
	// until the connection closes.
	Admit(id string, credential auth.Secret) (masters []string, err error)
	Hold(ctx context.Context, id string, conn net.Conn)
	// Reach returns a transport to a child's API, by name or ID, and p's user name there.
	Reach(p auth.Principal, name string) (to http.RoundTripper, user string, err error)
}

// RelatedClusters holds a cluster's parent and children.
type RelatedClusters struct {
	Parent   *workload.ParentCluster `json:"parent,omitempty"`
	Children []workload.ChildCluster `json:"children"`
}

// ListClusters returns this cluster's parent and children. The API of a child is at /clusters/{cluster}/api/v1, where
// the parent forwards requests with the caller's rights.
var ListClusters = op.Op[op.None, RelatedClusters]{
	ID: "listClusters", Route: "GET /api/v1/clusters", Summary: "list the related clusters",
	Needs: auth.AppsRead, ServedBy: op.Leader, // the result names the apps of all children
}

// GetCluster returns a child by name or ID.
var GetCluster = op.Op[string, workload.ChildCluster]{
	ID: "getCluster", Route: "GET /api/v1/clusters/{cluster}", Summary: "show a child cluster",
	Needs: auth.AppsRead, ServedBy: op.Leader,
}

// ClusterPatch is a JSON merge patch (RFC 7396) for a child cluster.
type ClusterPatch struct {
	// Labels holds the labels to set. A null value removes the label.
	Labels map[string]*string `json:"labels"`
}

// ClusterChange is a patch for a child, given by name or ID.
type ClusterChange struct {
	Cluster string       `path:"cluster"`
	Patch   ClusterPatch `body:"json"`
}

// PatchCluster changes the labels of a child.
var PatchCluster = op.Op[ClusterChange, workload.ChildCluster]{
	ID: "patchCluster", Route: "PATCH /api/v1/clusters/{cluster}", Summary: "label a child cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader,
	Audit: func(r ClusterChange) (string, string) { return "label cluster", r.Cluster },
}

// ListClusterApps lists the apps deployed to children, with their progress.
var ListClusterApps = op.Op[op.None, []workload.ClusterAppStatus]{
	ID: "listClusterApps", Route: "GET /api/v1/cluster-apps", Summary: "list the apps of child clusters",
	Needs: auth.AppsRead, ServedBy: op.Leader,
}

// ClusterAppRequest is a request to deploy an app to child clusters.
type ClusterAppRequest struct {
	Name string              `path:"app"`
	App  workload.ClusterApp `body:"json"`
}

// PutClusterApp deploys an app to the children that match its selector.
var PutClusterApp = op.Op[ClusterAppRequest, workload.ClusterAppStatus]{
	ID: "putClusterApp", Route: "PUT /api/v1/cluster-apps/{app}", Summary: "deploy an app to child clusters",
	Needs: auth.TopologyWrite, AuditAs: auth.AppsWrite, ServedBy: op.Leader,
	On:    func(r ClusterAppRequest) auth.Resource { return auth.OfApp(r.Name) },
	Audit: func(r ClusterAppRequest) (string, string) { return "deploy to clusters", r.Name },
	Check: func(r ClusterAppRequest) error { return sameName(r.Name, r.App.App) },
}

// RemoveClusterApp removes an app from all children. A disconnected child removes it when it reconnects.
var RemoveClusterApp = op.Op[string, op.None]{
	ID: "removeClusterApp", Route: "DELETE /api/v1/cluster-apps/{app}", Summary: "remove an app from child clusters",
	Needs: auth.TopologyWrite, AuditAs: auth.AppsWrite, ServedBy: op.Leader, On: auth.OfApp,
	Audit: func(name string) (string, string) { return "remove from clusters", name },
}

// RegisterCluster admits a cluster as a child. The token in the body authenticates the request.
var RegisterCluster = op.Op[workload.ClusterRegistration, workload.ClusterAdmission]{
	ID: "registerCluster", Route: "POST /api/v1/clusters/register", Summary: "register a child cluster",
	ServedBy: op.Leader, Flags: op.Public | op.NoWait, Audit: op.Unaudited[workload.ClusterRegistration],
}

// AdmitCluster authenticates a child that opens a session; see Children.
func (s *Service) AdmitCluster(id string, credential auth.Secret) (masters []string, err error) {
	if s.Hooks.Children == nil {
		return nil, s.notAMaster()
	}
	masters, err = s.Hooks.Children.Admit(id, credential)
	return masters, classified(err)
}

// DismissCluster removes a child at its own request.
func (s *Service) DismissCluster(ctx context.Context, id string, credential auth.Secret) error {
	if _, err := s.AdmitCluster(id, credential); err != nil {
		return err
	}
	return classified(s.Hooks.Children.RemoveChild(ctx, id))
}

// RemoveCluster detaches a child from this cluster. Its apps keep running.
var RemoveCluster = op.Op[string, op.None]{
	ID: "removeCluster", Route: "DELETE /api/v1/clusters/{cluster}", Summary: "remove a child cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader,
	Audit: func(name string) (string, string) { return "remove cluster", name },
}

// JoinParent makes this cluster a child of another one.
var JoinParent = op.Op[workload.ParentRequest, workload.ParentCluster]{
	ID: "joinParent", Route: "PUT /api/v1/parent", Summary: "join a parent cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader,
	Audit: func(r workload.ParentRequest) (string, string) { return "join parent", r.Master },
}

// LeaveParent detaches this cluster from its parent. Its apps keep running.
var LeaveParent = op.Op[op.None, op.None]{
	ID: "leaveParent", Route: "DELETE /api/v1/parent", Summary: "leave the parent cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader,
	Audit: func(op.None) (string, string) { return "leave parent", "parent" },
}

// ReachCluster returns a transport to a child's API and p's user name there.
func (s *Service) ReachCluster(p auth.Principal, name string) (to http.RoundTripper, user string, err error) {
	need := auth.TopologyWrite
	if p.Kind == auth.KindUser { // the user's rights are forwarded to the child
		need = auth.HealthRead
	}
	if err := s.authorizeOn(p, need, auth.Cluster()); err != nil {
		return nil, "", err
	}
	if s.Hooks.Children == nil {
		return nil, "", s.notAMaster()
	}
	to, user, err = s.Hooks.Children.Reach(p, name)
	return to, user, classified(err)
}
