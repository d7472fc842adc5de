package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store/storeerr"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Apps stores the desired state of the cluster's apps. It is available only on masters.
type Apps interface {
	// App returns an app's record and desired revision. Revisions returns all retained revisions, newest first.
	App(name string) (workload.AppRecord, workload.App, error)
	Revisions(name string) []workload.App
	// PutApp makes app the desired revision and reports whether anything changed.
	PutApp(ctx context.Context, app workload.App, by, reason string) (workload.App, bool, error)
	// PutServices is like PutApp, but starts only the services in start, or all if it is empty. It replaces the
	// containers of those in recreate even if they are unchanged.
	PutServices(ctx context.Context, app workload.App, by string, start, recreate []string) (workload.App, bool, error)
	// Adapt fits app to this cluster, and returns notes for the user.
	Adapt(app workload.App) (workload.App, []string)
	// ReviseApp is like PutApp but applies edit to the desired revision or, after a rollback, to the restored one. It
	// does not start a stopped app. edit may be called more than once.
	ReviseApp(ctx context.Context, name, by, reason string, edit func(*workload.App) error) (workload.App, bool, error)
	// EditApp changes an app's record. edit also receives the state of the rollout.
	EditApp(
		ctx context.Context,
		name string,
		edit func(*workload.AppRecord, workload.Rollout) error,
	) (workload.AppRecord, error)
	RemoveApp(ctx context.Context, name string) error
	// StartWithout allows an app to start without the data that it had on removed nodes, and reports whether any data
	// was missing.
	StartWithout(ctx context.Context, name string) (bool, error)
}

// Work reports the status of apps. It is available only on masters.
type Work interface {
	// Apps returns the status of all apps, sorted by name.
	Apps() []workload.AppStatus
	// Volumes returns the apps' volumes, sorted by app, name and node.
	Volumes() []workload.KeptVolume
	// TryApp returns what PutApp would do if the files in changes, such as "config NAME", had new content. It also
	// returns the secrets and configs that would be missing.
	TryApp(app workload.App, changes []string) (placement.Schedule, []string, error)
	// Running returns an app's desired revision or, after an automatic rollback, the restored one.
	Running(name string) (workload.App, error)
	// Rollout returns an app's record and rollout, or false if there is no such app.
	Rollout(app string) (workload.AppRecord, workload.Rollout, bool)
	// Pinned adds the known image digests to an app, as a deploy does. AsWritten returns an app whose deploy results in
	// the given revision.
	Pinned(app workload.App) workload.App
	AsWritten(revision workload.App) workload.App
}

// AppDetail is an app with its desired revision and its instances.
type AppDetail struct {
	workload.AppStatus
	Spec      workload.App              `json:"spec"`
	Instances []workload.InstanceStatus `json:"instances"`
	Endpoints []Endpoint                `json:"endpoints,omitempty"`
	// Source is the Git repository that the app follows, if any.
	Source string `json:"source,omitempty"`
}

// Deployment is the response to a change to an app.
type Deployment struct {
	App      string `json:"app"`
	Revision int    `json:"revision"`
	// Generation is the generation of the app's record. An AppStatus with an older generation does not reflect the
	// change yet.
	Generation int64 `json:"generation,omitempty"`
	// Changed is false if the app was already in the requested state.
	Changed bool `json:"changed"`
	// Stopped is set if the app is stopped. Nothing runs until it is started.
	Stopped bool `json:"stopped,omitempty"`
	// DryRun is set if nothing was applied. Moves and Pending are the expected result if the files in Changes, such as
	// "config shop_nginx", had new content. Missing lists absent files that would make the deploy fail.
	DryRun  bool                      `json:"dry_run,omitempty"`
	Changes []string                  `json:"changes,omitempty"`
	Missing []string                  `json:"missing,omitempty"`
	Moves   []placement.Move          `json:"moves,omitempty"`
	Pending []workload.InstanceStatus `json:"pending,omitempty"`
	// Diff lists the values of an existing app that a dry run would change.
	Diff []workload.Difference `json:"diff,omitempty"`
	// Summary is Diff in the user's names, for display.
	Summary []workload.Difference `json:"summary,omitempty"`
	// Node is set if root on a sub changed only that sub's instances, which Instances lists.
	Node      string                    `json:"node,omitempty"`
	Instances []workload.InstanceStatus `json:"instances,omitempty"`
	// Unkept explains why the local change was not saved to disk. The change then lasts until the daemon exits.
	Unkept string `json:"unkept,omitempty"`
	// Loose lists the images that are not pinned to a digest. Nodes may run different versions of them.
	Loose []string `json:"loose,omitempty"`
	// Notes describes effects of the deploy that the user may not expect.
	Notes []string `json:"notes,omitempty"`
	// Findings is set by a deploy from Git. It lists the notes on the Compose files, which Notes summarizes.
	Findings []compose.Finding `json:"findings,omitempty"`
}

// ListApps lists the apps, sorted by name.
var ListApps = op.Op[op.None, []workload.AppStatus]{
	ID: "listApps", Route: "GET /api/v1/apps", Summary: "list the apps", Needs: auth.AppsRead, On: op.Filtered[op.None],
}

func (s *Service) listApps(_ context.Context, p auth.Principal, _ op.None) ([]workload.AppStatus, error) {
	return visible(p, s.AppStatus.Apps(), seeApp), nil
}

// GetApp returns an app with its desired revision and its instances.
var GetApp = op.Op[string, AppDetail]{
	ID: "getApp", Route: "GET /api/v1/apps/{app}", Summary: "show an app", Needs: auth.AppsRead, On: auth.OfApp,
}

func (s *Service) getApp(_ context.Context, p auth.Principal, name string) (AppDetail, error) {
	record, app, err := s.AppRecords.App(name)
	if err != nil {
		return AppDetail{}, noApp(name, err)
	}
	seeRevision(p, &app)
	list := visible(p, s.AppStatus.Apps(), seeApp)
	i := slices.IndexFunc(list, func(a workload.AppStatus) bool { return a.Name == name })
	if i < 0 {
		return AppDetail{}, noApp(name, storeerr.ErrNotFound)
	}
	instances := visible(p, s.Knowledge.Instances(name), seeInstance)
	running, err := s.AppStatus.Running(name) // after a rollback, the addresses are those of the restored revision
	if err != nil {
		return AppDetail{}, noApp(name, err)
	}
	scaled := running.WithReplicas(record.Replicas)
	endpoints := append(s.hosts(scaled, instances), s.endpoints(scaled, instances)...)
	return AppDetail{
		AppStatus: list[i],
		Spec:      app,
		Instances: instances,
		Endpoints: endpoints,
		Source:    record.Source.Redacted(),
	}, nil
}

// AppQuery filters a list by app.
type AppQuery struct {
	// App is an app name, or empty for all apps.
	App string `query:"app"`
}

// ListInstances lists the instances of one app or of all apps. A sub lists only its own instances.
var ListInstances = op.Op[AppQuery, []workload.InstanceStatus]{
	ID: "listInstances", Route: "GET /api/v1/instances", Summary: "list the instances",
	Needs: auth.AppsRead, On: op.Filtered[AppQuery], ServedBy: op.AnyNode,
}

func (s *Service) listInstances(_ context.Context, p auth.Principal, q AppQuery) ([]workload.InstanceStatus, error) {
	return visible(p, s.Knowledge.Instances(q.App), seeInstance), nil
}

// ListVolumes lists the named volumes of one app or of all apps, including removed ones.
var ListVolumes = op.Op[AppQuery, []workload.KeptVolume]{
	ID: "listVolumes", Route: "GET /api/v1/volumes", Summary: "list the volumes",
	Needs: auth.AppsRead, On: op.Filtered[AppQuery],
}

func (s *Service) listVolumes(_ context.Context, p auth.Principal, q AppQuery) ([]workload.KeptVolume, error) {
	list := s.AppStatus.Volumes()
	if s.moreVolumes != nil {
		list = slices.Insert(list, 0, s.moreVolumes()...)
		lean.SortStableFunc(list, workload.KeptVolume.Compare)
		// a converted volume's original
		list = slices.CompactFunc(list, func(a, b workload.KeptVolume) bool { return a.Compare(b) == 0 })
	}
	return slices.DeleteFunc(list, func(v workload.KeptVolume) bool {
		return q.App != "" && v.App != q.App || !p.Sees(v.App)
	}), nil
}

// ListRevisions lists the retained revisions of an app, newest first.
var ListRevisions = op.Op[string, []workload.App]{
	ID: "listRevisions", Route: "GET /api/v1/apps/{app}/revisions", Summary: "list an app's revisions",
	Needs: auth.AppsRead, On: auth.OfApp,
}

func (s *Service) listRevisions(_ context.Context, p auth.Principal, name string) ([]workload.App, error) {
	list := s.markedRevisions(name)
	if len(list) == 0 {
		return nil, noApp(name, storeerr.ErrNotFound)
	}
	return visible(p, list, seeRevision), nil
}

// DeployRequest is a request to deploy an app.
type DeployRequest struct {
	Name string `path:"app"`
	// DryRun only returns what would start, stop and move.
	DryRun bool `query:"dry_run"`
	// IfRevision, unless it is 0, refuses the deploy if the app's desired revision is another one.
	IfRevision int `query:"if_revision"`
	// Changes lists the files that a dry run assumes to have new content, such as "config shop_nginx".
	Changes []string `query:"changes"`
	// Services, if set, lists the only services to create, update and start. The app's others stay as they are.
	Services []string `query:"service"`
	// Recreate lists the services whose containers are replaced even if they are unchanged. A dry run ignores it.
	Recreate []string     `query:"recreate"`
	App      workload.App `body:"json"`
	// parent is set if a parent cluster deploys the app.
	parent string
}

// DeployApp makes the app the desired revision. An unchanged app creates no new revision.
var DeployApp = op.Op[DeployRequest, Deployment]{
	ID: "deployApp", Route: "PUT /api/v1/apps/{app}", Summary: "deploy an app",
	Needs: auth.AppsWrite, On: func(r DeployRequest) auth.Resource { return auth.OfApp(r.Name) },
	Audit: func(r DeployRequest) (string, string) { return "deploy", r.Name },
	Check: func(r DeployRequest) error { return sameName(r.Name, r.App) },
	// A second attempt would recreate the containers again, or conflict with the revision of the first.
	Repeatable: func(r DeployRequest) bool { return len(r.Recreate) == 0 && r.IfRevision == 0 },
}

func (s *Service) deployApp(ctx context.Context, p auth.Principal, r DeployRequest) (Deployment, error) {
	ended, err := s.mayEndSource(ctx, p, r.Name)
	if err != nil {
		return Deployment{}, err
	}
	app, err := s.requested(ctx, p, &r)
	if err == nil {
		err = s.keepsUnknown(ctx, app)
	}
	if err != nil {
		return Deployment{}, err
	}
	if r.DryRun {
		d, err := s.tryDeploy(ctx, p, app, r)
		d.Notes = append(d.Notes, ended...)
		return d, err
	}
	app.Parent = r.parent
	app.Revision = r.IfRevision
	app, notes := s.AppRecords.Adapt(app)
	notes = slices.Concat(notes, s.keptVolumes(app), s.joinedNetworks(app), s.Hooks.WarningsFor(p, app))
	app.Original = r.App.Original
	app.Project = r.App.Project
	if app.Project != nil && app.Project.Validate() == nil { // not every client drops the unused variables
		app.Project = new(compose.WithoutUnusedVariables(*app.Project))
	}
	var changed bool
	if len(r.Services)+len(r.Recreate) > 0 {
		app, changed, err = s.AppRecords.PutServices(ctx, app, p.String(), r.Services, r.Recreate)
	} else {
		app, changed, err = s.AppRecords.PutApp(ctx, app, p.String(), "deploy")
	}
	d := s.deployment(app, changed)
	if err == nil {
		d.Notes = append(notes, ended...)
	}
	return d, err
}

// sameName checks that the path and the body of a request name the same app. The permission depends on it.
func sameName(name string, app workload.App) error {
	if app.Name != name {
		return Invalidf("deploy %.80s: the app in the request is named %.80q", name, app.Name)
	}
	return nil
}

// keptVolumes returns a note for each existing volume whose driver or options app would change. Such a volume holds
// data, so it keeps its settings. Call it before deploying app.
func (s *Service) keptVolumes(app workload.App) []string {
	_, before, err := s.AppRecords.App(app.Name)
	if err != nil { // new app
		return nil
	}
	changed := map[string]bool{}
	for name, now := range app.Volumes {
		old, had := before.Volumes[name]
		same := cmp.Or(now.Driver, "local") == cmp.Or(old.Driver, "local") && maps.Equal(now.DriverOpts, old.DriverOpts)
		if had && !same && !now.External {
			changed[workload.VolumeName(app.Name, name, now)] = true
		}
	}
	if len(changed) == 0 || s.AppStatus == nil {
		return nil
	}
	var notes []string
	for _, v := range s.AppStatus.Volumes() {
		if v.App == app.Name && changed[v.Name] {
			changed[v.Name] = false // the volume may exist on several nodes
			notes = append(notes, fmt.Sprintf("volume %s keeps its data and its original driver and options; "+
				"to change them, run `piccolo app stop %s`, "+
				"back up the data, run `podman volume rm --force %s` on its node, and deploy again",
				v.Name, app.Name, v.Name))
		}
	}
	return notes
}

// joinedNetworks returns a note for each network that app would change but that another app's containers still use.
// Call it before deploying app.
func (s *Service) joinedNetworks(app workload.App) (notes []string) {
	_, before, err := s.AppRecords.App(app.Name)
	if err != nil || s.AppStatus == nil { // new app
		return nil
	}
	for name, now := range app.Networks {
		old, had := before.Networks[name]
		old.Labels, now.Labels = nil, nil
		if !had || now.External || reflect.DeepEqual(old, now) {
			continue
		}
		at := workload.NetworkName(app.Name, name, now)
		for _, other := range s.AppStatus.Apps() {
			_, guest, err := s.AppRecords.App(other.Name)
			if err == nil && other.Name != app.Name && guest.UsesNetwork(at) {
				notes = append(notes, fmt.Sprintf("network %s is not updated on nodes where app %s also uses it; "+
					"to update it, run `piccolo app rm %s`, then deploy that app again", at, other.Name, other.Name))
			}
		}
	}
	slices.Sort(notes)
	return notes
}

// tryDeploy is a dry run. It assumes that the files in r.Changes have new content.
func (s *Service) tryDeploy(
	ctx context.Context,
	p auth.Principal,
	app workload.App,
	r DeployRequest,
) (Deployment, error) {
	record, _, _ := s.AppRecords.App(app.Name) // a new app has revision 0
	if err := record.Expect(r.IfRevision); err != nil {
		return Deployment{}, fmt.Errorf("deploy %s: %w", app.Name, err)
	}
	s.trying.Lock()
	defer s.trying.Unlock()
	if err := ctx.Err(); err != nil {
		return Deployment{}, Classify(err)
	}
	app, notes := s.AppRecords.Adapt(app)
	tried, missing, err := s.AppStatus.TryApp(app, r.Changes)
	if err != nil {
		return Deployment{}, Classify(err)
	}
	notes = append(notes, s.Hooks.WarningsFor(p, app)...)
	diff, summary := s.changesOf(p, app)
	return Deployment{
		App:     app.Name,
		DryRun:  true,
		Changes: r.Changes,
		Missing: missing,
		Moves:   tried.Moves,
		Pending: tried.Pending,
		Diff:    diff,
		Changed: len(tried.Moves)+len(r.Changes)+len(diff) > 0,
		Notes:   slices.Concat(notes, s.keptVolumes(app), s.joinedNetworks(app)),
		Summary: summary,
	}, nil
}

// deployable validates app, checks that it is within p's limits, and clears the fields that the masters assign.
func (s *Service) deployable(ctx context.Context, p auth.Principal, app workload.App) (workload.App, error) {
	app = app.WithoutAssigned()
	if err := app.Validate(); err != nil {
		return app, Invalidf("deploy %s: %w", topology.Shorten(app.Name), err)
	}
	if problems := rule.Check(app); len(problems) > 0 {
		return app, Invalidf("deploy %s: %w", app.Name, problems[0])
	}
	return app, s.mayRun(ctx, p, app)
}

func (s *Service) deployment(app workload.App, changed bool) Deployment {
	d := Deployment{App: app.Name, Revision: app.Revision, Changed: changed, Loose: app.LooseImages()}
	if record, _, err := s.AppRecords.App(app.Name); err == nil {
		d.Generation = record.Generation
		d.Stopped = record.Stopped
	}
	return d
}

// ScaleRequest holds new replica counts, by service.
type ScaleRequest struct {
	App      string         `path:"app"`
	Replicas map[string]int `body:"json"`
	// DryRun only returns what would start and stop.
	DryRun bool `query:"dry_run"`
}

// ScaleApp sets the replica counts of services in a new revision. After a rollback, it starts from the running
// revision. A stopped app stays stopped.
var ScaleApp = op.Op[ScaleRequest, Deployment]{
	ID: "scaleApp", Route: "POST /api/v1/apps/{app}/scale", Summary: "scale services",
	Needs: auth.AppsWrite, On: func(r ScaleRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r ScaleRequest) (string, string) { return scaleText(r.Replicas), r.App },
}

func (s *Service) scaleApp(ctx context.Context, p auth.Principal, r ScaleRequest) (Deployment, error) {
	name := r.App
	replicas := r.Replicas
	if len(replicas) == 0 {
		return Deployment{}, Invalidf("scale %s: no service specified: use SERVICE=NUMBER", name)
	}
	if len(replicas) > workload.MaxServices {
		return Deployment{}, tooManyServices("scale", name, len(replicas))
	}
	services := slices.Sorted(maps.Keys(replicas))
	edit := func(app *workload.App) error {
		for _, service := range services {
			if err := scale(app, service, replicas[service]); err != nil {
				return err
			}
		}
		return s.mayRun(ctx, p, *app)
	}
	if r.DryRun {
		d, err := s.tryRevision(ctx, p, name, edit)
		return d, noApp(name, err)
	}
	d, err := s.revise(ctx, p, name, scaleText(replicas), edit)
	if err != nil {
		return Deployment{}, noApp(name, err)
	}
	return d, nil
}

func scaleText(replicas map[string]int) string {
	text := "scale"
	if len(replicas) <= workload.MaxServices { // scaleApp rejects more
		for _, service := range slices.Sorted(maps.Keys(replicas)) {
			text += fmt.Sprintf(" %s=%d", topology.Shorten(service), replicas[service])
		}
	}
	return text
}

func tooManyServices(what, app string, n int) error {
	return Invalidf("%s %s: too many services (%d): the limit is %d",
		what, topology.Shorten(app), n, workload.MaxServices)
}

func scale(app *workload.App, service string, n int) error {
	i := slices.IndexFunc(app.Services, func(have workload.Service) bool { return have.Name == service })
	switch {
	case i < 0:
		return noService(app.Name, service)
	case app.Services[i].Mode == workload.ModeGlobal:
		return Invalidf("cannot scale %s/%s: a global service runs once on each node that matches its constraints",
			app.Name, service)
	case app.Services[i].ScaledByRules():
		return Invalidf("cannot scale %s/%s: its rules choose the number of replicas", app.Name, service).
			WithHint("change its autoscale or its grow and shrink rules in the Compose file, and deploy again")
	case n < 0 || n > workload.MaxReplicas:
		return Invalidf("scale %s/%s: invalid replica count %d: must be between 0 and %d",
			app.Name, service, n, workload.MaxReplicas)
	}
	app.Services[i].Replicas = n
	return nil
}

// RemoveApp removes an app but keeps its volumes.
var RemoveApp = op.Op[string, op.None]{
	ID: "removeApp", Route: "DELETE /api/v1/apps/{app}", Summary: "remove an app",
	Needs: auth.AppsWrite, On: auth.OfApp, Audit: func(name string) (string, string) { return "remove", name },
}

func (s *Service) removeApp(ctx context.Context, p auth.Principal, name string) error {
	if err := s.mayReach(p, name); err != nil {
		return err
	}
	if _, err := s.mayEndSource(ctx, p, name); err != nil {
		return err
	}
	return noApp(name, s.AppRecords.RemoveApp(ctx, name))
}

// StopRequest is a request to stop an app or some of its services.
type StopRequest struct {
	App string `path:"app"`
	// Services lists the services to stop. Empty means the whole app.
	Services []string `query:"service"`
}

// StopApp stops an app's containers without removing them.
var StopApp = op.Op[StopRequest, Deployment]{
	ID: "stopApp", Route: "POST /api/v1/apps/{app}/stop", Summary: "stop an app",
	Needs: auth.AppsWrite, ServedBy: op.MastersOrSubRoot,
	On:    func(r StopRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r StopRequest) (string, string) { return withServices("stop", r.Services), r.App },
}

func withServices(operation string, services []string) string {
	return strings.Join(append([]string{operation}, services...), " ")
}

func (s *Service) stopApp(ctx context.Context, p auth.Principal, r StopRequest) (Deployment, error) {
	if s.actsLocally(p) {
		return s.actLocally(ctx, p, r.App, r.Services, workload.LocalStop)
	}
	return s.setStopped(ctx, r.App, r.Services, true)
}

// StartRequest is a request to start a stopped app.
type StartRequest struct {
	App string `path:"app"`
	// Services lists the services to start. Empty means all services.
	Services []string `query:"service"`
	// Empty starts the app even without the data that it had on removed nodes.
	Empty bool `query:"empty"`
	// IgnoreNewer allows that although a backup or another node has a version of the data.
	IgnoreNewer bool `query:"ignore_newer"`
}

// StartApp starts a stopped app.
var StartApp = op.Op[StartRequest, Deployment]{
	ID: "startApp", Route: "POST /api/v1/apps/{app}/start", Summary: "start an app",
	Needs: auth.AppsWrite, ServedBy: op.MastersOrSubRoot,
	On: func(r StartRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r StartRequest) (string, string) {
		if r.Empty {
			return "start without its data", r.App
		}
		return withServices("start", r.Services), r.App
	},
}

func (s *Service) startApp(ctx context.Context, p auth.Principal, r StartRequest) (d Deployment, err error) {
	switch {
	case r.Empty && len(r.Services) > 0:
		return d, Invalidf("start %s: only a whole app can start without its data", r.App).WithHint("omit the services")
	case r.IgnoreNewer && !r.Empty:
		return d, Invalidf("start %s: --ignore-newer requires --empty", r.App)
	case s.actsLocally(p) && r.Empty:
		return d, s.refusal(auth.AppsWrite)
	case s.actsLocally(p):
		return s.actLocally(ctx, p, r.App, r.Services, workload.LocalStart)
	case !r.Empty:
		return s.setStopped(ctx, r.App, r.Services, false)
	}
	if _, _, err := s.AppRecords.App(r.App); err != nil {
		return d, noApp(r.App, err)
	}
	var reassigned bool
	var notes []string
	if s.Hooks.StartEmpty != nil { // first, because it may refuse
		if reassigned, notes, err = s.Hooks.StartEmpty(ctx, p, r); err != nil {
			return d, err
		}
	}
	missed, err := s.AppRecords.StartWithout(ctx, r.App)
	if err != nil {
		return d, err
	}
	gaveUp := missed || reassigned
	if gaveUp { // a new generation keeps the client from taking an earlier status for the result
		_, err = s.edit(ctx, r.App, func(record *workload.AppRecord, _ workload.Rollout, _ workload.App) error {
			record.Generation++
			return nil
		})
		if err != nil {
			return d, err
		}
	}
	d, err = s.setStopped(ctx, r.App, nil, false)
	d.Changed = d.Changed || gaveUp
	d.Notes = append(d.Notes, notes...)
	return d, err
}

// setStopped stops or starts the given services, or the whole app if there are none.
func (s *Service) setStopped(ctx context.Context, name string, services []string, stop bool) (Deployment, error) {
	return s.edit(ctx, name, func(r *workload.AppRecord, rollout workload.Rollout, app workload.App) error {
		if rollout.WentBack(*r) {
			app, _ = revisionOf(name, s.AppRecords.Revisions(name), rollout.Good) // a missing revision has no services
		}
		if i := slices.IndexFunc(services, func(service string) bool { return app.Service(service) == nil }); i >= 0 {
			return noService(name, services[i])
		}
		if (r.Stopped || len(r.StoppedServices) > 0) && !stop {
			r.TakeBack(rollout)
		}
		var stopped []string
		for _, have := range app.Services {
			named := slices.Contains(services, have.Name)
			staysStopped := !named && len(services) > 0 && r.Stops(have.Name)
			if (named && stop) || staysStopped {
				stopped = append(stopped, have.Name)
			}
		}
		r.Stopped = stop && (r.Stopped || len(services) == 0)
		r.StoppedServices = stopped
		if r.Stopped {
			r.StoppedServices = nil
		}
		return nil
	})
}

func noService(app, service string) error {
	return NotFoundf("app %s has no service %q", app, topology.Shorten(service)).
		WithHint("run `piccolo app show %s` to list the services", app)
}

// RestartRequest selects services of an app.
type RestartRequest struct {
	App string `json:"-" path:"app"`
	// Services lists the services to restart. Empty means all services.
	Services []string `json:"services"`
}

// RestartApp recreates the containers of services, as an update does. After a rollback, it restarts the running
// revision.
var RestartApp = op.Op[RestartRequest, Deployment]{
	ID: "restartApp", Route: "POST /api/v1/apps/{app}/restart", Summary: "restart services",
	Needs: auth.AppsWrite, ServedBy: op.MastersOrSubRoot,
	On:    func(r RestartRequest) auth.Resource { return auth.OfApp(r.App) },
	Audit: func(r RestartRequest) (string, string) { return withServices("restart", r.Services), r.App },
	Check: func(r RestartRequest) error {
		if len(r.Services) > workload.MaxServices {
			return tooManyServices("restart", r.App, len(r.Services))
		}
		return nil
	},
}

func (s *Service) restartApp(ctx context.Context, p auth.Principal, req RestartRequest) (Deployment, error) {
	name := req.App
	services := req.Services
	if s.actsLocally(p) {
		return s.actLocally(ctx, p, name, services, workload.LocalRestart)
	}
	return s.edit(ctx, name, func(r *workload.AppRecord, rollout workload.Rollout, app workload.App) error {
		failed := r.Turns
		if r.TakeBack(rollout) {
			for _, a := range s.AppRecords.Revisions(name) {
				if a.Revision == r.Revision {
					app = a
				}
			}
		}
		wanted := services
		if len(services) == 0 {
			for _, have := range app.Services {
				wanted = append(wanted, have.Name)
			}
		}
		turns := map[string]int{}
		maps.Copy(turns, r.Turns)
		for _, w := range wanted {
			if app.Service(w) == nil {
				return noService(name, w)
			}
			turns[w] = max(turns[w], failed[w]) + 1
		}
		r.Turns = turns
		r.Stopped = false
		isWanted := func(s string) bool { return slices.Contains(wanted, s) }
		r.StoppedServices = slices.DeleteFunc(slices.Clone(r.StoppedServices), isWanted)
		return nil
	})
}

func (s *Service) edit(
	ctx context.Context,
	name string,
	edit func(*workload.AppRecord, workload.Rollout, workload.App) error,
) (d Deployment, err error) {
	_, app, err := s.AppRecords.App(name)
	if err != nil {
		return d, noApp(name, err)
	}
	var before int64
	record, err := s.AppRecords.EditApp(ctx, name, func(r *workload.AppRecord, rollout workload.Rollout) error {
		before = r.Generation
		return edit(r, rollout, app)
	})
	if err != nil {
		return d, noApp(name, err)
	}
	return Deployment{
		App:        name,
		Revision:   record.Revision,
		Generation: record.Generation,
		Changed:    record.Generation != before,
		Stopped:    record.Stopped,
	}, nil
}

// noApp classifies err and names the app in a not-found error. It returns nil for nil.
func noApp(name string, err error) error {
	if errors.Is(err, storeerr.ErrNotFound) {
		return NotFoundf("app %q not found", topology.Shorten(name)).WithHint("run `piccolo app ls` to list the apps")
	}
	return classified(err)
}

func (s *Service) serveApps() {
	op.Handle(s.Router, ListApps, s.listApps)
	op.Handle(s.Router, GetApp, s.getApp)
	op.Handle(s.Router, ListInstances, s.listInstances)
	op.Handle(s.Router, ListVolumes, s.listVolumes)
	op.Handle(s.Router, ListRevisions, s.listRevisions)
	op.Handle(s.Router, GetAppConfig, s.getAppConfig)
	op.Handle(s.Router, DiffApp, s.diffApp)
	op.Handle(s.Router, DeployApp, s.deployApp)
	op.Handle(s.Router, RollBackApp, s.rollBackApp)
	op.Handle(s.Router, ScaleApp, s.scaleApp)
	op.HandleAction(s.Router, RemoveApp, s.removeApp)
	op.Handle(s.Router, StopApp, s.stopApp)
	op.Handle(s.Router, StartApp, s.startApp)
	op.Handle(s.Router, RestartApp, s.restartApp)
}
