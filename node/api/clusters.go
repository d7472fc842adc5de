package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Clusters manages this cluster's parent or children. It is available only on masters, and only the leader has the
// connection state.
type Clusters interface {
	Children() []workload.ChildCluster
	// Register makes a cluster a child of this one.
	Register(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error)
	RemoveChild(ctx context.Context, name string) error
	// Admit authenticates a child that opens a session and returns the current masters. Hold keeps the session open
	// until the connection closes.
	Admit(id string, credential auth.Secret) (masters []string, err error)
	Hold(ctx context.Context, id string, conn net.Conn)
	// LabelChild changes a child's labels. A nil value removes the label.
	LabelChild(ctx context.Context, name string, labels map[string]*string) error
	// Apps returns the apps that are deployed to matching children.
	Apps() []workload.ClusterAppStatus
	PutApp(ctx context.Context, a workload.ClusterApp, by string) (workload.ClusterAppStatus, error)
	RemoveApp(ctx context.Context, name, by string) error
	// Reach returns a transport to a child's API, by name or ID.
	Reach(name string) (http.RoundTripper, error)

	// Parent returns this cluster's parent, or nil if it has none.
	Parent() *workload.ParentCluster
	JoinParent(ctx context.Context, r workload.ParentRequest) (*workload.ParentCluster, error)
	LeaveParent(ctx context.Context) error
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

func (s *Service) listClusters(_ context.Context, p auth.Principal, _ op.None) (RelatedClusters, error) {
	return RelatedClusters{Parent: s.Clusters.Parent(), Children: visible(p, s.Clusters.Children(), seeChild)}, nil
}

// GetCluster returns a child by name or ID.
var GetCluster = op.Op[string, workload.ChildCluster]{
	ID: "getCluster", Route: "GET /api/v1/clusters/{cluster}", Summary: "show a child cluster",
	Needs: auth.AppsRead, ServedBy: op.Leader,
}

func (s *Service) getCluster(_ context.Context, p auth.Principal, name string) (workload.ChildCluster, error) {
	children := visible(p, s.Clusters.Children(), seeChild)
	i := slices.IndexFunc(children, func(c workload.ChildCluster) bool { return c.Name == name || c.ID == name })
	if i < 0 {
		return workload.ChildCluster{}, noCluster(name)
	}
	return children[i], nil
}

func noCluster(name string) *Error {
	return NotFoundf("child cluster %q not found", topology.Shorten(name)).WithHint("run `piccolo cluster ls` to list the clusters")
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

func (s *Service) patchCluster(ctx context.Context, p auth.Principal, r ClusterChange) (workload.ChildCluster, error) {
	if err := s.Clusters.LabelChild(ctx, r.Cluster, r.Patch.Labels); errors.Is(err, store.ErrNotFound) {
		return workload.ChildCluster{}, noCluster(r.Cluster)
	} else if err != nil {
		return workload.ChildCluster{}, err
	}
	return GetCluster.Run(ctx, s.Router, p, r.Cluster)
}

// ListClusterApps lists the apps deployed to children, with their progress.
var ListClusterApps = op.Op[op.None, []workload.ClusterAppStatus]{
	ID: "listClusterApps", Route: "GET /api/v1/cluster-apps", Summary: "list the apps of child clusters",
	Needs: auth.AppsRead, ServedBy: op.Leader,
}

func (s *Service) listClusterApps(_ context.Context, p auth.Principal, _ op.None) ([]workload.ClusterAppStatus, error) {
	return visible(p, s.Clusters.Apps(), seeClusterApp), nil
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

func (s *Service) putClusterApp(ctx context.Context, p auth.Principal, r ClusterAppRequest) (_ workload.ClusterAppStatus, err error) {
	if err := auth.Authorize(p, auth.AppsWrite, auth.OfApp(r.Name)); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	a := r.App
	if a.App, err = s.deployable(ctx, p, a.App); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if err := topology.ValidateLabels(a.Selector); err != nil {
		return workload.ClusterAppStatus{}, Invalidf("deploy %s: selector: %w", a.App.Name, err)
	}
	return s.Clusters.PutApp(ctx, a, userOf(p))
}

// RemoveClusterApp removes an app from all children. A disconnected child removes it when it reconnects.
var RemoveClusterApp = op.Op[string, op.None]{
	ID: "removeClusterApp", Route: "DELETE /api/v1/cluster-apps/{app}", Summary: "remove an app from child clusters",
	Needs: auth.TopologyWrite, AuditAs: auth.AppsWrite, ServedBy: op.Leader, On: auth.OfApp,
	Audit: func(name string) (string, string) { return "remove from clusters", name },
}

func (s *Service) removeClusterApp(ctx context.Context, p auth.Principal, name string) (err error) {
	if err = s.Clusters.RemoveApp(ctx, name, userOf(p)); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("app %q is not deployed to child clusters from this cluster", topology.Shorten(name)).WithHint("run `piccolo cluster app ls` to list the apps")
	}
	return err
}

// ApplyFromParent deploys or removes an app as requested by the parent cluster with the given ID.
func (s *Service) ApplyFromParent(ctx context.Context, p auth.Principal, parent string, a workload.ClusterApp) error {
	record, now, err := s.AppRecords.App(a.App.Name)
	switch {
	case err == nil && now.Parent != parent:
		return Conflictf("this cluster already has its own app named %s", a.App.Name)
	case a.Removed && errors.Is(err, store.ErrNotFound):
		return nil
	case a.Removed:
		_, err = RemoveApp.Run(ctx, s.Router, p, a.App.Name)
		return err
	case err == nil && record.Stopped:
		return Conflictf("app %s is stopped in this cluster and is not updated until it is started there", a.App.Name)
	}
	app := a.App
	for _, f := range a.Files {
		kept, err := s.PutFile(ctx, p, f.Kind, FileRequest{Name: f.Name, File: FileContent{Content: f.Content, App: app.Name}})
		if err != nil {
			return err
		}
		app = app.Renamed(f.Kind, f.Name, kept.Name)
	}
	_, err = DeployApp.Run(ctx, s.Router, p, DeployRequest{Name: app.Name, App: app, parent: parent})
	return err
}

// RegisterCluster admits a cluster as a child. The token in the body authenticates the request.
var RegisterCluster = op.Op[workload.ClusterRegistration, workload.ClusterAdmission]{
	ID: "registerCluster", Route: "POST /api/v1/clusters/register", Summary: "register a child cluster",
	ServedBy: op.Leader, Flags: op.Public | op.NoWait, Audit: op.Unaudited[workload.ClusterRegistration],
}

func (s *Service) registerCluster(ctx context.Context, _ auth.Principal, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	return s.Clusters.Register(ctx, r)
}

// AdmitCluster authenticates a child that opens a session; see Clusters.
func (s *Service) AdmitCluster(id string, credential auth.Secret) (masters []string, err error) {
	if s.Clusters == nil {
		return nil, s.notAMaster()
	}
	masters, err = s.Clusters.Admit(id, credential)
	return masters, classified(err)
}

// DismissCluster removes a child at its own request.
func (s *Service) DismissCluster(ctx context.Context, id string, credential auth.Secret) error {
	if _, err := s.AdmitCluster(id, credential); err != nil {
		return err
	}
	return classified(s.Clusters.RemoveChild(ctx, id))
}

// RemoveCluster detaches a child from this cluster. Its apps keep running.
var RemoveCluster = op.Op[string, op.None]{
	ID: "removeCluster", Route: "DELETE /api/v1/clusters/{cluster}", Summary: "remove a child cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader, Flags: op.NoWait,
	Audit: func(name string) (string, string) { return "remove cluster", name },
}

func (s *Service) removeCluster(ctx context.Context, _ auth.Principal, name string) (err error) {
	if err = s.Clusters.RemoveChild(ctx, name); errors.Is(err, store.ErrNotFound) {
		return noCluster(name)
	}
	return err
}

// JoinParent makes this cluster a child of another one.
var JoinParent = op.Op[workload.ParentRequest, workload.ParentCluster]{
	ID: "joinParent", Route: "PUT /api/v1/parent", Summary: "join a parent cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader, Flags: op.NoWait,
	Audit: func(r workload.ParentRequest) (string, string) { return "join parent", r.Master },
}

func (s *Service) joinParent(ctx context.Context, p auth.Principal, r workload.ParentRequest) (none workload.ParentCluster, _ error) {
	if err := notTheParent(p); err != nil {
		return none, err
	}
	if _, _, err := net.SplitHostPort(r.Master); err != nil {
		return none, Invalidf("join cluster: invalid master address %q: must be HOST:PORT", topology.Shorten(r.Master))
	}
	parent, err := s.Clusters.JoinParent(ctx, r)
	if err != nil || parent == nil {
		return none, err
	}
	return *parent, nil
}

// LeaveParent detaches this cluster from its parent. Its apps keep running.
var LeaveParent = op.Op[op.None, op.None]{
	ID: "leaveParent", Route: "DELETE /api/v1/parent", Summary: "leave the parent cluster",
	Needs: auth.TopologyWrite, ServedBy: op.Leader, Flags: op.NoWait,
	Audit: func(op.None) (string, string) { return "leave parent", "parent" },
}

func (s *Service) leaveParent(ctx context.Context, p auth.Principal, _ op.None) (err error) {
	if err := notTheParent(p); err != nil {
		return err
	}
	if err = s.Clusters.LeaveParent(ctx); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("this cluster has no parent")
	}
	return err
}

// notTheParent allows only this cluster's own administrators to change its parent.
func notTheParent(p auth.Principal) error {
	if p.Kind == auth.KindParent {
		return Classify(fmt.Errorf("%w: only the cluster's own administrators may change its parent", auth.ErrDenied))
	}
	return nil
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
	to, err = s.Clusters.Reach(name)
	if errors.Is(err, store.ErrNotFound) {
		return nil, "", noCluster(name)
	}
	return to, userOf(p), classified(err)
}

// userOf returns p's user name in a child cluster.
func userOf(p auth.Principal) string {
	if p.Kind == auth.KindAdmin || p.Kind == auth.KindUser {
		return p.ID
	}
	return p.String()
}

func (s *Service) serveClusters() {
	op.Handle(s.Router, ListClusters, s.listClusters)
	op.Handle(s.Router, GetCluster, s.getCluster)
	op.Handle(s.Router, PatchCluster, s.patchCluster)
	op.Handle(s.Router, ListClusterApps, s.listClusterApps)
	op.Handle(s.Router, PutClusterApp, s.putClusterApp)
	op.HandleAction(s.Router, RemoveClusterApp, s.removeClusterApp)
	op.Handle(s.Router, RegisterCluster, s.registerCluster)
	op.HandleAction(s.Router, RemoveCluster, s.removeCluster)
	op.Handle(s.Router, JoinParent, s.joinParent)
	op.HandleAction(s.Router, LeaveParent, s.leaveParent)
}
