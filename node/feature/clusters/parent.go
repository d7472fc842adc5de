package clusters

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/time/rate"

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
	// summaryPath is the URL path at which a child streams its summaries.
	summaryPath = "/summary"
	// Summaries are limited to a burst of summaryBurst, then one per summaryEvery, so that a flapping app cannot flood
	// a metered link.
	summaryBurst = 20
	summaryEvery = 30 * time.Second
	// firstRetry and lastRetry bound the backoff for redialing the parent.
	firstRetry = 500 * time.Millisecond
	lastRetry  = 20 * time.Second
	// leaveTimeout limits the attempt to notify the parent that this cluster is leaving.
	leaveTimeout = 5 * time.Second
	// refusedRetry is the delay before redialing after errRefused.
	refusedRetry = 10 * time.Minute
)

// link is the state of the leader's connection to the parent.
type link struct {
	connected bool
	trouble   string
}

// setLink sets the link state and reports whether it was unchanged.
func (m *manager) setLink(l link) (same bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	same = m.link == l
	m.link = l
	return same
}

// parentState returns this cluster's parent, or nil. The connection state is valid only on the leader.
func (m *manager) parentState() *workload.ParentCluster {
	r, ok := m.parent.Get(parentKey)
	if !ok {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return &workload.ParentCluster{
		ID:        r.Value.ID,
		Name:      r.Value.Name,
		As:        r.Value.As,
		JoinedAt:  r.Value.JoinedAt,
		Connected: m.link.connected,
		Trouble:   m.link.trouble,
	}
}

// notTheParent allows only this cluster's own administrators to change its parent.
func notTheParent(p auth.Principal) error {
	if p.Kind == auth.KindParent {
		return fmt.Errorf("%w: only the cluster's own administrators may change its parent", auth.ErrDenied)
	}
	return nil
}

func (m *manager) joinParent(
	ctx context.Context, by auth.Principal, r workload.ParentRequest,
) (none workload.ParentCluster, _ error) {
	if err := notTheParent(by); err != nil {
		return none, err
	}
	if _, _, err := net.SplitHostPort(r.Master); err != nil {
		return none, api.Invalidf("join cluster: invalid master address %q: must be HOST:PORT",
			topology.Shorten(r.Master))
	}
	own, ok := m.own()
	if !ok {
		return none, errors.New("cannot read the cluster record")
	}
	if p, ok := m.parent.Get(parentKey); ok {
		return none, fmt.Errorf("%w: cluster %s is already a child of %s: run `piccolo cluster detach` first",
			topology.ErrTransition, own.Name, p.Value.Name)
	}
	if _, children := m.names(); len(children) > 0 {
		return none, fmt.Errorf("%w: cluster %s is the parent of %s: a cluster cannot be both a parent and a child",
			topology.ErrTransition, own.Name, strings.Join(children, ", "))
	}
	token, err := auth.ParseJoinToken(r.Token)
	if err != nil {
		return none, fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	secret := auth.Secret(rand.Text() + rand.Text())
	request := workload.ClusterRegistration{
		ID:         own.ID,
		Name:       r.Name,
		Token:      token.Reveal(),
		Credential: auth.HashSecret(secret),
		Labels:     r.Labels,
	}
	// A cluster that joins again keeps its name, or it would lose the apps that select it by that name.
	a, ca, err := register(ctx, r.Master, token, request)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Kind == api.KindInvalid && r.Name == "" {
		request.Name = own.Name
		a, ca, err = register(ctx, r.Master, token, request)
	}
	if err != nil {
		return none, err
	}
	p := parent{
		ID:       a.ID,
		Name:     a.Name,
		As:       cmp.Or(a.As, request.Name),
		CA:       ca,
		Masters:  withFirst(r.Master, a.Masters),
		Secret:   secret.Reveal(),
		JoinedAt: m.h.Now(),
	}
	if err := records.Commit(ctx, m.parent.Put(parentKey, 0, p)); err != nil {
		return none, fmt.Errorf("%s accepted this cluster, but the result could not be stored: "+
			"run `piccolo cluster join` again with a new token: %w", a.Name, err)
	}
	m.h.Event(workload.Event{Kind: "ParentJoined", Message: "joined parent cluster " + a.Name})
	return *cmp.Or(m.parentState(), &none), nil // nil if the cluster has already left again
}

// withFirst returns masters with master, the address that the user specified, at the front.
func withFirst(master string, masters []string) []string {
	others := slices.DeleteFunc(slices.Clone(masters), func(m string) bool { return m == master })
	return append([]string{master}, others...)
}

func (m *manager) leaveParent(ctx context.Context, p auth.Principal, _ op.None) error {
	if err := notTheParent(p); err != nil {
		return err
	}
	r, ok := m.parent.Get(parentKey)
	if !ok {
		return api.NotFoundf("this cluster has no parent")
	}
	if err := m.parent.Remove(ctx, parentKey); err != nil {
		return err
	}
	if own, ok := m.own(); ok {
		leaveCtx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		for _, master := range r.Value.Masters {
			err := endSession(leaveCtx, master, r.Value.CA, own.ID, auth.Secret(r.Value.Secret))
			if err == nil || errors.Is(err, errRefused) {
				break
			}
			m.h.Logger.Info("cannot notify the parent that this cluster has left", "master", master, "error", err)
		}
	}
	m.h.Event(workload.Event{Kind: "ParentLeft", Message: "left parent cluster " + r.Value.Name})
	return nil
}

// keepParent maintains a session with the parent, if there is one.
func (m *manager) keepParent(ctx context.Context) error {
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     firstRetry,
		Multiplier:          2,
		RandomizationFactor: 0.2,
		MaxInterval:         lastRetry,
	}
	wait.Reset()
	for {
		r, ok := m.parent.Get(parentKey)
		if !ok {
			m.setLink(link{})
			if !loop.Wait(ctx, m.moved, 0) {
				return nil
			}
			wait.Reset()
			continue
		}
		began := time.Now()
		moved, err := m.whileParent(ctx, r.Value)
		if ctx.Err() != nil {
			return nil
		}
		if moved {
			wait.Reset()
			continue
		}
		level := slog.LevelInfo
		if m.setLink(link{trouble: err.Error()}) { // already logged; avoid disk writes
			level = slog.LevelDebug
		}
		m.h.Logger.Log(ctx, level, "cannot reach parent cluster", "parent", r.Value.Name, "error", err)
		if time.Since(began) > lastRetry {
			wait.Reset()
		}
		pause := wait.NextBackOff()
		if errors.Is(err, errRefused) {
			pause = refusedRetry
		}
		if !loop.Wait(ctx, m.moved, pause) {
			return nil
		}
	}
}

// whileParent runs one session until it ends or the parent changes.
func (m *manager) whileParent(ctx context.Context, p parent) (moved bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- m.call(ctx, p) }()
	select {
	case err := <-ended:
		return false, err
	case <-m.moved:
		cancel()
		return true, <-ended
	}
}

// call dials the parent's masters in order and serves requests from the first that accepts the session.
func (m *manager) call(ctx context.Context, p parent) error {
	own, ok := m.own()
	if !ok {
		return errors.New("cannot read the cluster record")
	}
	var first error
	for _, master := range p.Masters {
		conn, masters, err := openSession(ctx, master, p.CA, own.ID, auth.Secret(p.Secret))
		if err != nil {
			if first == nil || errors.Is(err, errRefused) {
				first = err
			}
			if errors.Is(err, errRefused) || ctx.Err() != nil {
				break
			}
			continue
		}
		m.setLink(link{connected: true})
		m.h.Logger.Info("connected to parent cluster", "parent", p.Name, "master", master)
		m.saveMasters(ctx, p, masters)
		return serve(ctx, conn, m.handler())
	}
	return first
}

// saveMasters stores the current addresses of the parent's masters.
func (m *manager) saveMasters(ctx context.Context, p parent, masters []string) {
	now := withFirst(p.Masters[0], masters)
	if len(masters) == 0 || slices.Equal(now, p.Masters) {
		return
	}
	_, err := m.parent.Update(ctx, records.Writer{}, parentKey, func(r *parent) error {
		if r.ID == p.ID {
			r.Masters = now
		}
		return nil
	})
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		m.h.Logger.Warn("cannot store the parent cluster's master addresses", "error", err)
	}
}

// handler serves the parent's requests.
func (m *manager) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+summaryPath, m.streamSummary)
	mux.HandleFunc("PUT "+appPath+"{app}", receive(m.apply))
	mux.HandleFunc("PUT "+policyPath, receive(m.applyPolicy))
	mux.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) {
		user := r.Header.Get(workload.UserHeader)
		r.Header.Del(workload.UserHeader)
		m.h.AsParent(user).ServeHTTP(w, r)
	})
	return mux
}

// streamSummary sends this cluster's summary, and a new one after each change.
func (m *manager) streamSummary(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	budget := rate.NewLimiter(rate.Every(summaryEvery), summaryBurst)
	for last := []byte(nil); ; {
		if !bytes.Equal(m.summary(), last) {
			if budget.Wait(r.Context()) != nil {
				return
			}
			last = m.summary()
			if _, err := w.Write(last); err != nil || rc.Flush() != nil {
				return
			}
		}
		again := time.Duration(0)
		if slices.ContainsFunc(m.status().Alerts, func(a workload.AlertSummary) bool { return a.Silenced }) {
			again = time.Minute // no event signals the end of a silence
		}
		// Coalesce bursts of changes.
		if !wake.Sleep(r.Context(), summaryRate) || !loop.Wait(r.Context(), m.news, again) {
			return
		}
	}
}

// summary returns this cluster's summary as one line of JSON.
func (m *manager) summary() []byte {
	line, err := json.Marshal(m.status())
	if err != nil {
		panic(err) // a struct of plain values always marshals
	}
	return append(line, '\n')
}

// maxSummaryAlerts limits the number of alerts in a summary.
const maxSummaryAlerts = 10

// status returns the status that this cluster reports to its parent.
func (m *manager) status() workload.ClusterSummary {
	p, _ := m.parent.Get(parentKey)
	s := workload.ClusterSummary{Type: m.h.Topology().Type, ParentApps: p.Value.Apps, ParentPolicy: p.Value.Policy}
	for _, n := range m.h.Cluster.Nodes() {
		s.Nodes = append(s.Nodes, workload.NodeSummary{Name: n.Name, Role: n.Role, Status: n.Status})
		if n.ID == m.h.Self() {
			s.Version = n.Version
		}
	}
	for _, a := range m.h.Status().Apps() {
		_, wanted, err := m.h.Revisions().App(a.Name)
		s.Apps = append(s.Apps, workload.AppSummary{
			Name:        a.Name,
			State:       a.State,
			Down:        a.Down,
			Failing:     a.Failing,
			Reason:      topology.Shorten(a.Reason),
			ReasonMarks: a.ReasonMarks,
			Own:         err == nil && wanted.Parent != p.Value.ID,
		})
	}
	alerts := m.h.Cluster.Alerts()
	lean.SortStableFunc(alerts, func(a, b workload.Alert) int { return b.Severity.Rank() - a.Severity.Rank() })
	s.AlertCount = len(alerts)
	alerts = alerts[:min(len(alerts), maxSummaryAlerts)]
	if mark := m.h.APIHooks.MarkSilenced; mark != nil {
		mark(alerts)
	}
	for _, a := range alerts {
		s.Alerts = append(s.Alerts, workload.AlertSummary{
			ID:       a.ID,
			Severity: a.Severity,
			Node:     a.NodeName,
			Message:  a.Message,
			RaisedAt: a.RaisedAt,
			Silenced: a.Silenced != "",
		})
	}
	return s
}
