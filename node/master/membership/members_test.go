package membership

import (
	"log/slog"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		runtest.OK(t, err)
		return v
	}
}

// A leader whose mirror does not have a new master yet
// leaves it in the store.
func TestLateMirrorRemovesNoMember(t *testing.T) {
	t.Parallel()
	member, logger := storetest.New(t), slog.New(slog.NewTextHandler(t.Output(), nil))
	nodes := mirror.Nodes{Table: mirror.New[topology.Node](member, logger, "nodes", "node", nil)} // it stays empty because it never follows the store
	o := &leaderTerm{m: New(Options{Store: member, Nodes: nodes, Logger: logger})}
	self := must[[]store.Peer](t)(member.Peers(t.Context()))[0].Name
	must[int64](t)(nodes.Collection.Create(t.Context(), self, topology.Node{ID: self, Role: topology.RoleMaster}))
	joining := storetest.Options(t).PeerListen
	n := topology.Node{ID: "n-new", Name: "new", Role: topology.RoleMaster, Status: topology.StatusReady}
	must[int64](t)(nodes.Collection.Create(t.Context(), n.ID, n))
	runtest.OK(t, member.AddLearner(t.Context(), n.ID, joining))
	isMember := func() bool {
		return slices.ContainsFunc(must[[]store.Peer](t)(member.Peers(t.Context())), func(p store.Peer) bool { return p.Name == n.ID })
	}
	if _, _, err := o.removeMember(t.Context(), must[[]store.Peer](t)(member.Peers(t.Context()))); err != nil || !isMember() {
		t.Fatalf("the new master has lost its place, or: %v", err)
	}
	n.Role = topology.RoleSub
	must[int64](t)(nodes.Collection.Update(t.Context(), n.ID, store.AnyRevision, n))
	if _, _, err := o.removeMember(t.Context(), must[[]store.Peer](t)(member.Peers(t.Context()))); err != nil || isMember() {
		t.Errorf("removeMember = %v, want nil and the sub removed from the store's members", err)
	}
}

// A new board in the place of a dead one gets its address, and
// a store membership.
func TestNewMasterGetsTheAddressOfALostStandby(t *testing.T) {
	t.Parallel()
	g, logger := storetest.Cluster(t, 1), slog.New(slog.NewTextHandler(t.Output(), nil))
	active, lost := g.Member(0), g.Prepare()
	address := g.Options(lost).PeerAdvertise
	runtest.OK(t, active.AddLearner(t.Context(), g.Name(lost), address))
	g.Start(lost)
	nodes := mirror.Nodes{Table: mirror.New[topology.Node](active, logger, "nodes", "node", nil)}
	m := New(Options{Store: active, Nodes: nodes, Logger: logger})
	runtest.OK(t, g.Stop(lost))
	peers, err := m.AddMember(t.Context(), "n-new", address, false)
	if err != nil || len(peers) != 2 {
		t.Fatalf("peers %v, %v", peers, err)
	}
	if !slices.ContainsFunc(must[[]store.Peer](t)(active.Peers(t.Context())), func(p store.Peer) bool { return p.Name == "n-new" && p.Address == address }) {
		t.Error("it has no membership at its address")
	}
}

// Of two who are no masters any more, the one that is lost leaves the
// store first, because it needs the vote of the other until then.
func TestLostMemberIsRemovedFirst(t *testing.T) {
	t.Parallel()
	g, logger := storetest.Cluster(t, 3), slog.New(slog.NewTextHandler(t.Output(), nil))
	leads := g.Leader()
	lost := 2 // the later one in the list
	if leads == lost {
		lost = 1
	}
	member := g.Member(leads)
	nodes := mirror.Nodes{Table: mirror.New[topology.Node](member, logger, "nodes", "node", nil)}
	must[int64](t)(nodes.Collection.Create(t.Context(), g.Name(leads), topology.Node{ID: g.Name(leads), Role: topology.RoleMaster}))
	o := &leaderTerm{m: New(Options{Store: member, Nodes: nodes, Logger: logger})}
	runtest.OK(t, g.Stop(lost))
	storetest.Eventually(t, "the leader misses it", func() bool {
		return slices.ContainsFunc(must[[]store.Peer](t)(member.Peers(t.Context())), func(p store.Peer) bool { return p.Name == g.Name(lost) && !p.Health.Reachable })
	})
	if did, held, err := o.removeMember(t.Context(), must[[]store.Peer](t)(member.Peers(t.Context()))); !did || held != nil || err != nil {
		t.Fatalf("no member was removed: %v, %v", held, err)
	}
	left := must[[]store.Peer](t)(member.Peers(t.Context()))
	if len(left) != 2 || slices.ContainsFunc(left, func(p store.Peer) bool { return p.Name == g.Name(lost) }) {
		t.Errorf("left are %+v", left)
	}
}
