package resttest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// State is what the cluster knows and what was done to it.
type State struct {
	mu     sync.Mutex
	nodes  []topology.Node
	topo   topology.ClusterTopology
	tokens []auth.JoinRecord
	admins []auth.APIRecord
	asOf   *time.Time
	audit  []auth.AuditEntry
	self   api.SelfStatus
	left   bool
	// panics makes every question for nodes panic.
	panics bool
	// blocked is closed to let a blocked Containers go on; nil for none.
	blocked chan struct{}
	entered chan struct{}
}

func newState(master, sub string, live bool) *State {
	node := func(id, name string, role topology.Role, ip string, port int) topology.Node {
		return topology.Node{ID: id, Name: name, IP: ip, Role: role, Status: topology.StatusReady, CreatedAt: At(), StatusSince: At(),
			Version: "v0.1.0", Platform: topology.Platform{OS: "linux", Arch: "arm64"}, GossipPort: 7946, APIPort: port,
			Resources: topology.Resources{CPU: 4, Memory: 1024, Disk: 32}}
	}
	heart := At()
	warm := 48.5
	board := node(sub, "board", topology.RoleSub, "10.0.0.2", 0)
	board.LastHeartbeat, board.Usage = &heart, &topology.Usage{At: heart, CPUPercent: 1.5, Temperature: &warm}
	s := &State{
		nodes: []topology.Node{node(master, "main", topology.RoleMaster, "10.0.0.1", 7443), board},
		topo: topology.ClusterTopology{ID: "c-1", Name: "home", Type: topology.TypeBasic, MasterNodes: []string{"main"}, SubNodes: []string{"board"},
			Config: topology.DefaultConfig(), Revision: 7},
		self: api.SelfStatus{ID: master, Name: "main", Role: topology.RoleMaster, Version: "v0.1.0", Mode: "Online", Attached: true, Since: At(), StartedAt: At(), CertificateExpires: At().Add(90 * 24 * time.Hour)},
	}
	if !live {
		at := At().Add(123 * time.Millisecond)
		s.asOf = &at
		s.self.ID, s.self.Name, s.self.Role, s.self.Mode, s.self.Attached, s.self.Master = sub, "board", topology.RoleSub, "Offline", false, "10.0.0.1:7443"
	}
	return s
}

// Panic makes every later question for nodes panic.
func (s *State) Panic() { s.mu.Lock(); defer s.mu.Unlock(); s.panics = true }

// Block makes every later question for containers wait until release is
// called. entered tells that one waits.
func (s *State) Block() (entered <-chan struct{}, release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocked, s.entered = make(chan struct{}), make(chan struct{}, 1)
	return s.entered, sync.OnceFunc(func() { close(s.blocked) })
}

// Left reports whether the node was told to leave.
func (s *State) Left() bool { s.mu.Lock(); defer s.mu.Unlock(); return s.left }

// Audit returns what was recorded.
func (s *State) Audit() []auth.AuditEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.audit)
}

// Nodes of the cluster.
func (s *State) Nodes() []topology.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.panics {
		panic("secret inside: nodes are broken")
	}
	out := make([]topology.Node, len(s.nodes))
	for i, n := range s.nodes {
		out[i] = n.Clone()
	}
	return out
}

// Containers of the board: one, and none on the master.
func (s *State) Containers(node string) []workload.Container {
	s.mu.Lock()
	board, blocked, entered := s.nodes[1].ID, s.blocked, s.entered
	s.mu.Unlock()
	if blocked != nil {
		entered <- struct{}{}
		<-blocked
	}
	if node != "" && node != board {
		return nil
	}
	started := At()
	return []workload.Container{{ID: "c0ffee", Name: "web", Image: "localhost/app:1", State: "running", CreatedAt: At(), StartedAt: &started, Node: board, NodeName: "board",
		Labels: map[string]string{workload.LabelApp: "shop", workload.LabelService: "web", workload.LabelSlot: "1"}}}
}

// Topology of the cluster.
func (s *State) Topology() topology.ClusterTopology { s.mu.Lock(); defer s.mu.Unlock(); return s.topo }

// Alerts that stand: one.
func (s *State) Alerts() []workload.Alert {
	return []workload.Alert{{ID: "a-1", Kind: "clock", Severity: workload.SeverityWarning, Message: "the clock is 2 s off", RaisedAt: At()}}
}

// AcknowledgeAlert knows no alert that is over.
func (s *State) AcknowledgeAlert(_ context.Context, id string) error {
	if id != "a-1" {
		return store.ErrNotFound
	}
	return topology.ErrTransition
}

// AsOf is nil where the cluster is live.
func (s *State) AsOf() *time.Time { return s.asOf }

// ContainerStats of the one container.
func (s *State) ContainerStats(context.Context, string) (map[string]workload.ContainerStats, error) {
	return map[string]workload.ContainerStats{"c0ffee": {CPUPercent: 12.5, MemoryBytes: 1 << 20}}, nil
}

func (s *State) find(id string) int {
	return slices.IndexFunc(s.nodes, func(n topology.Node) bool { return n.ID == id })
}

// EditNode changes one node.
func (s *State) EditNode(_ context.Context, id string, edit func(*topology.Node) error) (topology.Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(id)
	if i < 0 {
		return topology.Node{}, store.ErrNotFound
	}
	n := s.nodes[i].Clone()
	if err := edit(&n); err != nil {
		return n, err
	}
	s.nodes[i] = n
	return n.Clone(), nil
}

// SetRole changes one node's role.
func (s *State) SetRole(ctx context.Context, id string, role topology.Role) (topology.Node, error) {
	return s.EditNode(ctx, id, func(n *topology.Node) error { n.Role = role; return nil })
}

// SignalNode changes one node's state.
func (s *State) SignalNode(_ context.Context, id string, signal topology.Signal, _ string) (topology.Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(id)
	if i < 0 {
		return topology.Node{}, store.ErrNotFound
	}
	n, err := topology.Apply(s.nodes[i], signal, s.nodes[i].Reasons, At())
	if err != nil {
		return n, err
	}
	s.nodes[i] = n
	return n.Clone(), nil
}

// PutTopology replaces the topology.
func (s *State) PutTopology(_ context.Context, t topology.ClusterTopology) (topology.ClusterTopology, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.Revision != 0 && t.Revision != s.topo.Revision {
		return t, store.ErrConflict
	}
	t.MasterNodes, t.SubNodes, t.Revision = s.topo.MasterNodes, s.topo.SubNodes, s.topo.Revision+1
	s.topo = t
	return t, nil
}

// Record keeps an entry of the audit.
func (s *State) Record(e auth.AuditEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.audit = append(s.audit, e)
}

// CreateToken keeps a token.
func (s *State) CreateToken(_ context.Context, r auth.JoinRecord) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tokens = append(s.tokens, r)
	return nil
}

// ListTokens lists the tokens.
func (s *State) ListTokens(context.Context) ([]auth.JoinRecord, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.tokens), nil
}

// DeleteToken removes a token.
func (s *State) DeleteToken(_ context.Context, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := len(s.tokens)
	if s.tokens = slices.DeleteFunc(s.tokens, func(r auth.JoinRecord) bool { return r.ID == id }); len(s.tokens) == was {
		return store.ErrNotFound
	}
	return nil
}

// MuteAlert does nothing.
func (s *State) MuteAlert(context.Context, alerting.Silence) error { return nil }

// CreateAdminToken keeps an administrator's token.
func (s *State) CreateAdminToken(_ context.Context, r auth.APIRecord) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.admins = append(s.admins, r)
	return nil
}

// ListAdminTokens lists the administrators' tokens.
func (s *State) ListAdminTokens(context.Context) ([]auth.APIRecord, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.admins), nil
}

// DeleteAdminToken removes an administrator's token.
func (s *State) DeleteAdminToken(_ context.Context, id string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := len(s.admins)
	if s.admins = slices.DeleteFunc(s.admins, func(r auth.APIRecord) bool { return r.ID == id }); len(s.admins) == was {
		return store.ErrNotFound
	}
	return nil
}

type self struct{ s *State }

func (x self) Status() api.SelfStatus { return x.s.self }

func (x self) Leave(context.Context) error {
	x.s.mu.Lock()
	defer x.s.mu.Unlock()
	x.s.left = true
	return nil
}

type enrolment struct{ s *State }

func (enrolment) Register(_ context.Context, _ string, r workload.Registration) (workload.Admission, error) {
	if r.Token != Registration().Token {
		return workload.Admission{}, auth.ErrUnauthenticated
	}
	return workload.Admission{NodeID: r.NodeID, Name: r.Name, Status: topology.StatusInitializing, Certificate: []byte("cert"), CA: []byte("ca"), MasterTime: At(),
		Keyring: workload.Keyring{Keys: [][]byte{{1}}}, Plan: workload.Plan{Node: r.NodeID, Revision: 1, Name: r.Name}}, nil
}

func (enrolment) Renew(context.Context, string, string, []byte) (certificate, ca []byte, err error) {
	return nil, nil, store.ErrNotFound
}

func (enrolment) Leave(context.Context, string, string) error { return nil }

// Drain would move one instance.
func (s *State) Drain(string) ([]placement.DrainStep, error) {
	return []placement.DrainStep{{Instance: "shop-web-1-0123abcd", App: "shop", Service: "web", Slot: "1", Action: placement.DrainMoves, ToName: "main"}}, nil
}

// NodePlan of a node that keeps its own plan, of revision 7.
func (s *State) NodePlan(_ context.Context, id string) (workload.NodePlan, error) {
	return workload.NodePlan{Node: id, Name: "board", Revision: 1000, Applied: 7, Contested: true, Same: 2,
		Start: []workload.PlanChange{{Instance: "old-web-1-0badcafe", App: "old", Service: "web", Image: "localhost/app:1"}}, Stop: []workload.PlanChange{}}, nil
}

// AcceptPlan gives up plan 7.
func (s *State) AcceptPlan(_ context.Context, id string, own int64) (topology.Node, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.nodes[s.find(id)]
	if own != 7 {
		return n, topology.ErrTransition
	}
	n.Supersedes = own
	return n, nil
}

// SealedPlans has none to carry.
func (s *State) SealedPlans(context.Context, string, string, map[string]int64) ([][]byte, bool, error) {
	return nil, false, nil
}

// Streams is a node that has written one line, and goes on for ever where it is
// followed. As a command it writes what it reads and ends with the exit code 3,
// but for "hang", which does nothing for ever.
type Streams struct{}

// OpenStream serves a request.
func (Streams) OpenStream(_ context.Context, _ string, r workload.StreamRequest) (workload.Wire, error) {
	mine, theirs := stream.Pipe()
	go func() { // ends with the wire
		c := stream.NewConn(mine)
		defer func() { _ = c.Close() }()
		end := workload.StreamEnd{}
		switch {
		case r.Logs != nil:
			b, err := json.Marshal(workload.LogLine{Time: At(), Stream: "stdout", Text: "hello"})
			if err != nil || c.Write(workload.PieceStdout, append(b, '\n')) != nil {
				return
			}
			if r.Logs.Follow {
				<-c.Done()
			}
		case r.Free != "":
		case r.Exec.Command[0] == "hang":
			<-c.Done()
		default:
			end.ExitCode = 3
			if err := echo(c); err != nil {
				return
			}
		}
		_ = c.End(end)
		<-c.Done()
	}()
	return theirs, nil
}

func echo(c *stream.Conn) error {
	for {
		p, err := c.Next()
		switch {
		case err != nil:
			return err
		case p.Kind == workload.PieceClosed:
			return nil
		case p.Kind == workload.PieceStdin:
			if err := c.Write(workload.PieceStdout, p.Data); err != nil {
				return err
			}
		}
	}
}

// Recipient is the public half of a recovery key.
const Recipient = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"

// Backups keeps nothing.
type Backups struct {
	// Prepared is what Prepare gives: its bytes, and how writing them ends.
	Prepared string
	Broken   error
	Refusal  error
}

// List tells of one of each.
func (b *Backups) List(context.Context) (workload.Backups, error) {
	return workload.Backups{
		Key:       &workload.RecoveryKey{Recipient: Recipient, CreatedAt: At()},
		Snapshots: []workload.Snapshot{{Path: "/var/lib/piccolo/snapshots/1.db", Revision: 7, Time: At(), Bytes: 100}},
		Held:      []workload.HeldBackup{{Held: workload.Held{Revision: 7, Epoch: 1, Time: At(), Bytes: 300, Recipient: Recipient}, Node: "n-0123456789ab", NodeName: "board"}},
	}, nil
}

// Prepare gives what is to be given.
func (b *Backups) Prepare(context.Context) (api.Bundle, error) {
	if b.Refusal != nil {
		return nil, b.Refusal
	}
	return bundle{b.Prepared, b.Broken}, nil // it may be written when the test has gone on
}

// SetKey takes every key.
func (b *Backups) SetKey(_ context.Context, recipient string, _ bool) (workload.RecoveryKey, error) {
	return workload.RecoveryKey{Recipient: recipient, CreatedAt: At()}, b.Refusal
}

type bundle struct {
	prepared string
	broken   error
}

func (x bundle) Close() error { return nil }
func (x bundle) Write(w io.Writer) (backup.Info, error) {
	_, err := io.WriteString(w, x.prepared)
	return backup.Info{}, errors.Join(err, x.broken)
}
