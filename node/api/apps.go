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

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Apps stores the desired state of the cluster's apps. It is available only on masters.
type Apps interface {
	// App returns an app's record and desired revision. Revisions returns all retained revisions, newest first.
	App(name string) (workload.AppRecord, workload.App, error)
	Revisions(name string) []workload.App
	// PutApp makes app the desired revision and reports whether anything changed.
	PutApp(ctx context.Context, app workload.App, by, reason string) (workload.App, bool, error)
	// Understandable returns app without the optional settings that older nodes do not support, and notes about that
	// for the user.
	Understandable(app workload.App) (workload.App, []string)
	// ReviseApp is like PutApp but applies edit to the desired revision or, after a rollback, to the restored one. It
	// does not start a stopped app. edit may be called more than once.
	ReviseApp(ctx context.Context, name, by, reason string, edit func(*workload.App) error) (workload.App, bool, error)
	// EditApp changes an app's record. edit also receives the state of the rollout.
	EditApp(ctx context.Context, name string, edit func(*workload.AppRecord, workload.Rollout) error) (workload.AppRecord, error)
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
}

// AppDetail is an app with its desired revision and its instances.
type AppDetail struct {
	workload.AppStatus
	Spec      workload.App              `json:"spec"`
	Instances []workload.InstanceStatus `json:"instances"`
	Endpoints []Endpoint                `json:"endpoints,omitempty"`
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
	// Node is set if root on a sub changed only that sub's instances, which Instances lists.
	Node      string                    `json:"node,omitempty"`
	Instances []workload.InstanceStatus `json:"instances,omitempty"`
	// Unkept explains why the local change was not saved to disk. The change then lasts until the daemon exits.
	Unkept string `json:"unkept,omitempty"`
	// Loose lists the images that are not pinned to a digest because their registry was unreachable. Nodes may run
	// different versions of them.
	Loose []string `json:"loose,omitempty"`
	// Notes describes effects of the deploy that the user may not expect.
	Notes []string `json:"notes,omitempty"`
}

// Apps lists the apps, sorted by name.
func (s *Service) Apps(ctx context.Context, p auth.Principal) ([]workload.AppStatus, error) {
	if err := s.mayReadApps(ctx, p, auth.Filtered()); err != nil {
		return nil, err
	}
	return visible(p, s.AppStatus.Apps(), seeApp), nil
}

// App returns an app by name.
func (s *Service) App(ctx context.Context, p auth.Principal, name string) (AppDetail, error) {
	if err := s.mayReadApps(ctx, p, auth.OfApp(name)); err != nil {
		return AppDetail{}, err
	}
	_, app, err := s.AppRecords.App(name)
	if err != nil {
		return AppDetail{}, noApp(name, err)
	}
	seeRevision(p, &app)
	list := visible(p, s.AppStatus.Apps(), seeApp)
	i := slices.IndexFunc(list, func(a workload.AppStatus) bool { return a.Name == name })
	if i < 0 {
		return AppDetail{}, noApp(name, store.ErrNotFound)
	}
	instances := visible(p, s.Knowledge.Instances(name), seeInstance)
	return AppDetail{AppStatus: list[i], Spec: app, Instances: instances, Endpoints: append(s.hosts(app, instances), s.endpoints(app, instances)...)}, nil
}

// Instances lists the instances of an app, or of all apps for "". A sub lists only its own instances.
func (s *Service) Instances(ctx context.Context, p auth.Principal, app string) ([]workload.InstanceStatus, error) {
	if err := s.mayReadOn(ctx, p, auth.AppsRead, auth.Filtered()); err != nil {
		return nil, err
	}
	return visible(p, s.Knowledge.Instances(app), seeInstance), nil
}

// Volumes lists the named volumes of an app, or of all apps for "".
func (s *Service) Volumes(ctx context.Context, p auth.Principal, app string) ([]workload.KeptVolume, error) {
	if err := s.mayReadApps(ctx, p, auth.Filtered()); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(s.AppStatus.Volumes(), func(v workload.KeptVolume) bool { return app != "" && v.App != app || !p.Sees(v.App) }), nil
}

// Revisions lists the retained revisions of an app, newest first.
func (s *Service) Revisions(ctx context.Context, p auth.Principal, name string) ([]workload.App, error) {
	if err := s.mayReadApps(ctx, p, auth.OfApp(name)); err != nil {
		return nil, err
	}
	list := s.AppRecords.Revisions(name)
	if len(list) == 0 {
		return nil, noApp(name, store.ErrNotFound)
	}
	return visible(p, list, seeRevision), nil
}

// Deploy makes app the desired revision.
func (s *Service) Deploy(ctx context.Context, p auth.Principal, app workload.App) (_ Deployment, err error) {
	return s.deploy(ctx, p, app, "")
}

// deploy implements Deploy. parent is set if a parent cluster deploys the app.
func (s *Service) deploy(ctx context.Context, p auth.Principal, app workload.App, parent string) (_ Deployment, err error) {
	ctx, record := s.auditApp(ctx, p, "deploy", app.Name)
	defer record(&err)
	if app, err = s.deployable(ctx, p, app); err != nil {
		return Deployment{}, err
	}
	app.Parent = parent
	app, notes := s.AppRecords.Understandable(app)
	notes = slices.Concat(notes, s.keptVolumes(app), s.joinedNetworks(app))
	app, changed, err := s.AppRecords.PutApp(ctx, app, p.String(), "deploy")
	d := s.deployment(app, changed)
	if err == nil {
		d.Notes = notes
	}
	return d, classified(err)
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
			notes = append(notes, fmt.Sprintf("volume %s keeps its data and its original driver and options; to change them, run `piccolo app stop %s`, "+
				"back up the data, run `podman volume rm --force %s` on its node, and deploy again", v.Name, app.Name, v.Name))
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
			if _, guest, err := s.AppRecords.App(other.Name); err == nil && other.Name != app.Name && guest.UsesNetwork(at) {
				notes = append(notes, fmt.Sprintf("network %s is not updated on nodes where app %s also uses it; to update it, run `piccolo app rm %s`, then deploy that app again", at, other.Name, other.Name))
			}
		}
	}
	slices.Sort(notes)
	return notes
}

// TryDeploy is a dry run of Deploy. It assumes that the files in changes, such as "config NAME", have new content.
func (s *Service) TryDeploy(ctx context.Context, p auth.Principal, app workload.App, changes []string) (Deployment, error) {
	app, err := s.deployable(ctx, p, app)
	if err != nil {
		return Deployment{}, err
	}
	if err := s.fresh(ctx); err != nil {
		return Deployment{}, err
	}
	s.trying.Lock()
	defer s.trying.Unlock()
	if err := ctx.Err(); err != nil {
		return Deployment{}, Classify(err)
	}
	app, notes := s.AppRecords.Understandable(app)
	tried, missing, err := s.AppStatus.TryApp(app, changes)
	if err != nil {
		return Deployment{}, Classify(err)
	}
	return Deployment{
		App: app.Name, DryRun: true, Changes: changes, Missing: missing, Moves: tried.Moves, Pending: tried.Pending,
		Changed: len(tried.Moves)+len(changes) > 0, Notes: slices.Concat(notes, s.keptVolumes(app), s.joinedNetworks(app)),
	}, nil
}

// deployable validates app, checks that p may deploy it, and clears the fields that the masters assign.
func (s *Service) deployable(ctx context.Context, p auth.Principal, app workload.App) (workload.App, error) {
	if err := s.authorizeOn(p, auth.AppsWrite, auth.OfApp(app.Name)); err != nil {
		return app, err
	}
	app = app.WithoutAssigned()
	if err := app.Validate(); err != nil {
		return app, Invalidf("deploy %s: %w", topology.Shorten(app.Name), err)
	}
	return app, s.mayRun(ctx, p, app)
}

func (s *Service) deployment(app workload.App, changed bool) Deployment {
	d := Deployment{App: app.Name, Revision: app.Revision, Changed: changed, Loose: app.LooseImages()}
	if record, _, err := s.AppRecords.App(app.Name); err == nil {
		d.Generation, d.Stopped = record.Generation, record.Stopped
	}
	return d
}

// RollBack redeploys an older revision of an app as a new revision. Revision 0 selects the previous healthy revision. A
// stopped app stays stopped.
func (s *Service) RollBack(ctx context.Context, p auth.Principal, name string, revision int) (_ Deployment, err error) {
	ctx, record := s.auditApp(ctx, p, strings.TrimSuffix(fmt.Sprint("rollback to ", revision), " to 0"), name)
	defer record(&err)
	if err := s.mayChangeOn(ctx, p, auth.AppsWrite, auth.OfApp(name)); err != nil {
		return Deployment{}, err
	}
	if _, _, err := s.AppRecords.App(name); err != nil {
		return Deployment{}, noApp(name, err)
	}
	apps := s.AppStatus.Apps()
	if i := slices.IndexFunc(apps, func(a workload.AppStatus) bool { return a.Name == name }); revision == 0 && i >= 0 {
		revision = apps[i].Previous
	}
	list := s.AppRecords.Revisions(name)
	i := slices.IndexFunc(list, func(a workload.App) bool { return a.Revision == revision })
	if i < 0 && revision == 0 {
		return Deployment{}, NotFoundf("app %s has no earlier healthy revision", name).WithHint("run `piccolo app history %s` to list the revisions", name)
	}
	if i < 0 {
		return Deployment{}, NotFoundf("app %s has no revision %d to roll back to", name, revision).WithHint("run `piccolo app history %s` to list the revisions", name)
	}
	if err := s.mayRun(ctx, p, list[i]); err != nil {
		return Deployment{}, err
	}
	kept := append(s.keptVolumes(list[i]), s.joinedNetworks(list[i])...)
	app, changed, err := s.AppRecords.ReviseApp(ctx, name, p.String(), fmt.Sprintf("rollback to %d", revision), func(app *workload.App) error {
		*app = list[i]
		return nil
	})
	if err != nil {
		return Deployment{}, noApp(name, err)
	}
	d := s.deployment(app, changed)
	d.Notes = kept
	return d, nil
}

// Scale sets the replica counts of services in a new revision. After a rollback, it starts from the running revision. A
// stopped app stays stopped.
func (s *Service) Scale(ctx context.Context, p auth.Principal, name string, replicas map[string]int) (_ Deployment, err error) {
	ctx, record := s.auditApp(ctx, p, scaleText(replicas), name)
	defer record(&err)
	if err := s.mayChangeOn(ctx, p, auth.AppsWrite, auth.OfApp(name)); err != nil {
		return Deployment{}, err
	}
	if len(replicas) == 0 {
		return Deployment{}, Invalidf("scale %s: no service specified: use SERVICE=NUMBER", name)
	}
	if len(replicas) > workload.MaxServices {
		return Deployment{}, tooManyServices("scale", name, len(replicas))
	}
	services := slices.Sorted(maps.Keys(replicas))
	app, changed, err := s.AppRecords.ReviseApp(ctx, name, p.String(), scaleText(replicas), func(app *workload.App) error {
		if err := s.mayRun(ctx, p, *app); err != nil {
			return err
		}
		for _, service := range services {
			if err := scale(app, service, replicas[service]); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return Deployment{}, noApp(name, err)
	}
	return s.deployment(app, changed), nil
}

func scaleText(replicas map[string]int) string {
	text := "scale"
	if len(replicas) <= workload.MaxServices { // Scale rejects more
		for _, service := range slices.Sorted(maps.Keys(replicas)) {
			text += fmt.Sprintf(" %s=%d", topology.Shorten(service), replicas[service])
		}
	}
	return text
}

func tooManyServices(what, app string, n int) error {
	return Invalidf("%s %s: too many services (%d): the limit is %d", what, topology.Shorten(app), n, workload.MaxServices)
}

func scale(app *workload.App, service string, n int) error {
	i := slices.IndexFunc(app.Services, func(have workload.Service) bool { return have.Name == service })
	switch {
	case i < 0:
		return NotFoundf("app %s has no service %q", app.Name, topology.Shorten(service)).WithHint("run `piccolo app show %s` to list the services", app.Name)
	case app.Services[i].Mode == workload.ModeGlobal:
		return Invalidf("cannot scale %s/%s: a global service runs once on each node that matches its constraints", app.Name, service)
	case n < 0 || n > workload.MaxReplicas:
		return Invalidf("scale %s/%s: invalid replica count %d: must be between 0 and %d", app.Name, service, n, workload.MaxReplicas)
	}
	app.Services[i].Replicas = n
	return nil
}

// RemoveApp removes an app but keeps its volumes.
func (s *Service) RemoveApp(ctx context.Context, p auth.Principal, name string) (err error) {
	ctx, record := s.auditApp(ctx, p, "remove", name)
	defer record(&err)
	if err := s.mayChangeOn(ctx, p, auth.AppsWrite, auth.OfApp(name)); err != nil {
		return err
	}
	if err := s.mayReach(p, name); err != nil {
		return err
	}
	return noApp(name, s.AppRecords.RemoveApp(ctx, name))
}

// StopApp stops an app's containers without removing them, or starts them again if stop is false.
func (s *Service) StopApp(ctx context.Context, p auth.Principal, name string, stop bool) (_ Deployment, err error) {
	do := workload.LocalStart
	if stop {
		do = workload.LocalStop
	}
	if s.actsLocally(p) {
		return s.actLocally(ctx, p, name, nil, do)
	}
	ctx, record := s.auditApp(ctx, p, string(do), name)
	defer record(&err)
	return s.setStopped(ctx, p, name, stop)
}

func (s *Service) setStopped(ctx context.Context, p auth.Principal, name string, stop bool) (Deployment, error) {
	return s.edit(ctx, p, name, func(r *workload.AppRecord, rollout workload.Rollout, _ workload.App) error {
		if r.Stopped && !stop {
			r.TakeBack(rollout)
		}
		r.Stopped = stop
		return nil
	})
}

// StartEmpty starts an app without the data that it had on removed nodes.
func (s *Service) StartEmpty(ctx context.Context, p auth.Principal, name string) (d Deployment, err error) {
	ctx, record := s.auditApp(ctx, p, "start without its data", name)
	defer record(&err)
	if err := s.authorizeOn(p, auth.AppsWrite, auth.OfApp(name)); err != nil {
		return d, err
	}
	if _, _, err := s.AppRecords.App(name); err != nil {
		return d, noApp(name, err)
	}
	missed, err := s.AppRecords.StartWithout(ctx, name)
	if err != nil {
		return d, Classify(err)
	}
	d, err = s.setStopped(ctx, p, name, false)
	d.Changed = d.Changed || missed
	return d, err
}

// RestartApp recreates the containers of the given services, or of all services if none are given, as an update does.
// After a rollback, it restarts the running revision.
func (s *Service) RestartApp(ctx context.Context, p auth.Principal, name string, services []string) (_ Deployment, err error) {
	if len(services) > workload.MaxServices {
		return Deployment{}, tooManyServices("restart", name, len(services))
	}
	if s.actsLocally(p) {
		return s.actLocally(ctx, p, name, services, workload.LocalRestart)
	}
	ctx, record := s.auditApp(ctx, p, strings.Join(append([]string{"restart"}, services...), " "), name)
	defer record(&err)
	return s.edit(ctx, p, name, func(r *workload.AppRecord, rollout workload.Rollout, app workload.App) error {
		failed := r.Turns
		if r.TakeBack(rollout) {
			for _, a := range s.AppRecords.Revisions(name) {
				if a.Revision == r.Revision {
					app = a
				}
			}
		}
		names := []string{}
		for _, have := range app.Services {
			names = append(names, have.Name)
		}
		wanted := services
		if len(wanted) == 0 {
			wanted = names
		}
		turns := maps.Clone(r.Turns)
		if turns == nil {
			turns = map[string]int{}
		}
		for _, w := range wanted {
			if !slices.Contains(names, w) {
				return NotFoundf("app %s has no service %q", name, topology.Shorten(w)).WithHint("run `piccolo app show %s` to list the services", name)
			}
			turns[w] = max(turns[w], failed[w]) + 1
		}
		r.Turns, r.Stopped = turns, false
		return nil
	})
}

func (s *Service) edit(ctx context.Context, p auth.Principal, name string, edit func(*workload.AppRecord, workload.Rollout, workload.App) error) (d Deployment, err error) {
	if err := s.mayChangeOn(ctx, p, auth.AppsWrite, auth.OfApp(name)); err != nil {
		return d, err
	}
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
	return Deployment{App: name, Revision: record.Revision, Generation: record.Generation, Changed: record.Generation != before, Stopped: record.Stopped}, nil
}

// mayReadApps authorizes a read of app state, which only a master can serve.
func (s *Service) mayReadApps(ctx context.Context, p auth.Principal, resource auth.Resource) error {
	if err := auth.Authorize(p, auth.AppsRead, resource); err != nil {
		return Classify(err)
	}
	if s.AppStatus == nil {
		return s.refusal(auth.AppsRead)
	}
	return s.fresh(ctx)
}

// noApp classifies err and names the app in a not-found error. It returns nil for nil.
func noApp(name string, err error) error {
	if errors.Is(err, store.ErrNotFound) {
		return NotFoundf("app %q not found", topology.Shorten(name)).WithHint("run `piccolo app ls` to list the apps")
	}
	return classified(err)
}
