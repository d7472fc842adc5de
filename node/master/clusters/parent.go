package clusters

import (
	"bytes"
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
	// summaryPath is where a child tells its parent of itself.
	summaryPath = "/summary"
	// summaryBurst summaries can follow one another, and then one each summaryEvery: an app that flaps must not fill a
	// link that is paid by volume.
	summaryBurst = 20
	summaryEvery = 30 * time.Second
	// firstRetry and lastRetry are the pauses before the parent is dialled again.
	firstRetry = 500 * time.Millisecond
	lastRetry  = 20 * time.Second
	// leaveTimeout bounds how long the parent is told that this cluster leaves.
	leaveTimeout = 5 * time.Second
	// refusedRetry is the one after the parent has said that it does not have this cluster.
	refusedRetry = 10 * time.Minute
)

// link is how the leader stands with the parent.
type link struct {
	connected bool
	trouble   string
}

// setLink reports whether it was so already.
func (m *Manager) setLink(l link) (same bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	same, m.link = m.link == l, l
	return same
}

// Parent of this cluster, nil for none. Only the leader knows whether it is connected.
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
		return nil, errors.New("the record of this cluster cannot be read")
	}
	if p, ok := m.parent.Get(parentKey); ok {
		return nil, fmt.Errorf("%w: cluster %s has the parent %s: `piccolo cluster detach` ends that", topology.ErrTransition, own.Name, p.Value.Name)
	}
	if _, children := m.Names(); len(children) > 0 {
		return nil, fmt.Errorf("%w: cluster %s is itself the parent of %s: a cluster with a parent has no children", topology.ErrTransition, own.Name, strings.Join(children, ", "))
	}
	if err := topology.Understood(m.opts.Masters(), 1, "a parent cluster"); err != nil {
		return nil, err
	}
	token, err := auth.ParseJoinToken(r.Token)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", topology.ErrInvalid, err)
	}
	if r.Name == "" {
		r.Name = own.Name
	}
	secret := auth.Secret(rand.Text() + rand.Text())
	a, ca, err := m.opts.Parents.Register(ctx, r.Master, token, workload.ClusterRegistration{ID: own.ID, Name: r.Name, Token: token.Reveal(), Credential: auth.HashSecret(secret), Labels: r.Labels})
	if err != nil {
		return nil, err
	}
	p := parent{ID: a.ID, Name: a.Name, As: r.Name, CA: ca, Masters: withFirst(r.Master, a.Masters), Secret: secret.Reveal(), JoinedAt: m.opts.Now()}
	if err := m.parent.Commit(ctx, m.parent.Collection.OpCreate(parentKey, p)); err != nil {
		return nil, fmt.Errorf("%s has taken this cluster in, but that could not be stored here: `piccolo cluster join` it again with a new token: %w", a.Name, err)
	}
	m.opts.Tell("ParentJoined", "", "the parent of this cluster is "+a.Name)
	return m.Parent(), nil
}

// withFirst is a list with master at its front, since a person has named that one.
func withFirst(master string, masters []string) []string {
	return append([]string{master}, slices.DeleteFunc(slices.Clone(masters), func(m string) bool { return m == master })...)
}

// LeaveParent makes this cluster one without a parent. What runs stays.
func (m *Manager) LeaveParent(ctx context.Context) error {
	r, ok := m.parent.Get(parentKey)
	if !ok {
		return fmt.Errorf("%w: this cluster has no parent", store.ErrNotFound)
	}
	if err := m.parent.Commit(ctx, m.parent.Collection.OpDelete(parentKey, store.AnyRevision)); err != nil {
		return err
	}
	if own, ok := m.opts.Cluster(); ok {
		told, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		for _, master := range r.Value.Masters {
			err := m.opts.Parents.Leave(told, master, r.Value.CA, own.ID, auth.Secret(r.Value.Secret))
			if err == nil || errors.Is(err, ErrRefused) {
				break
			}
			m.opts.Logger.Info("the parent is not told that this cluster has left", "master", master, "error", err)
		}
	}
	m.opts.Tell("ParentLeft", "", "this cluster has left its parent "+r.Value.Name)
	return nil
}

// keepParent keeps a session with the parent, if there is one.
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
		if m.setLink(link{trouble: err.Error()}) { // the card has that line already
			level = slog.LevelDebug
		}
		m.opts.Logger.Log(ctx, level, "the parent cluster is not reached", "parent", r.Value.Name, "error", err)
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

// whileParent keeps one session until it ends, or until the cluster has another parent.
func (m *Manager) whileParent(ctx context.Context, p parent) (moved bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- m.call(ctx, p) }()
	select {
	case err = <-ended:
	case <-m.moved:
		moved = true
		cancel()
		err = <-ended
	}
	cancel()
	return moved, err
}

// call dials the parent's masters in turn, and answers the first that takes the session.
func (m *Manager) call(ctx context.Context, p parent) error {
	own, ok := m.opts.Cluster()
	if !ok {
		return errors.New("the record of this cluster cannot be read")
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
		m.opts.Logger.Info("the parent cluster is connected", "parent", p.Name, "master", master)
		m.saveMasters(ctx, p, masters)
		return serve(ctx, conn, m.handler())
	}
	return first
}

// saveMasters stores where the parent's masters are now.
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
		m.opts.Logger.Warn("the new masters of the parent cluster are not kept", "error", err)
	}
}

// handler is what the parent can ask for.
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

// streamSummary sends a summary of this cluster, and again whenever it has changed.
func (m *Manager) streamSummary(w http.ResponseWriter, r *http.Request) {
	rc, budget := http.NewResponseController(w), rate.NewLimiter(rate.Every(summaryEvery), summaryBurst)
	for last := []byte(nil); ; {
		now := m.summary()
		if !bytes.Equal(now, last) {
			if budget.Wait(r.Context()) != nil {
				return
			}
			last = m.summary()
			if _, err := w.Write(last); err != nil || rc.Flush() != nil {
				return
			}
		}
		if !wake.Sleep(r.Context(), summaryRate) || !loop.Wait(r.Context(), m.news, 0) { // changes come together
			return
		}
	}
}

// summary is a line of JSON.
func (m *Manager) summary() []byte {
	s := m.opts.Summary()
	if p, ok := m.parent.Get(parentKey); ok {
		s.ParentApps = p.Value.Apps
	}
	line, err := json.Marshal(s)
	if err != nil {
		panic(err) // a struct of plain values
	}
	return append(line, '\n')
}
