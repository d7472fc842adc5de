package store_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// peer is what member by knows of member i.
func peer(t *testing.T, g *storetest.Group, by, i int) store.Peer {
	t.Helper()
	for _, p := range must[[]store.Peer](t)(g.Member(by).Peers(bg())) {
		if p.Name == g.Name(i) {
			return p
		}
	}
	return store.Peer{}
}

// add makes a further member a learner, runs it, and returns its number.
func add(t *testing.T, g *storetest.Group, changes ...func(*store.Options)) int {
	t.Helper()
	i := g.Prepare()
	for _, change := range changes {
		change(g.Options(i))
	}
	leader := g.Member(g.Leader())
	check(t, leader.AddLearner(bg(), g.Name(i), g.Options(i).PeerAdvertise))
	g.Start(i)
	eventually(t, "it has said so", func() bool { return peer(t, g, g.Leader(), i).Started })
	return i
}

// A new member receives a snapshot, which often contains its own announcement. It must not wait for a response
// to that announcement.
func TestJoinServesAtOnce(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 1)
	leader := g.Member(0)
	for i := range 1200 { // more than etcd keeps for who was away
		must[int64](t)(fruits(leader).Create(bg(), fmt.Sprint("k", i), fruit{"k", i}))
	}
	for range 6 {
		i := g.Prepare()
		g.Options(i).Heartbeat = time.Second // so that it would announce itself again after 15 s only
		check(t, leader.AddLearner(bg(), g.Name(i), g.Options(i).PeerAdvertise))
		g.Launch(i)
		select {
		case <-g.Member(i).Ready():
		case <-time.After(14 * time.Second): // a join takes 50 ms
			t.Fatalf("%s does not serve: it waits for its announcement", g.Name(i))
		}
		check(t, leader.Remove(bg(), g.Name(i)))
		wantErr(t, "a removed member", g.Ended(i), store.ErrRemoved)
	}
}

// promote waits until the learner has caught up. The second voter also needs another learner that has caught up, and is
// refused with ErrQuorumAtRisk until then.
func promote(t *testing.T, g *storetest.Group, i int) {
	t.Helper()
	eventually(t, "a learner is promoted", func() bool {
		err := g.Member(g.Leader()).Promote(bg(), g.Name(i))
		if err != nil && !errors.Is(err, store.ErrNotCaughtUp) && !errors.Is(err, store.ErrQuorumAtRisk) && !errors.Is(err, store.ErrNotLeader) {
			t.Fatal(err)
		}
		return err == nil
	})
}

// A cluster grows from one master over a standby to three, and
// shrinks to one again.
func TestClusterGrowsToThreeAndShrinksToOne(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 1)
	first := g.Member(0)
	for i := range 300 {
		must[int64](t)(fruits(first).Create(bg(), fmt.Sprint("k", i), fruit{"k", i}))
	}
	one := add(t, g)
	standby := g.Member(one)
	if p := peer(t, g, 0, one); !p.Learner || !p.Started || p.Leader {
		t.Errorf("the standby: %+v", p)
	}
	eventually(t, "the standby follows", func() bool { // not while a connection to it is reestablished
		h := peer(t, g, 0, one).Health
		return h != nil && h.Reachable && h.CaughtUp
	})
	if p := peer(t, g, one, 0); p.Learner || !p.Leader || p.Health != nil {
		t.Errorf("the leader, as the standby knows it: %+v", p)
	}
	if list, _, err := fruits(standby).List(bg()); err != nil || len(list) != 300 {
		t.Errorf("the standby lists %d records, %v", len(list), err)
	}
	must[int64](t)(fruits(standby).Create(bg(), "by-standby", fruit{}))
	wantErr(t, "the second vote of two", first.Promote(bg(), g.Name(one)), store.ErrQuorumAtRisk)
	wantErr(t, "a change asked of another than the leader", standby.Promote(bg(), g.Name(one)), store.ErrNotLeader)

	two := add(t, g)
	promote(t, g, one)
	promote(t, g, two)
	if peers := must[[]store.Peer](t)(first.Peers(bg())); len(peers) != 3 || slices.ContainsFunc(peers, func(p store.Peer) bool { return p.Learner }) {
		t.Errorf("peers = %+v, want three voters", peers)
	}
	leader := g.Leader()
	g.Kill(leader)
	other := (leader + 1) % 3
	eventually(t, "the two that are left accept a change", func() bool { // after their election
		_, err := fruits(g.Member(other)).Update(bg(), "by-standby", store.AnyRevision, fruit{"later", 1})
		if err != nil && !errors.Is(err, store.ErrNoQuorum) {
			t.Fatal(err)
		}
		return err == nil
	})
	g.Restart(leader)

	removeOther(t, g)
	removeOther(t, g)
	last := g.Leader()
	wantErr(t, "the last voter", g.Member(last).Remove(bg(), g.Name(last)), store.ErrQuorumAtRisk)
	if r := must[store.Record[fruit]](t)(fruits(g.Member(last)).Get(bg(), "by-standby")); r.Value.Count != 1 {
		t.Errorf("record on the last member = %+v, want count 1", r)
	}
}

// removeOther removes a member that runs and does not lead, as soon as all answer.
func removeOther(t *testing.T, g *storetest.Group) {
	t.Helper()
	gone := -1
	eventually(t, "a member is removed", func() bool {
		leader := g.Leader()
		for i := range 3 {
			if i == leader || peer(t, g, leader, i).Name == "" {
				continue
			}
			err := g.Member(leader).Remove(bg(), g.Name(i))
			if err != nil && !errors.Is(err, store.ErrQuorumAtRisk) && !errors.Is(err, store.ErrNotLeader) {
				t.Fatal(err)
			}
			if err == nil {
				gone = i
				return true
			}
		}
		return false
	})
	wantErr(t, "Run of a removed member", g.Ended(gone), store.ErrRemoved)
}

func TestMembershipChangesAreIdempotent(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 1)
	leader := g.Member(0)
	i := g.Prepare()
	name, addr := g.Name(i), g.Options(i).PeerAdvertise
	for range 2 {
		check(t, leader.AddLearner(bg(), name, addr))
	}
	if p := peer(t, g, 0, i); !p.Learner || p.Started || p.Address != addr {
		t.Errorf("peer = %+v, want an unstarted learner at %s", p, addr)
	}
	wantErr(t, "another address", leader.AddLearner(bg(), name, "127.0.0.1:1"), store.ErrConflict)
	wantErr(t, "another name", leader.AddLearner(bg(), "n-x", addr), store.ErrConflict)
	wantErr(t, "a second one that has not started", leader.AddLearner(bg(), "n-x", "127.0.0.1:1"), store.ErrChangePending)
	wantErr(t, "a vote for one that has not started", leader.Promote(bg(), name), store.ErrNotCaughtUp)
	wantErr(t, "promoting an unknown member", leader.Promote(bg(), "n-x"), store.ErrNotFound)
	wantErr(t, "moving an unknown member", leader.Move(bg(), "n-x", "127.0.0.1:1"), store.ErrNotFound)
	wantErr(t, "the address of another", leader.Move(bg(), name, g.Options(0).PeerAdvertise), store.ErrConflict)
	for _, bad := range []string{"", "0.0.0.0:1", "host:1", "127.0.0.1:0"} {
		wantErr(t, "address "+bad, leader.AddLearner(bg(), "n-x", bad), store.ErrInvalid)
		wantErr(t, "address "+bad, leader.Move(bg(), name, bad), store.ErrInvalid)
	}
	for range 2 {
		check(t, leader.Move(bg(), name, "127.0.0.1:1"))
		check(t, leader.Move(bg(), g.Name(0), g.Options(0).PeerAdvertise))
	}
	for range 2 {
		check(t, leader.Displace(bg(), name))
		if p := peer(t, g, 0, i); !p.Displaced() || !strings.HasSuffix(p.Address, ":1") {
			t.Errorf("peer = %+v, want a placeholder address with port 1", p)
		}
	}
	wantErr(t, "displacing an unknown member", leader.Displace(bg(), "n-x"), store.ErrNotFound)
	for range 2 {
		check(t, leader.Remove(bg(), name))
	}
	if n := len(must[[]store.Peer](t)(leader.Peers(bg()))); n != 1 {
		t.Errorf("%d members", n)
	}
	if err := leader.AddLearner(bg(), name, addr); err != nil {
		t.Errorf("added, removed, and added again: %v", err)
	}
	g.Start(i)
}

// It learns so when it comes back, and can be added again.
func TestMemberRemovedWhileAwayCanRejoin(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 3)
	away := (g.Leader() + 1) % 3
	g.Kill(away)
	eventually(t, "the dead member is removed", func() bool { return g.Member(g.Leader()).Remove(bg(), g.Name(away)) == nil })
	g.Heal(away)
	g.Launch(away)
	wantErr(t, "Run of a removed member", g.Ended(away), store.ErrRemoved)

	opts := g.Options(away)
	opts.InitialCluster, opts.Join = nil, []string{"127.0.0.1:1", g.Options((away + 1) % 3).PeerAdvertise}
	check(t, os.RemoveAll(opts.Dir))
	eventually(t, "it is added again", func() bool { // etcd wants 5 s of quiet
		return g.Member(g.Leader()).AddLearner(bg(), g.Name(away), opts.PeerAdvertise) == nil
	})
	g.Start(away)
	promote(t, g, away)
}

// TestLeaderRemovesItself: it hands its leadership on first.
func TestLeaderRemovesItself(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 3)
	old := g.Leader()
	var writers sync.WaitGroup
	var handedOver atomic.Bool
	for w := range 4 {
		writers.Go(func() {
			for i := 0; i < 1000 && !handedOver.Load(); i++ {
				name := fmt.Sprint("w", w, "-", i)
				if _, err := fruits(g.Member(old)).Create(bg(), name, fruit{name, i}); err != nil && !errors.Is(err, store.ErrNoQuorum) {
					t.Errorf("a write during the handover failed: %v", err)
				}
			}
		})
	}
	err := g.Member(old).Remove(bg(), g.Name(old))
	handedOver.Store(true)
	writers.Wait()
	wantErr(t, "Remove of the leader itself", err, store.ErrNotLeader)
	eventually(t, "the heir removes it", func() bool { return g.Member(g.Leader()).Remove(bg(), g.Name(old)) == nil })
	wantErr(t, "Run of the old leader", g.Ended(old), store.ErrRemoved)
}

// TestEmptyMemberDoesNotJoin: neither uninvited nor in the place of one that has
// voted and lost its directory.
func TestEmptyMemberDoesNotJoin(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 1)
	i := g.Prepare()
	g.Options(i).StartTimeout = storetest.ClusterHeartbeat * 20
	g.Launch(i)
	if err := g.Ended(i); err == nil || !strings.Contains(err.Error(), g.Name(i)+" is not in the membership") || !errors.Is(err, store.ErrRemoved) {
		t.Errorf("uninvited: %v", err)
	}
	g.Options(i).StartTimeout = 0
	check(t, g.Member(0).AddLearner(bg(), g.Name(i), g.Options(i).PeerAdvertise))
	g.Start(i)
	check(t, g.Stop(i))
	g.Restart(i) // with its directory it may
	check(t, g.Stop(i))
	check(t, os.RemoveAll(g.Options(i).Dir))
	g.Launch(i)
	wantErr(t, "without its directory", g.Ended(i), store.ErrDamaged)
}

// A member is found again at its new address.
func TestMovedMemberIsFoundAgain(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 3)
	leader := g.Leader()
	moved := (leader + 1) % 3
	g.Kill(moved)
	must[int64](t)(fruits(g.Member(leader)).Create(bg(), "a", fruit{"a", 1}))
	addr := g.NewAddress(moved)
	eventually(t, "it is moved", func() bool { return g.Member(g.Leader()).Move(bg(), g.Name(moved), addr) == nil })
	g.Restart(moved)
	if p := peer(t, g, moved, moved); p.Address != addr {
		t.Errorf("moved peer = %+v, want the address %s", p, addr)
	}
	if r := must[store.Record[fruit]](t)(fruits(g.Member(moved)).Get(bg(), "a")); r.Value.Count != 1 {
		t.Errorf("record on the moved member = %+v, want count 1", r)
	}
	eventually(t, "the leader reaches it", func() bool { h := peer(t, g, g.Leader(), moved).Health; return h != nil && h.CaughtUp })
}

// The other members do not know this member's new address. It takes part by dialing them.
func TestMemberAtAnUnknownAddressTakesPart(t *testing.T) {
	runtest.Slow(t)
	g := storetest.Cluster(t, 3)
	leader := g.Leader()
	moved, third := (leader+1)%3, (leader+2)%3
	g.Kill(moved)
	_ = g.NewAddress(moved)
	g.Restart(moved)
	g.Kill(third)
	eventually(t, "accepted by the two that are left", func() bool {
		_, _, err := fruits(g.Member(moved)).Put(bg(), "a", fruit{"a", 1})
		return err == nil
	})
}
