package api

import (
	"context"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// View is the view of the cluster that features have on a master. Only methods with a principal check permissions.
type View struct{ s *Service }

// ViewOf returns the view of a service.
func ViewOf(s *Service) View { return View{s} }

// Nodes returns all nodes.
func (v View) Nodes() []topology.Node { return v.s.Knowledge.Nodes() }

// Node returns a node by ID, name or former name, or an error for the user.
func (v View) Node(ref string) (topology.Node, error) { return v.s.find(ref) }

// App returns the desired revision of an app, or an error for the user.
func (v View) App(name string) (workload.App, error) {
	_, app, err := v.s.AppRecords.App(name)
	return app, noApp(name, err)
}

// RollbackTarget returns the revision to which a rollback with data returns, or an error for the user.
func (v View) RollbackTarget(r RollbackRequest) (workload.App, error) {
	return v.s.rollbackTarget(r)
}

// Volumes returns the named volumes that the nodes report, sorted by app, name and node.
func (v View) Volumes() []workload.KeptVolume { return v.s.AppStatus.Volumes() }

// AlsoList adds named volumes that are not Podman volumes to ListVolumes. Call it once, before the API is served.
func (v View) AlsoList(volumes func() []workload.KeptVolume) { v.s.moreVolumes = volumes }

// Instances returns the instances of an app, including stopped ones.
func (v View) Instances(app string) []workload.InstanceStatus { return v.s.Knowledge.Instances(app) }

// MayReach returns an error if the app is not one of p's apps, or has host access that p must not gain.
func (v View) MayReach(p auth.Principal, app string) error { return v.s.mayReach(p, app) }

// VisibleText returns the part of an instance's or a rule's error that p may see.
func (View) VisibleText(p auth.Principal, t workload.Text) workload.Text { return seeText(p, t) }

// Deployable validates an app, checks that it is within p's limits, and clears the fields that the masters assign.
func (v View) Deployable(ctx context.Context, p auth.Principal, app workload.App) (workload.App, error) {
	return v.s.deployable(ctx, p, app)
}

// Deployment returns the response to a deploy that has stored app.
func (v View) Deployment(app workload.App, changed bool) Deployment {
	return v.s.deployment(app, changed)
}

// Alerts returns the active alerts.
func (v View) Alerts() []workload.Alert { return v.s.Knowledge.Alerts() }

// HasBlob reports whether a blob has been uploaded to this master completely.
func (v View) HasBlob(digest string) bool { return v.s.Blobs.Upload(digest).Complete }

// Authorize checks a permission for the whole cluster that a handler needs in addition to that of its operation.
func (v View) Authorize(p auth.Principal, action auth.Action) error {
	return v.s.authorizeOn(p, action, auth.Cluster())
}

// Record writes the audit entry of a public operation, whose handler has identified the caller.
func (v View) Record(ctx context.Context, p auth.Principal, operation, resource string, err error) {
	v.s.record(p, v.s.entry(ctx, p, "", operation, resource), err)
}

// Fingerprint returns the fingerprint of the cluster's CA, which tokens contain.
func (v View) Fingerprint() string { return v.s.Fingerprint }

// VisibleChildren removes from the summaries of child clusters what p may not see.
func (View) VisibleChildren(p auth.Principal, list []workload.ChildCluster) []workload.ChildCluster {
	return visible(p, list, seeChild)
}

// VisibleClusterApps removes from the states of the apps of child clusters what p may not see.
func (View) VisibleClusterApps(p auth.Principal, list []workload.ClusterAppStatus) []workload.ClusterAppStatus {
	return visible(p, list, seeClusterApp)
}

// PutFile stores a secret or config as p.
func (v View) PutFile(
	ctx context.Context,
	p auth.Principal,
	kind workload.FileKind,
	r FileRequest,
) (FileChanged, error) {
	return v.s.PutFile(ctx, p, kind, r)
}

// DeployForParent deploys an app as p, and marks it as belonging to the parent cluster with the given ID.
func (v View) DeployForParent(ctx context.Context, p auth.Principal, parent string, app workload.App) error {
	_, err := DeployApp.Run(ctx, v.s.Router, p, DeployRequest{Name: app.Name, App: app, parent: parent})
	return err
}
