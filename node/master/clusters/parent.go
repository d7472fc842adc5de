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
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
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
	// refusedRetry is the delay before redialing after ErrRefused.
	refusedRetry = 10 * time.Minute
)

// link is the state of the leader's connection to the parent.
type link struct {
	connected bool
	trouble   string
}

// setLink sets the link state and reports whether it was unchanged.
func (m *Manager) setLink(l link) (same bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	same, m.link = m.link == l, l
	return same
}

// Parent returns this cluster's parent, or nil. The connection state is valid only on the leader.
func (m *Manager) Parent() *workload.ParentCluster {
	r, ok := m.parent.Get(parentKey)
	if !ok {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return &workload.ParentCluster{ID: r.Value.ID, Name: r.Value.Name, As: r.Value.As, JoinedAt: r.Value.JoinedAt, Connected: m.link.connected, Trouble: m.link.trouble}
}

// JoinParent makes this cluster a child of another one.
func (m *Manager) JoinParent(ctx context.Context, r workload.ParentRequest) (*workload.ParentCluster, error) {
	own, ok := m.opts.Cluster()
	if !ok {
		return nil, errors.New("cannot read the cluster record")
	}
	if p, ok := m.parent.Get(parentKey); ok {
		return nil, fmt.Errorf("%w: cluster %s is already a child of %s: run `piccolo cluster detach` first", topology.ErrTransition, own.Name, p.Value.Name)
	}
	if _, children := m.Names(); len(children) > 0 {
		return nil, fmt.Errorf("%w: cluster %s is the parent of %s: a cluster cannot be both a parent and a child", topology.ErrTransition, own.Name, strings.Join(children, ", "))
	}
	if err := topology.Understood(m.opts.Masters(), 1, "a parent cluster"); err != nil {
		return nil, err
	}
	token, err := auth.ParseJoinToken(r.Token)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	r.Name = cmp.Or(r.Name, own.Name)
	secret := auth.Secret(rand.Text() + rand.Text())
	a, ca, err := m.opts.Parents.Register(ctx, r.Master, token, workload.ClusterRegistration{ID: own.ID, Name: r.Name, Token: token.Reveal(), Credential: auth.HashSecret(secret), Labels: r.Labels})
	if err != nil {
		return nil, err
	}
	p := parent{ID: a.ID, Name: a.Name, As: r.Name, CA: ca, Masters: withFirst(r.Master, a.Masters), Secret: secret.Reveal(), JoinedAt: m.opts.Now()}
	if err := m.parent.Commit(ctx, m.parent.Collection.OpCreate(parentKey, p)); err != nil {
		return nil, fmt.Errorf("%s accepted this cluster, but the result could not be stored: run `piccolo cluster join` again with a new token: %w", a.Name, err)
	}
	m.opts.LogEvent(workload.Event{Kind: "ParentJoined", Message: "joined parent cluster " + a.Name})
	return m.Parent(), nil
}

// withFirst returns masters with master, the address that the user specified, at the front.
func withFirst(master string, masters []string) []string {
	return append([]string{master}, slices.DeleteFunc(slices.Clone(masters), func(m string) bool { return m == master })...)
}

// LeaveParent detaches this cluster from its parent. Its apps keep running.
func (m *Manager) LeaveParent(ctx context.Context) error {
	r, ok := m.parent.Get(parentKey)
	if !ok {
		return fmt.Errorf("%w: this cluster has no parent", store.ErrNotFound)
	}
	if err := m.parent.Commit(ctx, m.parent.Collection.OpDelete(parentKey, store.AnyRevision)); err != nil {
		return err
	}
	if own, ok := m.opts.Cluster(); ok {
		leaveCtx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		for _, master := range r.Value.Masters {
			err := m.opts.Parents.Leave(leaveCtx, master, r.Value.CA, own.ID, auth.Secret(r.Value.Secret))
			if err == nil || errors.Is(err, ErrRefused) {
				break
			}
			m.opts.Logger.Info("cannot notify the parent that this cluster has left", "master", master, "error", err)
		}
	}
	m.opts.LogEvent(workload.Event{Kind: "ParentLeft", Message: "left parent cluster " + r.Value.Name})
	return nil
}

// keepParent maintains a session with the parent, if there is one.
func (m *Manager) keepParent(ctx context.Context) error {
	wait := &backoff.ExponentialBackOff{InitialInterval: firstRetry, Multiplier: 2, RandomizationFactor: 0.2, MaxInterval: lastRetry}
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
		m.opts.Logger.Log(ctx, level, "cannot reach parent cluster", "parent", r.Value.Name, "error", err)
		if time.Since(began) > lastRetry {
			wait.Reset()
		}
		pause := wait.NextBackOff()
		if errors.Is(err, ErrRefused) {
			pause = refusedRetry
		}
		if !loop.Wait(ctx, m.moved, pause) {
			return nil
		}
	}
}

// whileParent runs one session until it ends or the parent changes.
func (m *Manager) whileParent(ctx context.Context, p parent) (moved bool, err error) {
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
func (m *Manager) call(ctx context.Context, p parent) error {
	own, ok := m.opts.Cluster()
	if !ok {
		return errors.New("cannot read the cluster record")
	}
	var first error
	for _, master := range p.Masters {
		conn, masters, err := m.opts.Parents.Open(ctx, master, p.CA, own.ID, auth.Secret(p.Secret))
		if err != nil {
			if first == nil || errors.Is(err, ErrRefused) {
				first = err
			}
			if errors.Is(err, ErrRefused) || ctx.Err() != nil {
				break
			}
			continue
		}
		m.setLink(link{connected: true})
		m.opts.Logger.Info("connected to parent cluster", "parent", p.Name, "master", master)
		m.saveMasters(ctx, p, masters)
		return serve(ctx, conn, m.handler())
	}
	return first
}

// saveMasters stores the current addresses of the parent's masters.
func (m *Manager) saveMasters(ctx context.Context, p parent, masters []string) {
	now := withFirst(p.Masters[0], masters)
	if len(masters) == 0 || slices.Equal(now, p.Masters) {
		return
	}
	_, _, err := m.parent.Collection.Modify(ctx, parentKey, func(r *parent) error {
		if r.ID == p.ID {
			r.Masters = now
		}
		return nil
	})
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		m.opts.Logger.Warn("cannot store the parent cluster's master addresses", "error", err)
	}
}

// handler serves the parent's requests.
func (m *Manager) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+summaryPath, m.streamSummary)
	mux.HandleFunc("PUT "+appPath+"{app}", m.receiveApp)
	mux.HandleFunc("/api/", func(w http.ResponseWriter, r *http.Request) {
		user := r.Header.Get(workload.UserHeader)
		r.Header.Del(workload.UserHeader)
		m.mu.Lock()
		local := m.local
		m.mu.Unlock()
		local.API(user).ServeHTTP(w, r)
	})
	return mux
}

// streamSummary sends this cluster's summary, and a new one after each change.
func (m *Manager) streamSummary(w http.ResponseWriter, r *http.Request) {
	rc, budget := http.NewResponseController(w), rate.NewLimiter(rate.Every(summaryEvery), summaryBurst)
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
		if !wake.Sleep(r.Context(), summaryRate) || !loop.Wait(r.Context(), m.news, 0) { // coalesce bursts of changes
			return
		}
	}
}

// summary returns this cluster's summary as one line of JSON.
func (m *Manager) summary() []byte {
	s := m.opts.Summary()
	if p, ok := m.parent.Get(parentKey); ok {
		s.ParentApps = p.Value.Apps
	}
	line, err := json.Marshal(s)
	if err != nil {
		panic(err) // a struct of plain values always marshals
	}
	return append(line, '\n')
}
