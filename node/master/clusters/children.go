package clusters

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// maxChildren of one parent.
	maxChildren = 100
	// maxSummary bounds what one child tells of itself, in bytes.
	maxSummary = 64 << 10
	// writeTimeout bounds the note of what a child has told last. It is made when a session ends, and of a long one each
	// rememberEvery, if there is news: a leader that dies notes nothing.
	writeTimeout  = 5 * time.Second
	rememberEvery = 10 * time.Minute
	// summaryRate is the time between two summaries at least: others wait in the connection.
	summaryRate = time.Second
)

// session is the connection of one child.
type session struct {
	conn *heardConn
	http *http.ClientConn
	// summary is the newest, nil before the first one.
	summary *workload.ClusterSummary
	// news: it may have to be given other apps.
	news chan struct{}
}

// heardConn knows when something came last, an answer to a ping, too.
type heardConn struct {
	net.Conn
	at atomic.Int64 // in ns
}

func (c *heardConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.at.Store(time.Now().UnixNano())
	}
	return n, err
}

// Register makes a cluster a child of this one.
func (m *Manager) Register(ctx context.Context, r workload.ClusterRegistration) (a workload.ClusterAdmission, err error) {
	err = loop.Retry(func() (err error) {
		a, err = m.tryRegister(ctx, r)
		return err
	}, store.ErrConflict, store.ErrNotFound)
	return a, err
}

// tryRegister fails if the token or any child has changed meanwhile.
func (m *Manager) tryRegister(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	none := workload.ClusterAdmission{}
	own, ok := m.opts.Cluster()
	if !ok {
		return none, errors.New("the record of this cluster cannot be read")
	}
	if err := topology.Understood(m.opts.Masters(), 1, "a child cluster"); err != nil {
		return none, err
	}
	token, err := m.checkToken(ctx, r.Token)
	if err != nil {
		return none, err
	}
	if _, err := hex.DecodeString(r.Credential); err != nil || len(r.Credential) != len(auth.HashSecret("")) || r.ID == "" {
		return none, fmt.Errorf("join cluster: %w: its id or credential is not one", topology.ErrInvalid)
	}
	if err := topology.ValidateName(r.Name); err != nil {
		return none, fmt.Errorf("join cluster: %w: %w", topology.ErrInvalid, err)
	}
	if r.ID == own.ID {
		return none, fmt.Errorf("%w: cluster %s cannot be its own parent", topology.ErrInvalid, own.Name)
	}
	if p, ok := m.parent.Get(parentKey); ok {
		return none, fmt.Errorf("%w: cluster %s has a parent itself, %s: join that one", topology.ErrTransition, own.Name, p.Value.Name)
	}
	if err := checkLabels(r.Labels); err != nil {
		return none, err
	}
	if err := m.opts.Fresh(ctx); err != nil {
		return none, err
	}
	seen := m.children.Seen()
	for _, c := range m.children.All() {
		if c.Value.Name == r.Name && c.Key != r.ID {
			return none, fmt.Errorf("%w: another cluster of %s is called %s: choose a name with --name, or remove that one there with `piccolo cluster rm %s`", store.ErrExists, own.Name, r.Name, r.Name)
		}
	}
	before, again := m.children.Get(r.ID)
	if len(m.children.All()) >= maxChildren && !again {
		return none, fmt.Errorf("%w: it has %d clusters, which is the most", topology.ErrClusterFull, maxChildren)
	}
	if r.Labels == nil { // it joins again
		r.Labels = before.Value.Labels
	}
	c := child{Name: r.Name, Credential: r.Credential, Labels: r.Labels, Epoch: m.opts.Epoch, JoinedAt: m.opts.Now(), HeardAt: before.Value.HeardAt, Summary: before.Value.Summary}
	err = m.children.Commit(ctx, m.opts.Tokens.OpDelete(token.Key, token.Revision), m.children.Collection.OpCheckAll(seen), m.children.OpPut(r.ID, before.Revision, c))
	if err != nil {
		return none, err
	}
	m.opts.Tell("ClusterJoined", "", "cluster "+r.Name+" has joined as a child")
	a := workload.ClusterAdmission{ID: own.ID, Name: own.Name}
	a.Masters = m.masters()
	return a, nil
}

// checkToken finds the record of a token that lets a cluster join.
func (m *Manager) checkToken(ctx context.Context, text string) (store.Record[auth.JoinRecord], error) {
	none := store.Record[auth.JoinRecord]{}
	token, err := auth.ParseJoinToken(text)
	if err != nil {
		return none, fmt.Errorf("%w: %w", auth.ErrDenied, err)
	}
	r, err := m.opts.Tokens.Get(ctx, token.ID)
	if errors.Is(err, store.ErrNotFound) {
		return none, fmt.Errorf("%w: token %s is not known here: each lets one cluster join, and `piccolo cluster token` makes another", auth.ErrDenied, token.ID)
	} else if err != nil {
		return none, err
	}
	if err = r.Value.Check(token, auth.RoleCluster, m.opts.Now()); errors.Is(err, auth.ErrTokenRole) {
		err = fmt.Errorf("%w: `piccolo cluster token` makes one for a cluster", err)
	}
	return r, err
}

// masters of this cluster, as host:port.
func (m *Manager) masters() []string {
	var out []string
	for _, n := range m.opts.Masters() {
		out = append(out, workload.HostPort(n.IP, n.APIPort))
	}
	return out
}

// Children of this cluster, by name, with what they tell now or have told last.
func (m *Manager) Children() []workload.ChildCluster {
	m.mu.Lock()
	open := maps.Clone(m.sessions)
	m.mu.Unlock()
	out := []workload.ChildCluster{}
	for _, r := range m.children.All() {
		c := workload.ChildCluster{ID: r.Key, Name: r.Value.Name, Labels: r.Value.Labels, JoinedAt: r.Value.JoinedAt, AsOf: r.Value.HeardAt, Summary: r.Value.Summary}
		if s := open[r.Key]; s != nil {
			c.Connected, c.AsOf = true, time.Time{}
			if told := m.told(s); told != nil {
				c.Summary = *told
			}
		}
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b workload.ChildCluster) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func (m *Manager) told(s *session) *workload.ClusterSummary {
	m.mu.Lock()
	defer m.mu.Unlock()
	return s.summary
}

// find is a child by its name or id.
func (m *Manager) find(name string) (store.Record[child], error) {
	for _, r := range m.children.All() {
		if r.Value.Name == name || r.Key == name {
			return r, nil
		}
	}
	return store.Record[child]{}, fmt.Errorf("cluster %q: %w", topology.Shorten(name), store.ErrNotFound)
}

// RemoveChild forgets a cluster, and refuses it from then on. What runs there stays.
func (m *Manager) RemoveChild(ctx context.Context, name string) error {
	r, err := m.find(name)
	if err != nil {
		return err
	}
	if err := m.children.Commit(ctx, m.children.Collection.OpDelete(r.Key, store.AnyRevision)); err != nil {
		return err
	}
	m.opts.Tell("ClusterRemoved", "", "cluster "+r.Value.Name+" is no child any more")
	return nil
}

func checkLabels(labels map[string]string) error {
	if err := topology.ValidateLabels(labels); err != nil {
		return fmt.Errorf("label cluster: %w: %w", topology.ErrInvalid, err)
	}
	if _, ok := labels["name"]; ok {
		return fmt.Errorf("label cluster: %w: the label name is the cluster's own name", topology.ErrInvalid)
	}
	return nil
}

// LabelChild changes labels of a child; nil removes one.
func (m *Manager) LabelChild(ctx context.Context, name string, labels map[string]*string) error {
	r, err := m.find(name)
	if err != nil {
		return err
	}
	revision, _, err := m.children.Collection.Modify(ctx, r.Key, func(c *child) error {
		c.Labels, c.Epoch = maps.Clone(c.Labels), m.opts.Epoch
		if c.Labels == nil {
			c.Labels = map[string]string{}
		}
		for key, value := range labels {
			if value == nil {
				delete(c.Labels, key)
				continue
			}
			c.Labels[key] = *value
		}
		return checkLabels(c.Labels)
	})
	if err != nil {
		return err
	}
	return m.children.Wait(ctx, revision)
}

// childChanged ends the session of a cluster that was removed, or has joined anew.
func (m *Manager) childChanged(id string, old, new *child) {
	if old != nil && (new == nil || new.Credential != old.Credential) {
		m.mu.Lock()
		s := m.sessions[id]
		m.mu.Unlock()
		if s != nil {
			_ = s.conn.Close()
		}
	}
	if old == nil || new == nil || old.Name != new.Name {
		m.opts.Changed()
	}
	m.appChanged("", nil, nil) // its labels may be others
}

// Admit says whether a child may open its session, and which masters there are now.
func (m *Manager) Admit(id string, credential auth.Secret) (masters []string, err error) {
	r, ok := m.children.Get(id)
	if !ok || !auth.Verify(r.Value.Credential, credential) {
		return nil, fmt.Errorf("%w: no cluster with this credential is known here", auth.ErrDenied)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sessions == nil {
		return nil, fmt.Errorf("take the session of a cluster: %w", store.ErrNotLeader)
	}
	return m.masters(), nil
}

// Hold keeps the session of a child that was admitted until its connection ends.
func (m *Manager) Hold(ctx context.Context, id string, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	heard := &heardConn{Conn: conn}
	heard.at.Store(time.Now().UnixNano())
	over, err := requests(ctx, heard)
	if err != nil {
		m.opts.Logger.Info("a child cluster does not take requests", "cluster", m.name(id), "error", err)
		return
	}
	s := &session{conn: heard, http: over, news: make(chan struct{}, 1)}
	m.mu.Lock()
	if m.sessions == nil {
		m.mu.Unlock()
		return
	}
	if before := m.sessions[id]; before != nil {
		_ = before.conn.Close() // the child knows better that it is lost
	}
	m.sessions[id] = s
	maps.DeleteFunc(m.given, func(key [2]string, a attempt) bool { return key[0] == id && a.refusal == "" }) // it may have been restored
	m.mu.Unlock()
	name := m.name(id)
	m.opts.Logger.Info("a child cluster is connected", "cluster", name)
	var giving sync.WaitGroup
	giving.Go(func() { m.handDown(ctx, id, s) })
	err = m.listen(ctx, id, s)
	cancel()
	giving.Wait()
	m.mu.Lock()
	next := m.sessions[id]
	if next == s {
		delete(m.sessions, id)
	}
	m.mu.Unlock()
	if next != s && next != nil { // the child has called again
		return
	}
	m.opts.Logger.Info("a child cluster is not connected any more", "cluster", name, "error", err)
	if m.name(id) != "" { // else it was removed
		m.remember(context.WithoutCancel(ctx), id, s)
	}
}

// name of a child, empty for one that there is not.
func (m *Manager) name(id string) string {
	r, _ := m.children.Get(id)
	return r.Value.Name
}

// listen takes what the child tells of itself.
func (m *Manager) listen(ctx context.Context, id string, s *session) error {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://cluster"+summaryPath, nil)
	if err != nil {
		return err
	}
	res, err := s.http.RoundTrip(q)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("it answers %s", res.Status)
	}
	body := &io.LimitedReader{R: res.Body}
	for lines := json.NewDecoder(body); ; {
		body.N = maxSummary
		told := new(workload.ClusterSummary)
		if err := lines.Decode(told); err != nil {
			return err
		}
		m.mu.Lock()
		s.summary = told
		m.mu.Unlock()
		wake.Up(s.news)
		if r, ok := m.children.Get(id); ok && m.opts.Now().Sub(r.Value.HeardAt) > rememberEvery {
			m.remember(ctx, id, s)
		}
		if !wake.Sleep(ctx, summaryRate) {
			return ctx.Err()
		}
	}
}

// remember notes what a child has told last: it may be away for long, and the next leader has not heard it.
func (m *Manager) remember(ctx context.Context, id string, s *session) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	told := m.told(s)
	_, _, err := m.children.Collection.Modify(ctx, id, func(c *child) error {
		c.HeardAt = m.opts.Now().Add(-time.Since(time.Unix(0, s.conn.at.Load())))
		if told != nil {
			c.Summary = *told
		}
		return nil
	})
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		m.opts.Logger.Warn("what a cluster has told last is not kept", "cluster", m.name(id), "error", err)
	}
}

func (m *Manager) endSessions() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sessions {
		_ = s.conn.Close()
	}
	m.sessions = nil
}

// Reach is the way to the API of a child, by its name or id.
func (m *Manager) Reach(name string) (http.RoundTripper, error) {
	r, err := m.find(name)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.sessions[r.Key]; s != nil {
		return s.http, nil
	}
	heard := "it was never heard"
	if at := r.Value.HeardAt; !at.IsZero() {
		heard = "it was heard last at " + at.UTC().Format(time.RFC3339)
	}
	return nil, fmt.Errorf("cluster %s is %w: %s", r.Value.Name, topology.ErrNotConnected, heard)
}
