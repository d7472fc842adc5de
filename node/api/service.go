package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Options of a Service. Knowledge and Self are always there; the rest is nil
// on a sub, where what needs it is refused with the way to a master.
type Options struct {
	Knowledge      Knowledge
	Freshness      Freshness
	Self           Self
	Figures        Figures
	Administration Administration
	Alerting       Alerting
	Tokens         Tokens
	Enrolment      Enrolment
	Sessions       Sessions
	Plans          Plans
	// Streams is on every node, StreamHub on masters.
	Streams     Streams
	StreamHub   StreamHub
	Masters     Masters
	Recovery    Recovery
	HeldBundles HeldBundles
	AppRecords  Apps
	AppStatus   Work
	// LocalWork and Recorder are on subs only.
	LocalWork  LocalWork
	Recorder   Recorder
	FileStore  Files
	Addresses  Addresses
	ImageIndex Images
	Blobs      Blobs
	// EventHistory is on every node.
	EventHistory EventHistory
	// Backups is on every node.
	Backups Backups
	// These are on masters only.
	Clusters     Clusters
	Audit        Audit
	Users        Users
	Notifier     Notifier
	HostVolumes  HostVolumes
	UsageHistory UsageHistory
	Upgrades     Upgrades
	// Networking is nil where this node takes no part in the cluster's network.
	Networking Networking
	// Fingerprint of the cluster's CA, for join tokens.
	Fingerprint string
	// MasterAddress is the host:port that a join line names now.
	MasterAddress func() string
	// Now is the trusted clock; time.Now where nil.
	Now    func() time.Time
	Logger *slog.Logger
}

// Service is every operation of the API, each once. Its methods may be called
// by many goroutines at once.
type Service struct {
	Options
	// trying lets one dry run plan at a time: each holds a copy of all plans.
	trying sync.Mutex
}

// New checks the options.
func New(o Options) (*Service, error) {
	switch {
	case o.Knowledge == nil:
		return nil, errors.New("api: Knowledge is missing")
	case o.Self == nil:
		return nil, errors.New("api: Self is missing")
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return &Service{Options: o}, nil
}

// IsMaster reports whether this node can change the cluster.
func (s *Service) IsMaster() bool { return s.Administration != nil }

// Nodes lists the nodes that p may see, ordered by name.
func (s *Service) Nodes(ctx context.Context, p auth.Principal) ([]topology.Node, error) {
	if err := s.mayRead(ctx, p, auth.NodesRead); err != nil {
		return nil, err
	}
	nodes := s.Knowledge.Nodes()
	slices.SortFunc(nodes, func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) })
	return nodes, nil
}

// Node returns one node by its id or name.
func (s *Service) Node(ctx context.Context, p auth.Principal, ref string) (topology.Node, error) {
	n, err := s.findFresh(ctx, ref)
	if err != nil {
		if denied := auth.Authorize(p, auth.NodesRead, auth.Cluster()); denied != nil {
			return n, Classify(denied)
		}
		return n, err
	}
	if err := auth.Authorize(p, auth.NodesRead, auth.OwnedBy(n.ID)); err != nil {
		return topology.Node{}, Classify(err)
	}
	return n, nil
}

// RemoveNode takes a node out of the cluster; a pending one is rejected.
func (s *Service) RemoveNode(ctx context.Context, p auth.Principal, ref string) (n topology.Node, err error) {
	ctx, record := s.audit(ctx, p, auth.NodesWrite, "remove node", ref)
	defer record(&err)
	if err := s.authorizeChange(p, auth.NodesWrite); err != nil {
		return n, err
	}
	if n, err = s.findFresh(ctx, ref); err != nil {
		return n, err
	}
	signal := topology.SignalRemove
	if n.Status == topology.StatusPending {
		signal = topology.SignalRejected
	}
	n, err = s.Administration.SignalNode(ctx, n.ID, signal, p.String())
	return n, classified(err)
}

// Containers lists the containers of one node (by id or name) or of all for
// "". With stats the figures of CPU and memory are fetched from the nodes.
func (s *Service) Containers(ctx context.Context, p auth.Principal, ref string, stats bool) ([]workload.Container, error) {
	id := ""
	if ref != "" {
		n, err := s.findFresh(ctx, ref)
		if err != nil {
			if denied := auth.Authorize(p, auth.ContainersRead, auth.Filtered()); denied != nil {
				return nil, Classify(denied) // and nothing of which names there are
			}
			return nil, err
		}
		id = n.ID
	}
	if err := auth.Authorize(p, auth.ContainersRead, auth.Resource{Owner: id, Filtered: true}); err != nil {
		return nil, Classify(err)
	}
	if ref == "" {
		if err := s.fresh(ctx); err != nil {
			return nil, err
		}
	}
	list := visible(p, s.Knowledge.Containers(id), seeContainer)
	slices.SortFunc(list, func(a, b workload.Container) int {
		return strings.Compare(a.NodeName+"\x00"+a.Name, b.NodeName+"\x00"+b.Name)
	})
	if stats {
		s.addStats(ctx, list)
	}
	return list, nil
}

// addStats asks every node that has containers in the list, all at once. A
// node that does not answer in time leaves its containers without figures.
func (s *Service) addStats(ctx context.Context, list []workload.Container) {
	if s.Figures == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	type answer struct {
		node  string
		stats map[string]workload.ContainerStats
	}
	nodes := map[string]bool{}
	for _, c := range list {
		nodes[c.Node] = true
	}
	answers := make(chan answer, len(nodes))
	for id := range nodes {
		go func() {
			stats, err := s.Figures.ContainerStats(ctx, id)
			if err != nil {
				s.Logger.Info("no container figures", "node", id, "error", err)
			}
			answers <- answer{id, stats}
		}()
	}
	for range nodes {
		a := <-answers
		for i := range list {
			if st, ok := a.stats[list[i].ID]; ok && list[i].Node == a.node {
				list[i].Stats = &st
			}
		}
	}
}

// Topology returns the cluster as a whole.
func (s *Service) Topology(ctx context.Context, p auth.Principal) (topology.ClusterTopology, error) {
	if err := s.mayRead(ctx, p, auth.TopologyRead); err != nil {
		return topology.ClusterTopology{}, err
	}
	return s.Knowledge.Topology(), nil
}

// PutTopology replaces name and configuration of the cluster, except the settings named in keep; see UnknownSettings.
func (s *Service) PutTopology(ctx context.Context, p auth.Principal, t topology.ClusterTopology, keep ...string) (_ topology.ClusterTopology, err error) {
	ctx, record := s.audit(ctx, p, auth.TopologyWrite, "apply topology", t.Name)
	defer record(&err)
	if err := s.mayChange(ctx, p, auth.TopologyWrite); err != nil {
		return t, err
	}
	now := s.Knowledge.Topology()
	switch {
	case t.ID != "" && t.ID != now.ID:
		return t, Invalidf("change topology: id %q is not this cluster's (%s) and cannot be changed", t.ID, now.ID)
	case t.MasterNodes != nil && !slices.Equal(t.MasterNodes, now.MasterNodes),
		t.SubNodes != nil && !slices.Equal(t.SubNodes, now.SubNodes):
		return t, Invalidf("change topology: master_nodes and sub_nodes follow from the nodes and cannot be set").
			WithHint("leave them out; nodes come by `piccolo join` and go by `piccolo node rm`")
	case t.ParentCluster != "" && t.ParentCluster != now.ParentCluster, t.ChildClusters != nil && !slices.Equal(t.ChildClusters, now.ChildClusters):
		return t, Invalidf("change topology: parent_cluster and child_clusters need the word of both clusters, and cannot be set here").
			WithHint("leave them out; `piccolo cluster token` at the parent, then `piccolo cluster join`")
	}
	if err := t.Validate(); err != nil {
		return t, Invalidf("change topology: %w", err)
	}
	t.ID, t.Config = now.ID, keepSettings(t.Config, now.Config, keep)
	t, err = s.Administration.PutTopology(ctx, t)
	return t, classified(err)
}

// authorizeChange also refuses what only a master can do, with the way to
// one: on a sub even root lacks the permission, and that is no help.
func (s *Service) authorizeChange(p auth.Principal, action auth.Action) error {
	return s.authorizeOn(p, action, auth.Cluster())
}

// authorizeOn is authorizeChange for what is not the whole cluster's.
func (s *Service) authorizeOn(p auth.Principal, action auth.Action, resource auth.Resource) error {
	err := auth.Authorize(p, action, resource)
	if !s.IsMaster() && (err == nil || p.Kind == auth.KindLocal) {
		return s.refusal(action)
	}
	if p.Kind == auth.KindParent && !p.Confined() && errors.Is(err, auth.ErrDenied) {
		return Classify(fmt.Errorf("%w: only the cluster's own administrators may %s", auth.ErrDenied, refusals()[action])).WithHint("`piccolo login` to one of its masters")
	}
	if p.Kind == auth.KindAdmin && errors.Is(err, auth.ErrDenied) {
		return Classify(fmt.Errorf("%w: only root on a master may %s", auth.ErrDenied, refusals()[action])).WithHint("run the command there")
	}
	return classified(err)
}

// belongs reports whether the cluster has this node and wants to keep it.
func (s *Service) belongs(id string) bool { return s.RoleOf(id) != "" }

// RoleOf is the role that a node has now, whatever its certificate says; empty for one
// that the cluster does not have, or removes.
func (s *Service) RoleOf(id string) topology.Role {
	for _, n := range s.Knowledge.Nodes() {
		if n.ID == id && n.Status != topology.StatusTerminating {
			return n.Role
		}
	}
	return ""
}

// classified is Classify for a plain error result: a nil *Error must not
// become a non-nil error.
func classified(err error) error {
	if err == nil {
		return nil
	}
	return Classify(err)
}

// staleKey marks the context of a call that takes what is known as it is.
type staleKey struct{}

// AllowStale lets the reads of a call answer at once with what this node knows,
// as of Service.AsOf, instead of what is surely the newest.
func AllowStale(ctx context.Context) context.Context {
	return context.WithValue(ctx, staleKey{}, true)
}

func allowsStale(ctx context.Context) bool { return ctx.Value(staleKey{}) != nil }

// AsOf is nil where the reads of this call are live.
func (s *Service) AsOf(ctx context.Context) *time.Time {
	if s.Freshness != nil && !allowsStale(ctx) {
		return nil
	}
	return s.Knowledge.AsOf()
}

// fresh comes before every look at the knowledge that a read answers with or a
// change is decided on: one master sees what another has acknowledged before. A
// sub has only its own knowledge, and says so.
func (s *Service) fresh(ctx context.Context) error {
	if s.Freshness == nil || allowsStale(ctx) {
		return nil
	}
	err := s.Freshness.Fresh(ctx)
	if errors.Is(err, store.ErrNoQuorum) {
		return &Error{Kind: KindUnavailable, Message: fmt.Sprintf("no majority of the masters answers %s", s.Self.Status().Name), Err: err,
			Hint: "`piccolo status` shows what this master knew last; the API does with ?stale=1"}
	}
	return classified(err)
}

// mayRead lets p read what is the cluster's, once what is known is the newest.
func (s *Service) mayRead(ctx context.Context, p auth.Principal, action auth.Action) error {
	return s.mayReadOn(ctx, p, action, auth.Cluster())
}

func (s *Service) mayReadOn(ctx context.Context, p auth.Principal, action auth.Action, resource auth.Resource) error {
	if err := auth.Authorize(p, action, resource); err != nil {
		return Classify(err)
	}
	return s.fresh(ctx)
}

// mayChange is authorizeChange for what is decided on the newest that is known.
func (s *Service) mayChange(ctx context.Context, p auth.Principal, action auth.Action) error {
	return s.mayChangeOn(ctx, p, action, auth.Cluster())
}

func (s *Service) mayChangeOn(ctx context.Context, p auth.Principal, action auth.Action, resource auth.Resource) error {
	if err := s.authorizeOn(p, action, resource); err != nil {
		return err
	}
	return s.fresh(ctx)
}

// findFresh is find among all nodes that there are now.
func (s *Service) findFresh(ctx context.Context, ref string) (topology.Node, error) {
	if err := s.fresh(ctx); err != nil {
		return topology.Node{}, err
	}
	return s.find(ref)
}

// find looks a node up by id, then by name, then by an older name.
func (s *Service) find(ref string) (topology.Node, error) {
	nodes := s.Knowledge.Nodes()
	for _, meant := range []func(topology.Node) bool{
		func(n topology.Node) bool { return n.ID == ref },
		func(n topology.Node) bool { return n.Name == ref },
		func(n topology.Node) bool { return n.Called(ref) },
	} {
		if i := slices.IndexFunc(nodes, meant); i >= 0 {
			return nodes[i], nil
		}
	}
	return topology.Node{}, NotFoundf("node %q is not in this cluster", topology.Shorten(ref)).WithHint("`piccolo node ls` lists the nodes")
}
