package clusters

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// appPath is the URL prefix at which a child accepts apps from its parent.
	appPath = "/apps/"
	// maxApp is the maximum size in bytes of an app, including its files.
	maxApp = store.MaxValueBytes + 1<<10
	// An app that a child rejected is sent again after retryApp. The delay doubles up to lastRetryApp, because the app
	// may be large and the link slow.
	retryApp     = time.Minute
	lastRetryApp = time.Hour
	// giveTimeout is how long a child may take to accept an app, which can involve registry requests.
	giveTimeout = 10 * time.Minute
)

func (m *manager) listClusterApps(_ context.Context, p auth.Principal, _ op.None) ([]workload.ClusterAppStatus, error) {
	return m.h.Cluster.VisibleClusterApps(p, m.appStates()), nil
}

// appStates returns the apps deployed to child clusters, with their state on each child.
func (m *manager) appStates() []workload.ClusterAppStatus {
	out, children := []workload.ClusterAppStatus{}, m.childStates()
	for _, a := range m.apps.Values() {
		if a.Removed {
			continue
		}
		st := workload.ClusterAppStatus{Name: a.App.Name, Selector: a.Selector, Revision: a.Revision, By: a.By, CreatedAt: a.CreatedAt, Clusters: []workload.ClusterAppState{}}
		for _, c := range children {
			if a.For(c.Name, c.Labels) {
				st.Clusters = append(st.Clusters, m.appState(a, c))
			}
		}
		out = append(out, st)
	}
	return out
}

func (m *manager) appState(a workload.ClusterApp, c workload.ChildCluster) workload.ClusterAppState {
	st := workload.ClusterAppState{Cluster: c.Name}
	has, given := c.Summary.ParentApps[a.App.Name]
	st.Current = given && !a.Revision.After(has)
	there, runs := appOf(c.Summary, a.App.Name)
	st.State = there.State
	switch refusal := m.refusal(c.ID, a.App.Name); {
	case st.Current && !runs:
		st.Reason = "the app was removed on the child cluster"
	case st.Current && has.After(a.Revision):
		st.Reason = "the child cluster has a newer revision that the parent has lost: deploy the app again"
	case st.Current && !c.Connected:
		st.Reason = "the cluster is not connected: showing the last known state"
	case st.Current:
		st.Reason, st.ReasonMarks = there.Reason, there.ReasonMarks
	case m.lostSince(a, c.ID):
		st.Reason = "the parent cluster was restored after the last deploy: deploy the app again"
	case keeps(c.Summary, a.App.Name) != "":
		st.Reason = keeps(c.Summary, a.App.Name)
	case !c.Connected:
		st.Reason = "the cluster is not connected: it receives the app when it reconnects"
	default:
		st.Reason = refusal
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

// keeps returns the reason why a child ignores its parent's changes to an app, or "" if it accepts them.
func keeps(s workload.ClusterSummary, name string) string {
	switch app, runs := appOf(s, name); {
	case runs && app.Own:
		return "the cluster has its own app with this name"
	case runs && app.State == workload.AppStopped:
		return "the app is stopped on the child cluster and is not updated until it is started there"
	}
	return ""
}

// refusal returns the reason why a child rejected an app, or "" if it did not.
func (m *manager) refusal(id, app string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.given[[2]string{id, app}].refusal
}

// lostSince reports whether the records of both the app and the child predate a restore. Changes made after the backup
// are lost, so such records must not be acted on.
func (m *manager) lostSince(a workload.ClusterApp, id string) bool {
	c, _ := m.children.Get(id)
	return a.Revision.Epoch < m.h.Epoch().Number && c.Value.Epoch < m.h.Epoch().Number
}

func (m *manager) putClusterApp(ctx context.Context, p auth.Principal, r api.ClusterAppRequest) (_ workload.ClusterAppStatus, err error) {
	if err := auth.Authorize(p, auth.AppsWrite, auth.OfApp(r.Name)); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	a := r.App
	if a.App, err = m.h.Cluster.Deployable(ctx, p, a.App); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if err := topology.ValidateLabels(a.Selector); err != nil {
		return workload.ClusterAppStatus{}, api.Invalidf("deploy %s: selector: %w", a.App.Name, err)
	}
	if !slices.ContainsFunc(m.children.Values(), func(c child) bool { return a.For(c.Name, c.Labels) }) { // probably a typo in the selector
		return workload.ClusterAppStatus{}, fmt.Errorf("%w: no child cluster matches %s: run `piccolo cluster ls` to list their labels", topology.ErrInvalid, workload.SelectorText(a.Selector))
	}
	if err := m.writeApp(ctx, a, userOf(p)); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	list := m.appStates()
	i := slices.IndexFunc(list, func(s workload.ClusterAppStatus) bool { return s.Name == a.App.Name })
	if i < 0 {
		return workload.ClusterAppStatus{}, fmt.Errorf("%w: app %s was removed concurrently", topology.ErrTransition, a.App.Name)
	}
	return list[i], nil
}

func (m *manager) removeClusterApp(ctx context.Context, p auth.Principal, name string) error {
	have, ok := m.apps.Get(name)
	if !ok || have.Value.Removed {
		return api.NotFoundf("app %q is not deployed to child clusters from this cluster", topology.Shorten(name)).WithHint("run `piccolo cluster app ls` to list the apps")
	}
	return m.writeApp(ctx, workload.ClusterApp{App: workload.App{Name: name}, Removed: true}, userOf(p), store.ForRemoval())
}

func (m *manager) writeApp(ctx context.Context, a workload.ClusterApp, by string, opts ...store.WriteOption) error {
	return loop.Retry(func() error {
		have, _ := m.apps.Get(a.App.Name)
		a.Revision = workload.ClusterRevision{Epoch: m.h.Epoch().Number, Number: have.Value.Revision.Number + 1}
		a.By, a.CreatedAt = by, m.h.Now()
		return records.Commit(ctx, m.apps.Put(a.App.Name, have.Revision, a, opts...))
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
}

// attempt is the result of sending the latest revision of an app to a child.
type attempt struct {
	revision workload.ClusterRevision
	removed  bool
	// refusal is the reason why the child rejected the app. next is the time of the next retry, and pause the current
	// backoff.
	refusal string
	next    time.Time
	pause   time.Duration
	// state is the app's state on the child at the time of the attempt. A change triggers an early retry.
	state workload.AppState
}

// syncApps deploys apps to a child and removes those it should no longer run, until its session ends.
func (m *manager) syncApps(ctx context.Context, id string, s *session) {
	for {
		next := time.Duration(0)
		for _, a := range m.dueApps(id, s) {
			key := [2]string{id, a.App.Name}
			m.mu.Lock()
			last, again := m.given[key]
			m.mu.Unlock()
			switch wait := time.Until(last.next); {
			case !again || last.revision != a.Revision || last.removed != a.Removed:
				last = attempt{revision: a.Revision, removed: a.Removed, pause: retryApp / 2}
			case last.refusal == "": // accepted; the next summary will confirm it
				continue
			case wait > 0 && last.state == m.stateOf(s, a.App.Name):
				next = loop.Earlier(next, wait)
				continue
			}
			last.refusal, last.state = "", m.stateOf(s, a.App.Name)
			if err := s.sendApp(ctx, a); ctx.Err() != nil || s.http.Err() != nil {
				return // not a rejection: the next session resends the app immediately
			} else if err != nil {
				last.refusal, last.pause = err.Error(), min(2*last.pause, lastRetryApp)
				last.next = time.Now().Add(last.pause)
				next = loop.Earlier(next, last.pause)
				m.h.Logger.Info("child cluster rejected an app", "cluster", m.name(id), "app", a.App.Name, "error", err)
			}
			m.mu.Lock()
			m.given[key] = last
			m.mu.Unlock()
		}
		if !loop.Wait(ctx, s.news, next) {
			return
		}
	}
}

func (m *manager) stateOf(s *session, name string) workload.AppState {
	app, _ := appOf(*m.lastSummary(s), name)
	return app.State
}

// dueApps returns the apps that must be deployed to, updated on or removed from a child.
func (m *manager) dueApps(id string, s *session) []workload.ClusterApp {
	summary := m.lastSummary(s)
	c, ok := m.children.Get(id)
	if summary == nil || !ok {
		return nil
	}
	var out []workload.ClusterApp
	for _, a := range m.apps.Values() {
		if m.lostSince(a, id) {
			continue
		}
		has, given := summary.ParentApps[a.App.Name]
		app, runs := appOf(*summary, a.App.Name)
		switch wanted := a.For(c.Value.Name, c.Value.Labels); {
		case wanted && (!given || a.Revision.After(has)) && keeps(*summary, a.App.Name) == "":
			out = append(out, a)
		case !wanted && given && runs && !app.Own && !has.After(a.Revision):
			out = append(out, workload.ClusterApp{App: workload.App{Name: a.App.Name}, Removed: true, Revision: a.Revision, By: a.By})
		}
	}
	return out
}

// sendApp sends an app, or its removal, to the child.
func (s *session) sendApp(ctx context.Context, a workload.ClusterApp) error {
	ctx, cancel := context.WithTimeout(ctx, giveTimeout)
	defer cancel()
	body, err := json.Marshal(a)
	if err != nil {
		return err
	}
	q, err := http.NewRequestWithContext(ctx, http.MethodPut, "http://cluster"+appPath+a.App.Name, bytes.NewReader(body))
	if err != nil {
		return err
	}
	res, err := s.http.RoundTrip(q)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusNoContent {
		return nil
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, maxReason))
	if err != nil {
		return err
	}
	return errors.New(string(text))
}

// maxReason is the maximum length in bytes of a child's rejection message.
const maxReason = 1 << 10

// receiveApp is the child's side of sendApp.
func (m *manager) receiveApp(w http.ResponseWriter, r *http.Request) {
	var a workload.ClusterApp
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxApp))
	in.DisallowUnknownFields() // do not silently drop fields from a newer parent
	err := in.Decode(&a)
	if err == nil {
		err = m.apply(r.Context(), a)
	}
	if err != nil {
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, err.Error())
		return
	}
	w.WriteHeader(http.StatusNoContent)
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
		if p.Apps[a.App.Name] = a.Revision; a.Removed {
			delete(p.Apps, a.App.Name)
		}
		return nil
	})
	return err
}

// deploy deploys or removes an app as requested by the parent cluster with the given ID. It does not change an app
// that was stopped or deployed locally.
func (m *manager) deploy(ctx context.Context, parent string, a workload.ClusterApp) error {
	p := auth.Parent(a.By)
	record, now, err := m.h.Manager().App(a.App.Name)
	switch {
	case err == nil && now.Parent != parent:
		return api.Conflictf("this cluster already has its own app named %s", a.App.Name)
	case a.Removed && errors.Is(err, store.ErrNotFound):
		return nil
	case a.Removed:
		_, err = api.RemoveApp.Run(ctx, m.h.Router, p, a.App.Name)
		return err
	case err == nil && record.Stopped:
		return api.Conflictf("app %s is stopped in this cluster and is not updated until it is started there", a.App.Name)
	}
	app := a.App
	for _, f := range a.Files {
		kept, err := m.h.Cluster.PutFile(ctx, p, f.Kind, api.FileRequest{Name: f.Name, File: api.FileContent{Content: f.Content, App: app.Name}})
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
