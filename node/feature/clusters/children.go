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
	maxChildren = 100
	// maxSummary is the maximum size in bytes of a child's summary.
	maxSummary = 64 << 10
	// writeTimeout limits the write of a child's latest summary. The summary is stored when the session ends and, in
	// case the leader crashes, every rememberEvery while new summaries arrive.
	writeTimeout  = 5 * time.Second
	rememberEvery = 10 * time.Minute
	// summaryRate is the minimum interval between summaries. Further ones stay buffered in the connection.
	summaryRate = time.Second
)

// session is the connection from one child.
type session struct {
	conn *heardConn
	http *http.ClientConn
	// summary is the latest summary, or nil before the first one arrives.
	summary *workload.ClusterSummary
	// news signals that the child may need a delivery.
	news chan struct{}
}

// RoundTrip sends a request to the child. If the connection accepts no more requests, it is closed, so that the child
// reconnects. The stream of summaries would otherwise keep it open forever.
func (s *session) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := s.http.RoundTrip(r)
	if err != nil && r.Context().Err() == nil && s.http.Available() == 0 && s.http.InFlight() < maxRequests {
		_ = s.conn.Close()
	}
	return res, err
}

// heardConn records when data was last received, including ping replies.
type heardConn struct {
	net.Conn
	at atomic.Int64 // Unix time in nanoseconds
}

func (c *heardConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.at.Store(time.Now().UnixNano())
	}
	return n, err
}

func (m *manager) registerCluster(
	ctx context.Context, _ auth.Principal, r workload.ClusterRegistration,
) (a workload.ClusterAdmission, err error) {
	err = loop.Retry(func() (err error) {
		a, err = m.tryRegister(ctx, r)
		return err
	}, store.ErrConflict, store.ErrNotFound)
	return a, err
}

// tryRegister makes one attempt, which fails if the token or any child changes concurrently.
func (m *manager) tryRegister(ctx context.Context, r workload.ClusterRegistration) (workload.ClusterAdmission, error) {
	none := workload.ClusterAdmission{}
	own, ok := m.own()
	if !ok {
		return none, errors.New("cannot read the cluster record")
	}
	spendToken, err := m.checkToken(ctx, r.Token)
	if err != nil {
		return none, err
	}
	_, hexErr := hex.DecodeString(r.Credential)
	if hexErr != nil || len(r.Credential) != len(auth.HashSecret("")) || r.ID == "" {
		return none, fmt.Errorf("join cluster: %w: malformed ID or credential", topology.ErrInvalid)
	}
	r.Name = cmp.Or(r.Name, m.name(r.ID))
	if err := topology.ValidateName(r.Name); err != nil {
		return none, fmt.Errorf("join cluster: %w: %w", topology.ErrInvalid, err)
	}
	if r.ID == own.ID {
		return none, fmt.Errorf("%w: cluster %s cannot be its own parent", topology.ErrInvalid, own.Name)
	}
	if p, ok := m.parent.Get(parentKey); ok {
		return none, fmt.Errorf("%w: cluster %s is itself a child of %s: join that cluster instead",
			topology.ErrTransition, own.Name, p.Value.Name)
	}
	if err := checkLabels(r.Labels); err != nil {
		return none, err
	}
	if err := m.h.Fresh(ctx); err != nil {
		return none, err
	}
	seen := m.children.Seen()
	for _, c := range m.children.All() {
		if c.Value.Name == r.Name && c.Key != r.ID {
			return none, fmt.Errorf("%w: %s has a child cluster named %s: "+
				"choose another name with --name, or run `piccolo cluster rm %s` on the parent",
				store.ErrExists, own.Name, r.Name, r.Name)
		}
	}
	before, _ := m.children.Get(r.ID)
	if r.Labels == nil { // a rejoining cluster keeps its labels
		r.Labels = before.Value.Labels
	}
	c := child{
		Name:       r.Name,
		Credential: r.Credential,
		Labels:     r.Labels,
		Epoch:      m.h.Epoch().Number,
		JoinedAt:   m.h.Now(),
		HeardAt:    before.Value.HeardAt,
		Summary:    before.Value.Summary,
	}
	ops, err := records.Writer{}.Ops(ctx, m.children.Unchanged(seen), m.children.Put(r.ID, before.Revision, c))
	if err != nil {
		return none, err
	}
	revision, err := m.h.Store.Commit(ctx, append(ops, spendToken)...)
	if err == nil {
		err = m.children.Wait(ctx, revision)
	}
	if err != nil {
		return none, err
	}
	m.h.Event(workload.Event{Kind: "ClusterJoined", Message: "cluster " + r.Name + " joined as a child"})
	return workload.ClusterAdmission{ID: own.ID, Name: own.Name, Masters: m.masters(), As: r.Name}, nil
}

// checkToken validates a cluster join token and returns the operation that spends it.
func (m *manager) checkToken(ctx context.Context, text string) (store.Op, error) {
	none := store.Op{}
	token, err := auth.ParseJoinToken(text)
	if err != nil {
		return none, fmt.Errorf("%w: %w", auth.ErrDenied, err)
	}
	r, spend, err := m.h.JoinToken(ctx, token.ID)
	if errors.Is(err, store.ErrNotFound) {
		return none, fmt.Errorf("%w: unknown token %s: tokens are single-use; "+
			"run `piccolo cluster token` to create a new one", auth.ErrDenied, token.ID)
	} else if err != nil {
		return none, err
	}
	if err = r.Check(token, auth.RoleCluster, m.h.Now()); errors.Is(err, auth.ErrTokenRole) {
		err = fmt.Errorf("%w: run `piccolo cluster token` to create a cluster token", err)
	}
	return spend, err
}

// masters returns this cluster's masters as host:port.
func (m *manager) masters() []string {
	var out []string
	for _, n := range m.h.Masters() {
		out = append(out, workload.HostPort(n.IP, n.APIPort))
	}
	return out
}

func (m *manager) listClusters(_ context.Context, p auth.Principal, _ op.None) (api.RelatedClusters, error) {
	return api.RelatedClusters{Parent: m.parentState(), Children: m.h.Cluster.VisibleChildren(p, m.childStates())}, nil
}

func (m *manager) getCluster(_ context.Context, p auth.Principal, name string) (workload.ChildCluster, error) {
	children := m.h.Cluster.VisibleChildren(p, m.childStates())
	i := slices.IndexFunc(children, func(c workload.ChildCluster) bool { return c.Name == name || c.ID == name })
	if i < 0 {
		return workload.ChildCluster{}, noCluster(name)
	}
	return children[i], nil
}

func noCluster(name string) error {
	return api.NotFoundf("child cluster %q not found", topology.Shorten(name)).
		WithHint("run `piccolo cluster ls` to list the clusters")
}

// childStates returns the child clusters with their latest summaries, sorted by name.
func (m *manager) childStates() []workload.ChildCluster {
	m.mu.Lock()
	open := maps.Clone(m.sessions)
	m.mu.Unlock()
	out := []workload.ChildCluster{}
	for _, r := range m.children.All() {
		c := workload.ChildCluster{
			ID:       r.Key,
			Name:     r.Value.Name,
			Labels:   r.Value.Labels,
			JoinedAt: r.Value.JoinedAt,
			AsOf:     r.Value.HeardAt,
			Summary:  r.Value.Summary,
		}
		if s := open[r.Key]; s != nil {
			c.Connected = true
			c.AsOf = time.Time{}
			if summary := m.lastSummary(s); summary != nil {
				c.Summary = *summary
			}
		}
		out = append(out, c)
	}
	lean.SortFunc(out, func(a, b workload.ChildCluster) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func (m *manager) lastSummary(s *session) *workload.ClusterSummary {
	m.mu.Lock()
	defer m.mu.Unlock()
	return s.summary
}

// liveSummary returns the latest summary of a connected child, or nil.
func (m *manager) liveSummary(id string) *workload.ClusterSummary {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.sessions[id]; s != nil {
		return s.summary
	}
	return nil
}

// find looks up a child by name or ID.
func (m *manager) find(name string) (store.Record[child], error) {
	for _, r := range m.children.All() {
		if r.Value.Name == name || r.Key == name {
			return r, nil
		}
	}
	return store.Record[child]{}, noCluster(name)
}

func (m *manager) removeCluster(ctx context.Context, _ auth.Principal, name string) error {
	return m.RemoveChild(ctx, name)
}

// RemoveChild removes a child cluster and rejects its future connections. Its apps keep running.
func (m *manager) RemoveChild(ctx context.Context, name string) error {
	r, err := m.find(name)
	if err != nil {
		return err
	}
	if err := m.children.Remove(ctx, r.Key); err != nil {
		return err
	}
	m.h.Event(workload.Event{Kind: "ClusterRemoved", Message: "child cluster " + r.Value.Name + " was removed"})
	return nil
}

func checkLabels(labels map[string]string) error {
	if err := topology.ValidateLabels(labels); err != nil {
		return fmt.Errorf("label cluster: %w: %w", topology.ErrInvalid, err)
	}
	if _, ok := labels["name"]; ok {
		return fmt.Errorf("label cluster: %w: the label \"name\" is reserved for the cluster's name",
			topology.ErrInvalid)
	}
	return nil
}

func (m *manager) patchCluster(
	ctx context.Context, p auth.Principal, r api.ClusterChange,
) (workload.ChildCluster, error) {
	if err := m.label(ctx, r.Cluster, r.Patch.Labels); err != nil {
		return workload.ChildCluster{}, err
	}
	return api.GetCluster.Run(ctx, m.h.Router, p, r.Cluster)
}

// label updates a child's labels. A nil value removes the label.
func (m *manager) label(ctx context.Context, name string, labels map[string]*string) error {
	r, err := m.find(name)
	if err != nil {
		return err
	}
	_, err = m.children.Update(ctx, records.Writer{}, r.Key, func(c *child) error {
		c.Labels = maps.Clone(c.Labels)
		c.Epoch = m.h.Epoch().Number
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
	return err
}

// childChanged closes the session of a child that was removed or has rejoined.
func (m *manager) childChanged(id string, old, new *child) {
	if old != nil && (new == nil || new.Credential != old.Credential) {
		m.mu.Lock()
		s := m.sessions[id]
		maps.DeleteFunc(m.given, func(key [2]string, _ attempt) bool { return key[0] == id })
		m.mu.Unlock()
		if s != nil {
			_ = s.conn.Close()
		}
	}
	if old == nil || new == nil || old.Name != new.Name {
		m.h.TopologyChanged()
	}
	m.wakeSessions() // the labels may have changed
}

// Admit authenticates a child that wants to open a session, and returns the current masters.
func (m *manager) Admit(id string, credential auth.Secret) (masters []string, err error) {
	r, ok := m.children.Get(id)
	if !ok || !auth.Verify(r.Value.Credential, credential) {
		return nil, fmt.Errorf("%w: unknown cluster or wrong credential", auth.ErrDenied)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sessions == nil {
		return nil, fmt.Errorf("accept child cluster session: %w", store.ErrNotLeader)
	}
	return m.masters(), nil
}

// Hold runs the session of an admitted child until the connection closes.
func (m *manager) Hold(ctx context.Context, id string, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	heard := &heardConn{Conn: conn}
	heard.at.Store(time.Now().UnixNano())
	over, err := requests(ctx, heard)
	if err != nil {
		m.h.Logger.Info("cannot send requests to child cluster", "cluster", m.name(id), "error", err)
		return
	}
	s := &session{conn: heard, http: over, news: make(chan struct{}, 1)}
	m.mu.Lock()
	if m.sessions == nil {
		m.mu.Unlock()
		return
	}
	if before := m.sessions[id]; before != nil {
		_ = before.conn.Close() // the child reconnected, so the old connection is dead
	}
	m.sessions[id] = s
	// The child may have been restored from a backup.
	maps.DeleteFunc(m.given, func(key [2]string, a attempt) bool { return key[0] == id && a.refusal == "" })
	m.mu.Unlock()
	name := m.name(id)
	m.h.Logger.Info("child cluster connected", "cluster", name)
	m.h.TopologyChanged()
	defer m.h.TopologyChanged()
	var giving sync.WaitGroup
	giving.Go(func() { m.deliver(ctx, id, s) })
	err = m.listen(ctx, id, s)
	cancel()
	giving.Wait()
	m.mu.Lock()
	next := m.sessions[id]
	if next == s {
		delete(m.sessions, id)
	}
	m.mu.Unlock()
	if next != s && next != nil { // the child has reconnected
		return
	}
	m.h.Logger.Info("child cluster disconnected", "cluster", name, "error", err)
	if m.name(id) != "" { // otherwise the child was removed
		m.saveChild(context.WithoutCancel(ctx), id, s)
	}
}

// name returns a child's name, or "" if the child does not exist.
func (m *manager) name(id string) string {
	r, _ := m.children.Get(id)
	return r.Value.Name
}

// listen receives the child's stream of summaries.
func (m *manager) listen(ctx context.Context, id string, s *session) error {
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
		return fmt.Errorf("unexpected response %s", res.Status)
	}
	body := &io.LimitedReader{R: res.Body}
	for lines := json.NewDecoder(body); ; {
		body.N = maxSummary
		summary := new(workload.ClusterSummary)
		if err := lines.Decode(summary); err != nil {
			return err
		}
		m.mu.Lock()
		s.summary = summary
		m.mu.Unlock()
		wake.Up(s.news)
		m.h.Changed() // for the alerts and the trials
		if r, ok := m.children.Get(id); ok && m.h.Now().Sub(r.Value.HeardAt) > rememberEvery {
			m.saveChild(ctx, id, s)
		}
		if !wake.Sleep(ctx, summaryRate) {
			return ctx.Err()
		}
	}
}

// saveChild stores a child's latest summary, so that the next leader has it even if the child stays disconnected.
func (m *manager) saveChild(ctx context.Context, id string, s *session) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	summary := m.lastSummary(s)
	_, err := m.children.Update(ctx, records.Writer{}, id, func(c *child) error {
		c.HeardAt = m.h.Now().Add(-time.Since(time.Unix(0, s.conn.at.Load())))
		if summary != nil {
			c.Summary = *summary
		}
		return nil
	})
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		m.h.Logger.Warn("cannot store child cluster summary", "cluster", m.name(id), "error", err)
	}
}

func (m *manager) endSessions() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sessions {
		_ = s.conn.Close()
	}
	m.sessions = nil
}

// userOf returns p's user name in a child cluster.
func userOf(p auth.Principal) string {
	if p.Kind == auth.KindAdmin || p.Kind == auth.KindUser {
		return p.ID
	}
	return p.String()
}

// Reach implements api.Children.
func (m *manager) Reach(p auth.Principal, name string) (http.RoundTripper, string, error) {
	r, err := m.find(name)
	if err != nil {
		return nil, "", err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.sessions[r.Key]; s != nil {
		return s, userOf(p), nil
	}
	lastSeen := "never seen"
	if at := r.Value.HeardAt; !at.IsZero() {
		lastSeen = "last seen at " + at.UTC().Format(time.RFC3339)
	}
	return nil, "", fmt.Errorf("cluster %s is %w: %s", r.Value.Name, topology.ErrNotConnected, lastSeen)
}
