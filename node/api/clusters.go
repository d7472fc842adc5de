package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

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

// ListClusters returns this cluster's parent and children.
func (s *Service) ListClusters(ctx context.Context, p auth.Principal) (RelatedClusters, error) {
	if err := s.authorizeChange(p, auth.AppsRead); err != nil { // the result names the apps of all children
		return RelatedClusters{}, err
	}
	if err := s.fresh(ctx); err != nil {
		return RelatedClusters{}, err
	}
	return RelatedClusters{Parent: s.Clusters.Parent(), Children: visible(p, s.Clusters.Children(), seeChild)}, nil
}

// ShowCluster returns a child by name or ID.
func (s *Service) ShowCluster(ctx context.Context, p auth.Principal, name string) (workload.ChildCluster, error) {
	list, err := s.ListClusters(ctx, p)
	if err != nil {
		return workload.ChildCluster{}, err
	}
	i := slices.IndexFunc(list.Children, func(c workload.ChildCluster) bool { return c.Name == name || c.ID == name })
	if i < 0 {
		return workload.ChildCluster{}, noCluster(name)
	}
	return list.Children[i], nil
}

func noCluster(name string) *Error {
	return NotFoundf("child cluster %q not found", topology.Shorten(name)).WithHint("run `piccolo cluster ls` to list the clusters")
}

// ClusterPatch is a JSON merge patch (RFC 7396) for a child cluster.
type ClusterPatch struct {
	// Labels holds the labels to set. A null value removes the label.
	Labels map[string]*string `json:"labels"`
}

// PatchCluster changes the labels of a child.
func (s *Service) PatchCluster(ctx context.Context, p auth.Principal, name string, patch ClusterPatch) (_ workload.ChildCluster, err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "label cluster", name)
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.TopologyWrite); err != nil {
		return workload.ChildCluster{}, err
	}
	if err = s.Clusters.LabelChild(ctx, name, patch.Labels); errors.Is(err, store.ErrNotFound) {
		return workload.ChildCluster{}, noCluster(name)
	} else if err != nil {
		return workload.ChildCluster{}, Classify(err)
	}
	return s.ShowCluster(ctx, p, name)
}

// ListClusterApps lists the apps deployed to children, with their progress.
func (s *Service) ListClusterApps(ctx context.Context, p auth.Principal) ([]workload.ClusterAppStatus, error) {
	if err := s.mayChange(ctx, p, auth.AppsRead); err != nil {
		return nil, err
	}
	return visible(p, s.Clusters.Apps(), seeClusterApp), nil
}

// PutClusterApp deploys an app to the children that match its selector.
func (s *Service) PutClusterApp(ctx context.Context, p auth.Principal, a workload.ClusterApp) (_ workload.ClusterAppStatus, err error) {
	ctx, record := s.auditApp(ctx, p, "deploy to clusters", a.App.Name)
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.TopologyWrite); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if a.App, err = s.deployable(ctx, p, a.App); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if err := topology.ValidateLabels(a.Selector); err != nil {
		return workload.ClusterAppStatus{}, Invalidf("deploy %s: selector: %w", a.App.Name, err)
	}
	st, err := s.Clusters.PutApp(ctx, a, userOf(p))
	return st, classified(err)
}

// RemoveClusterApp removes an app from all children.
func (s *Service) RemoveClusterApp(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.auditApp(ctx, p, "remove from clusters", name)
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.TopologyWrite); err != nil {
		return err
	}
	if err = s.Clusters.RemoveApp(ctx, name, userOf(p)); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("app %q is not deployed to child clusters from this cluster", topology.Shorten(name)).WithHint("run `piccolo cluster app ls` to list the apps")
	}
	return classified(err)
}

// Obey deploys or removes an app as requested by the parent cluster with the given ID.
func (s *Service) Obey(ctx context.Context, p auth.Principal, parent string, a workload.ClusterApp) error {
	record, now, err := s.AppRecords.App(a.App.Name)
	switch {
	case err == nil && now.Parent != parent:
		return Conflictf("this cluster already has its own app named %s", a.App.Name)
	case a.Removed && errors.Is(err, store.ErrNotFound):
		return nil
	case a.Removed:
		return s.RemoveApp(ctx, p, a.App.Name)
	case err == nil && record.Stopped:
		return Conflictf("app %s is stopped in this cluster and is not updated until it is started there", a.App.Name)
	}
	app := a.App
	for _, f := range a.Files {
		kept, err := s.PutFile(ctx, p, f.Kind, f.Name, FileContent{Content: f.Content, App: app.Name})
		if err != nil {
			return err
		}
		app = app.Renamed(f.Kind, f.Name, kept.Name)
	}
	_, err = s.deploy(ctx, p, app, parent)
	return err
}

// RegisterCluster admits a cluster as a child. The token in r authenticates the request.
func (s *Service) RegisterCluster(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	if s.Clusters == nil {
		return workload.ClusterAdmission{}, s.notAMaster()
	}
	a, err := s.Clusters.Register(ctx, r)
	return a, classified(err)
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

// RemoveCluster detaches a child from this cluster.
func (s *Service) RemoveCluster(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "remove cluster", name)
	defer record(&err)
	if err := s.authorizeChange(p, auth.TopologyWrite); err != nil {
		return err
	}
	if err = s.Clusters.RemoveChild(ctx, name); errors.Is(err, store.ErrNotFound) {
		return noCluster(name)
	}
	return classified(err)
}

// JoinParent makes this cluster a child of another one.
func (s *Service) JoinParent(ctx context.Context, p auth.Principal, r workload.ParentRequest) (_ *workload.ParentCluster, err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "join parent", r.Master)
	defer record(&err)
	if err := s.authorizeParent(p); err != nil {
		return nil, err
	}
	if _, _, err := net.SplitHostPort(r.Master); err != nil {
		return nil, Invalidf("join cluster: invalid master address %q: must be HOST:PORT", topology.Shorten(r.Master))
	}
	parent, err := s.Clusters.JoinParent(ctx, r)
	return parent, classified(err)
}

// LeaveParent detaches this cluster from its parent.
func (s *Service) LeaveParent(ctx context.Context, p auth.Principal) (err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "leave parent", "parent")
	defer record(&err)
	if err := s.authorizeParent(p); err != nil {
		return err
	}
	if err = s.Clusters.LeaveParent(ctx); errors.Is(err, store.ErrNotFound) {
		return NotFoundf("this cluster has no parent")
	}
	return classified(err)
}

// authorizeParent allows only this cluster's own administrators to change its parent.
func (s *Service) authorizeParent(p auth.Principal) error {
	if p.Kind == auth.KindParent {
		return Classify(fmt.Errorf("%w: only the cluster's own administrators may change its parent", auth.ErrDenied))
	}
	return s.authorizeChange(p, auth.TopologyWrite)
}

// ReachCluster returns a transport to a child's API and p's user name there.
func (s *Service) ReachCluster(p auth.Principal, name string) (to http.RoundTripper, user string, err error) {
	need := auth.TopologyWrite
	if p.Kind == auth.KindUser { // the user's rights are forwarded to the child
		need = auth.HealthRead
	}
	if err := s.authorizeChange(p, need); err != nil {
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
