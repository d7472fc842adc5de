package clusters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// appPath is the URL prefix at which a child accepts apps from its parent.
	appPath = "/apps/"
	// keptRemovals is the number of removed apps that are remembered although no child is known to have them. A child's
	// stored summary may be outdated, and a child may be restored from a backup.
	keptRemovals = 100
)

// clusterApp is the stored record of an app for children. Children receive only the ClusterApp.
type clusterApp struct {
	workload.ClusterApp
	// Trial is nil for a first deploy, which all children receive at once.
	Trial *trial `json:"trial,omitempty"`
}

func (m *manager) listClusterApps(_ context.Context, p auth.Principal, _ op.None) ([]workload.ClusterAppStatus, error) {
	return m.h.Cluster.VisibleClusterApps(p, m.appStates()), nil
}

// appStates returns the apps deployed to child clusters, with their state on each child.
func (m *manager) appStates() []workload.ClusterAppStatus {
	out := []workload.ClusterAppStatus{}
	children := m.childStates()
	for _, a := range m.apps.Values() {
		if a.Removed {
			continue
		}
		st := workload.ClusterAppStatus{
			Name:      a.App.Name,
			Selector:  a.Selector,
			Revision:  a.Revision,
			By:        a.By,
			CreatedAt: a.CreatedAt,
			Clusters:  []workload.ClusterAppState{},
		}
		for _, c := range children {
			if a.For(c.Name, c.Labels) {
				st.Clusters = append(st.Clusters, m.appState(a, c))
			}
		}
		out = append(out, st)
	}
	return out
}

func (m *manager) appState(a clusterApp, c workload.ChildCluster) workload.ClusterAppState {
	st := workload.ClusterAppState{Cluster: c.Name}
	has, given := c.Summary.ParentApps[a.App.Name]
	st.Current = given && !a.Revision.After(has)
	there, runs := appOf(c.Summary, a.App.Name)
	st.State = there.State
	st.Down = there.Down
	st.Failing = there.Failing
	switch last := m.attempt(c.ID, a.App.Name); {
	case st.Current && !runs:
		st.Reason = "the app was removed on the child cluster"
	case st.Current && has.After(a.Revision):
		st.Reason = "the child cluster has a newer revision that the parent has lost: deploy the app again"
	case st.Current && !c.Connected:
		st.Reason = "the cluster is not connected: showing the last known state"
	case st.Current:
		st.Reason = there.Reason
		st.ReasonMarks = there.ReasonMarks
	case m.lostSince(a.Revision, c.ID):
		st.Reason = "the parent cluster was restored after the last deploy: deploy the app again"
	case whyIgnored(c.Summary, a.App.Name) != "":
		st.Reason = whyIgnored(c.Summary, a.App.Name)
	case a.withheld(c.ID) && (c.Connected || a.Trial.Canary != ""):
		st.Reason, _ = m.whyWithheld(a)
	case !c.Connected:
		st.Reason = "the cluster is not connected: it receives the app when it reconnects"
	default:
		st.Reason = cmp.Or(last.refusal, last.progress)
	}
	return st
}

func appOf(s workload.ClusterSummary, name string) (workload.AppSummary, bool) {
	i := slices.IndexFunc(s.Apps, func(a workload.AppSummary) bool { return a.Name == name })
	if i < 0 {
		return workload.AppSummary{}, false
	}
	return s.Apps[i], true
}

// whyIgnored returns the reason why a child ignores its parent's changes to an app, or "" if it accepts them.
func whyIgnored(s workload.ClusterSummary, name string) string {
	switch app, runs := appOf(s, name); {
	case runs && app.Own:
		return "the cluster has its own app with this name"
	case runs && app.State == workload.AppStopped:
		return "the app is stopped on the child cluster and is not updated until it is started there"
	}
	return ""
}

// lostSince reports whether the records of both a revision and the child predate a restore. Changes made after the
// backup are lost, so such records must not be acted on.
func (m *manager) lostSince(r workload.ClusterRevision, id string) bool {
	c, _ := m.children.Get(id)
	return r.Epoch < m.h.Epoch().Number && c.Value.Epoch < m.h.Epoch().Number
}

func (m *manager) putClusterApp(
	ctx context.Context, p auth.Principal, r api.ClusterAppRequest,
) (_ workload.ClusterAppStatus, err error) {
	if err := auth.Authorize(p, auth.AppsWrite, auth.OfApp(r.Name)); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	a := clusterApp{ClusterApp: r.App}
	if a.App, err = m.h.Cluster.Deployable(ctx, p, a.App); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if err := m.checkSelector(a.Selector); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if a.App, err = m.pinImages(a.App); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	a.Trial = m.newTrial(r.Name)
	if err := m.writeApp(ctx, a, userOf(p)); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	list := m.appStates()
	i := slices.IndexFunc(list, func(s workload.ClusterAppStatus) bool { return s.Name == a.App.Name })
	if i < 0 {
		return workload.ClusterAppStatus{}, fmt.Errorf("%w: app %s was removed concurrently",
			topology.ErrTransition, a.App.Name)
	}
	return list[i], nil
}

// clusterAppMounts serves deploy.GetClusterAppMounts. An app that is not deployed has no services.
func (m *manager) clusterAppMounts(_ context.Context, _ auth.Principal, name string) (workload.App, error) {
	app := workload.App{Name: name, Services: []workload.Service{}}
	have, _ := m.apps.Get(name)
	for _, s := range have.Value.App.Services {
		app.Services = append(app.Services, workload.Service{
			Name: s.Name,
			Mode: s.Mode,
			Spec: workload.ContainerSpec{Mounts: s.Spec.Mounts},
		})
	}
	return app, nil
}

func (m *manager) removeClusterApp(ctx context.Context, p auth.Principal, name string) error {
	have, ok := m.apps.Get(name)
	if !ok || have.Value.Removed {
		return api.NotFoundf("app %q is not deployed to child clusters from this cluster", topology.Shorten(name)).
			WithHint("run `piccolo cluster app ls` to list the apps")
	}
	removal := clusterApp{ClusterApp: workload.ClusterApp{App: workload.App{Name: name}, Removed: true}}
	if err := m.writeApp(ctx, removal, userOf(p), store.ForRemoval()); err != nil {
		return err
	}
	for _, r := range oldRemovals(m.apps.All(), m.childStates()) {
		if err := records.Commit(ctx, m.apps.Delete(r.Key, r.Revision)); err != nil { // the next removal retries
			m.h.Logger.Info("cannot delete the record of a removed app", "app", r.Key, "error", err)
			break
		}
	}
	return nil
}

// oldRemovals returns the records of removed apps that are no longer needed.
func oldRemovals(apps []store.Record[clusterApp], children []workload.ChildCluster) []store.Record[clusterApp] {
	apps = slices.DeleteFunc(apps, func(r store.Record[clusterApp]) bool {
		return !r.Value.Removed || slices.ContainsFunc(children, func(c workload.ChildCluster) bool {
			_, has := c.Summary.ParentApps[r.Key]
			return has
		})
	})
	lean.SortFunc(apps, func(a, b store.Record[clusterApp]) int { return cmp.Compare(a.Revision, b.Revision) })
	return apps[:max(0, len(apps)-keptRemovals)]
}

func (m *manager) nextRevision(last workload.ClusterRevision) workload.ClusterRevision {
	return workload.ClusterRevision{Epoch: m.h.Epoch().Number, Number: last.Number + 1}
}

func (m *manager) writeApp(ctx context.Context, a clusterApp, by string, opts ...store.WriteOption) error {
	return loop.Retry(func() error {
		have, _ := m.apps.Get(a.App.Name)
		a.Revision = m.nextRevision(have.Value.Revision)
		a.By = by
		a.CreatedAt = m.h.Now()
		return records.Commit(ctx, m.apps.Put(a.App.Name, have.Revision, a, opts...))
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
}

// dueApps returns the apps that must be deployed to, updated on or removed from a child.
func (m *manager) dueApps(c workload.ChildCluster, s *session) (out []delivery) {
	for _, stored := range m.apps.Values() {
		a := stored.ClusterApp
		has, given := c.Summary.ParentApps[a.App.Name]
		app, runs := appOf(c.Summary, a.App.Name)
		wanted := a.For(c.Name, c.Labels)
		outdated := !given || a.Revision.After(has)
		runsFromParent := given && runs && !app.Own
		switch {
		case m.lostSince(a.Revision, c.ID):
			continue
		case wanted && outdated && whyIgnored(c.Summary, a.App.Name) == "" && !stored.withheld(c.ID):
		case !wanted && runsFromParent && !has.After(a.Revision):
			a = workload.ClusterApp{App: workload.App{Name: a.App.Name}, Removed: true, Revision: a.Revision, By: a.By}
		default:
			continue
		}
		v := version{revision: a.Revision, removed: a.Removed}
		out = append(out, delivery{
			name:    a.App.Name,
			version: v,
			state:   string(app.State),
			send: func(ctx context.Context) error {
				return m.sendApp(ctx, c.ID, childAPI{session: s, user: a.By}, a)
			},
		})
	}
	return out
}

// superseded reports whether a child must no longer receive a revision. The transfers before it can take hours.
func (m *manager) superseded(id string, a workload.ClusterApp) bool {
	now, _ := m.apps.Get(a.App.Name)
	c, _ := m.children.Get(id)
	return now.Value.Revision != a.Revision || now.Value.withheld(id) || !a.For(c.Value.Name, c.Value.Labels)
}

// sendApp sends an app with its images, or its removal, to a child.
func (m *manager) sendApp(ctx context.Context, id string, child childAPI, a workload.ClusterApp) (err error) {
	if a.App, err = m.sendImages(ctx, id, child, a); err != nil {
		return err
	}
	if !a.Removed && m.superseded(id, a) {
		return errSuperseded
	}
	_, err = child.Do(ctx, http.MethodPut, appPath+a.App.Name, a, nil)
	return err
}

// apply deploys or removes an app on behalf of the parent and records the applied revision.
func (m *manager) apply(ctx context.Context, a workload.ClusterApp) error {
	p, ok := m.parent.Get(parentKey)
	if !ok {
		return errors.New("this cluster has no parent")
	}
	has, given := p.Value.Apps[a.App.Name]
	if given && has.After(a.Revision) {
		return errors.New("this cluster has a newer revision")
	}
	if err := m.deploy(ctx, p.Value.ID, a); err != nil {
		return err
	}
	_, err := m.parent.Update(ctx, records.Writer{}, parentKey, func(p *parent) error {
		p.Apps = maps.Clone(p.Apps)
		if p.Apps == nil {
			p.Apps = map[string]workload.ClusterRevision{}
		}
		if a.Removed {
			delete(p.Apps, a.App.Name)
		} else {
			p.Apps[a.App.Name] = a.Revision
		}
		return nil
	})
	return err
}

// deploy deploys or removes an app as requested by the parent cluster with the given ID. It does not change an app
// that was stopped or deployed locally.
func (m *manager) deploy(ctx context.Context, parent string, a workload.ClusterApp) error {
	p := auth.Parent(a.By)
	record, now, err := m.h.Revisions().App(a.App.Name)
	switch {
	case err == nil && now.Parent != parent:
		return api.Conflictf("this cluster already has its own app named %s", a.App.Name)
	case a.Removed && errors.Is(err, store.ErrNotFound):
		return nil
	case a.Removed:
		_, err = api.RemoveApp.Run(ctx, m.h.Router, p, a.App.Name)
		return err
	case err == nil && record.Stopped:
		return api.Conflictf("app %s is stopped in this cluster and is not updated until it is started there",
			a.App.Name)
	}
	app := a.App
	for _, f := range a.Files {
		request := api.FileRequest{Name: f.Name, File: api.FileContent{Content: f.Content, App: app.Name}}
		kept, err := m.h.Cluster.PutFile(ctx, p, f.Kind, request)
		if err != nil {
			return err
		}
		app = app.Renamed(f.Kind, f.Name, kept.Name)
	}
	return m.h.Cluster.DeployForParent(ctx, p, parent, app)
}

func (m *manager) wakeSessions() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sessions {
		wake.Up(s.news)
	}
}
