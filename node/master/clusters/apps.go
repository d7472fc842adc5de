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

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// appPath is where a child takes its parent's apps.
	appPath = "/apps/"
	// maxApp bounds one of them with its files, in bytes.
	maxApp = store.MaxValueBytes + 1<<10
	// retryApp is when an app that a child has refused is given to it again, and twice as long after each time, up to
	// lastRetryApp: it may be large, and the link slow.
	retryApp     = time.Minute
	lastRetryApp = time.Hour
	// giveTimeout is how long a child may take to have an app: it may ask a registry, too.
	giveTimeout = 10 * time.Minute
)

// Apps tells what the children are to run, and how far they are.
func (m *Manager) Apps() []workload.ClusterAppStatus {
	out, children := []workload.ClusterAppStatus{}, m.Children()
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

func (m *Manager) appState(a workload.ClusterApp, c workload.ChildCluster) workload.ClusterAppState {
	st := workload.ClusterAppState{Cluster: c.Name}
	has, given := c.Summary.ParentApps[a.App.Name]
	st.Current = given && !a.Revision.After(has)
	there, runs := appOf(c.Summary, a.App.Name)
	st.State = there.State
	switch refusal := m.refusal(c.ID, a.App.Name); {
	case st.Current && !runs:
		st.Reason = "it was removed there"
	case st.Current && has.After(a.Revision):
		st.Reason = "the cluster has a newer revision, which this one has lost: deploy it again"
	case st.Current && !c.Connected:
		st.Reason = "the cluster is not connected: so it was last"
	case st.Current:
		st.Reason = there.Reason
	case m.lostSince(a, c.ID):
		st.Reason = "this cluster was restored since: deploy the app again"
	case keeps(c.Summary, a.App.Name) != "":
		st.Reason = keeps(c.Summary, a.App.Name)
	case !c.Connected:
		st.Reason = "the cluster is not connected, and gets it when it is"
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

// keeps says why a child keeps an app as it is, whatever its parent wants; empty if it does not.
func keeps(s workload.ClusterSummary, name string) string {
	switch app, runs := appOf(s, name); {
	case runs && app.Own:
		return "the cluster has an app of its own with this name"
	case runs && app.State == workload.AppStopped:
		return "it is stopped there, and stays as it is until somebody starts it there"
	}
	return ""
}

// refusal is why a child has not taken an app, empty for nothing.
func (m *Manager) refusal(id, app string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.given[[2]string{id, app}].refusal
}

// lostSince reports whether a restore lies between what is known here of an app and a child, and now: what was changed
// between the backup and the restore is lost, so that nothing follows from both.
func (m *Manager) lostSince(a workload.ClusterApp, id string) bool {
	c, _ := m.children.Get(id)
	return a.Revision.Epoch < m.opts.Epoch && c.Value.Epoch < m.opts.Epoch
}

// PutApp has the children run an app, those that match.
func (m *Manager) PutApp(ctx context.Context, a workload.ClusterApp, by string) (workload.ClusterAppStatus, error) {
	if err := topology.Understood(m.opts.Masters(), 1, "an app for other clusters"); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	if !slices.ContainsFunc(m.children.Values(), func(c child) bool { return a.For(c.Name, c.Labels) }) { // most likely it is mistyped
		return workload.ClusterAppStatus{}, fmt.Errorf("%w: no cluster below this one matches %s: `piccolo cluster ls` shows their labels", topology.ErrInvalid, workload.SelectorText(a.Selector))
	}
	if err := m.writeApp(ctx, a, by); err != nil {
		return workload.ClusterAppStatus{}, err
	}
	list := m.Apps()
	i := slices.IndexFunc(list, func(s workload.ClusterAppStatus) bool { return s.Name == a.App.Name })
	if i < 0 {
		return workload.ClusterAppStatus{}, fmt.Errorf("%w: app %s was removed at the same moment", topology.ErrTransition, a.App.Name)
	}
	return list[i], nil
}

// RemoveApp has no child run an app any more.
func (m *Manager) RemoveApp(ctx context.Context, name, by string) error {
	have, ok := m.apps.Get(name)
	if !ok || have.Value.Removed {
		return fmt.Errorf("app %q: %w", topology.Shorten(name), store.ErrNotFound)
	}
	return m.writeApp(ctx, workload.ClusterApp{App: workload.App{Name: name}, Removed: true}, by)
}

func (m *Manager) writeApp(ctx context.Context, a workload.ClusterApp, by string) error {
	return loop.Retry(func() error {
		have, _ := m.apps.Get(a.App.Name)
		a.Revision = workload.ClusterRevision{Epoch: m.opts.Epoch, Number: have.Value.Revision.Number + 1}
		a.By, a.CreatedAt = by, m.opts.Now()
		return m.apps.Commit(ctx, m.apps.OpPut(a.App.Name, have.Revision, a))
	}, store.ErrConflict, store.ErrExists, store.ErrNotFound)
}

// attempt is how a child has taken the newest revision of an app.
type attempt struct {
	revision workload.ClusterRevision
	removed  bool
	// refusal says why it was not taken; next is when it is given again then, and pause how long that is after the last
	// time.
	refusal string
	next    time.Time
	pause   time.Duration
	// state of the app there at that time: if it is another one, the child may take it.
	state workload.AppState
}

// handDown gives a child the apps that it is to run, and takes back those that it is not to run any more, until its
// session ends.
func (m *Manager) handDown(ctx context.Context, id string, s *session) {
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
			case last.refusal == "": // its next summary tells of it
				continue
			case wait > 0 && last.state == m.stateOf(s, a.App.Name):
				next = loop.Earlier(next, wait)
				continue
			}
			last.refusal, last.state = "", m.stateOf(s, a.App.Name)
			if err := s.giveApp(ctx, a); ctx.Err() != nil || s.http.Err() != nil {
				return // a lost connection is no refusal: the next one gives the app again at once
			} else if err != nil {
				last.refusal, last.pause = err.Error(), min(2*last.pause, lastRetryApp)
				last.next = time.Now().Add(last.pause)
				next = loop.Earlier(next, last.pause)
				m.opts.Logger.Info("a child cluster does not take an app", "cluster", m.name(id), "app", a.App.Name, "error", err)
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

func (m *Manager) stateOf(s *session, name string) workload.AppState {
	app, _ := appOf(*m.told(s), name)
	return app.State
}

// dueApps are those of which a child does not have the newest revision, or that it has and is not to have.
func (m *Manager) dueApps(id string, s *session) []workload.ClusterApp {
	told := m.told(s)
	c, ok := m.children.Get(id)
	if told == nil || !ok {
		return nil
	}
	var out []workload.ClusterApp
	for _, a := range m.apps.Values() {
		if m.lostSince(a, id) {
			continue
		}
		has, given := told.ParentApps[a.App.Name]
		app, runs := appOf(*told, a.App.Name)
		switch wanted := a.For(c.Value.Name, c.Value.Labels); {
		case wanted && (!given || a.Revision.After(has)) && keeps(*told, a.App.Name) == "":
			out = append(out, a)
		case !wanted && given && runs && !app.Own && !has.After(a.Revision):
			out = append(out, workload.ClusterApp{App: workload.App{Name: a.App.Name}, Removed: true, Revision: a.Revision, By: a.By})
		}
	}
	return out
}

// giveApp sends one app to the child, or takes it back.
func (s *session) giveApp(ctx context.Context, a workload.ClusterApp) error {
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

// maxReason bounds why a child does not take an app, in bytes.
const maxReason = 1 << 10

// receiveApp is the child's side of giveApp.
func (m *Manager) receiveApp(w http.ResponseWriter, r *http.Request) {
	var a workload.ClusterApp
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxApp))
	in.DisallowUnknownFields() // what a newer parent asks for must not be left out
	err := in.Decode(&a)
	if err == nil {
		err = m.obey(r.Context(), a)
	}
	if err != nil {
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, err.Error())
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// obey does here what the parent wants of an app, and notes which revision that was.
func (m *Manager) obey(ctx context.Context, a workload.ClusterApp) error {
	p, ok := m.parent.Get(parentKey)
	if !ok {
		return errors.New("this cluster has no parent")
	}
	has, given := p.Value.Apps[a.App.Name]
	if given && has.After(a.Revision) {
		return errors.New("this cluster has a newer revision")
	}
	m.mu.Lock()
	local := m.local
	m.mu.Unlock()
	if err := local.Obey(ctx, p.Value.ID, a); err != nil {
		return err
	}
	revision, _, err := m.parent.Collection.Modify(ctx, parentKey, func(p *parent) error {
		p.Apps = maps.Clone(p.Apps)
		if p.Apps == nil {
			p.Apps = map[string]workload.ClusterRevision{}
		}
		if p.Apps[a.App.Name] = a.Revision; a.Removed {
			delete(p.Apps, a.App.Name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return m.parent.Wait(ctx, revision)
}

func (m *Manager) appChanged(string, *workload.ClusterApp, *workload.ClusterApp) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sessions {
		wake.Up(s.news)
	}
}
