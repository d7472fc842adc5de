package daemon_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// annotate writes something that can be found again.
func annotate(t testing.TB, n *nodetest.Node, about, value string) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, "a write through "+n.Name, func() error {
		_, err := n.API().PatchNode(bounded(t), about, api.NodePatch{Labels: map[string]*string{"note": &value}})
		return errors.Join(err, n.Err())
	})
}

// hasLabel waits until a node answers with what was written.
func hasLabel(t testing.TB, n *nodetest.Node, about, value string) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, n.Name+" has what was written", func() error {
		a, err := n.API().Node(bounded(t), about)
		if err == nil && a.Value.Labels["note"] != value {
			err = fmt.Errorf("labels %v", a.Value.Labels)
		}
		return errors.Join(err, n.Err())
	})
}

// stands waits until a node's store is in a state, in an epoch.
func stands(t testing.TB, n *nodetest.Node, state api.StoreState, epoch uint64) api.SelfStatus {
	t.Helper()
	var self api.SelfStatus
	nodetest.Eventually(t, nodetest.Patience, fmt.Sprintf("%s is %s in epoch %d", n.Name, state, epoch), func() error {
		st, err := n.API().Stale().Status(bounded(t))
		if err != nil {
			return errors.Join(err, n.Err())
		}
		if self = st.Value.Self; self.Store == nil || self.Store.State != state || self.Epoch != epoch {
			return fmt.Errorf("it is %+v in epoch %d: %v", self.Store, self.Epoch, st.Value.Advice)
		}
		return nil
	})
	return self
}

// recovers orders a recovery and waits until it is done.
func recovers(t testing.TB, n *nodetest.Node, epoch uint64) api.RecoveryOutlook {
	t.Helper()
	out, err := n.API().Recover(bounded(t))
	ok(t, err)
	stands(t, n, api.StoreServing, epoch)
	return out
}

func refused(t testing.TB, err error, part string) {
	t.Helper()
	var e *api.Error
	if !errors.As(err, &e) || e.Kind != api.KindConflict || !strings.Contains(e.Error(), part) {
		t.Errorf("want a conflict with %q, got %v", part, err)
	}
}

// TestRecoverStandby: of two masters the active one is lost; a person makes the
// standby the master; the old one comes back as a standby by itself.
func TestRecoverStandby(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	active, sub := c.Master(), c.Node(1)
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	annotate(t, standby, sub.Name, "before")
	hasLabel(t, standby, sub.Name, "before")
	ok(t, standby.API().SaveBackup(bounded(t), io.Discard)) // which leaves a snapshot
	_, err := standby.API().RecoveryOutlook(bounded(t))
	refused(t, err, "a quorum") // under load, only the active master may have one
	_, err = sub.API().Recover(bounded(t))
	refused(t, err, "is a sub")
	_, err = standby.API().RemoveNode(bounded(t), active.Name)
	refused(t, err, "its standby standby has no vote")

	active.Kill()
	self := stands(t, standby, api.StoreNoMajority, 1)
	if !strings.Contains(self.Store.Reason, active.Name) {
		t.Errorf("the reason does not name the lost master: %s", self.Store.Reason)
	}
	out, err := standby.API().RecoveryOutlook(bounded(t))
	ok(t, err)
	if len(out.Lost) != 1 || out.Lost[0].Name != active.Name || out.Lost[0].HeardAt.IsZero() || out.Revision == 0 || out.RevisionAt.IsZero() || out.Epoch != 2 {
		t.Errorf("the outlook is %+v", out)
	}
	recovers(t, standby, 2)
	hasLabel(t, standby, sub.Name, "before")
	annotate(t, standby, sub.Name, "after")
	ask(t, standby, sub, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "the sub holds a backup of the new epoch", func() error {
		list, err := sub.API().Backups(bounded(t))
		if err != nil || len(list.Value.Held) != 1 || list.Value.Held[0].Epoch != 2 {
			return fmt.Errorf("it holds %v: %v", list.Value.Held, err)
		}
		if r := list.Value.Held[0].Revision; r < out.Revision {
			t.Errorf("it is of revision %d, from before the recovery", r)
		}
		return nil
	})
	waitMode(t, sub, "Online", "")

	active.Restart()
	stands(t, active, api.StoreServing, 2)
	hasLabel(t, active, sub.Name, "after")
	ask(t, standby, active, topology.StatusReady)
	annotate(t, active, sub.Name, "through-the-old-one")
	hasLabel(t, standby, sub.Name, "through-the-old-one")
	// It is the standby now: its loss costs nothing.
	active.Kill()
	ask(t, standby, active, topology.StatusNotReady)
	annotate(t, standby, sub.Name, "alone")
	ok(t, standby.Stop())
	isAudited(t, standby, "self:write")
}

// TestRecoverNothing: a master that has lost the others before anything has reached
// it would begin an empty history, which all others would follow. A snapshot from before
// is better than nothing.
func TestRecoverNothing(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true, SnapshotEvery: time.Second})
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	snapshots, away := filepath.Join(standby.Options.DataDir, "snapshots"), filepath.Join(t.TempDir(), "snapshots")
	nodetest.Eventually(t, nodetest.Patience, "a snapshot", func() error {
		found, err := filepath.Glob(filepath.Join(snapshots, "*.db"))
		if err == nil && len(found) == 0 {
			err = errors.New("there is none")
		}
		return err
	})
	c.Master().Kill()
	ok(t, standby.Stop())
	ok(t, os.RemoveAll(filepath.Join(standby.Options.DataDir, "etcd")))
	ok(t, os.Rename(snapshots, away))
	standby.Start()
	stands(t, standby, api.StoreNoMajority, 1)
	_, err := standby.API().Recover(bounded(t))
	refused(t, err, "has not received any data yet")

	ok(t, standby.Stop())
	ok(t, os.RemoveAll(snapshots))
	ok(t, os.Rename(away, snapshots))
	standby.Start()
	stands(t, standby, api.StoreNoMajority, 1)
	out := recovers(t, standby, 2)
	if out.Revision <= 1 || !strings.Contains(strings.Join(out.Warnings, "; "), "recovery will use its snapshot of") {
		t.Errorf("the outlook is %+v", out)
	}
}

// isAudited looks into the store of a node that is stopped for what root on it has
// done.
func isAudited(t testing.TB, n *nodetest.Node, action string) {
	t.Helper()
	o := storetest.Options(t)
	sealer, err := store.LoadKeyFile(filepath.Join(n.Options.DataDir, "store.key"))
	ok(t, err)
	o.Sealer = sealer
	_, err = store.Restore(bounded(t), store.RestoreFrom{Directory: filepath.Join(n.Options.DataDir, "etcd")}, o)
	ok(t, err)
	m, _ := storetest.Start(t, o)
	entries, _, err := store.NewCollection[auth.AuditEntry](m, "audit-chain", "audit").List(bounded(t))
	ok(t, err)
	for _, e := range entries {
		if e.Value.Action == action && e.Value.Resource == n.ID && e.Value.Outcome == "ok" {
			return
		}
	}
	t.Errorf("%s is not among the audited: %v", action, entries)
}

// editMembership changes what a node that is stopped has on its disk of itself.
func editMembership(t testing.TB, n *nodetest.Node, edit func(*datadir.Membership)) {
	t.Helper()
	path := filepath.Join(n.Options.DataDir, "node.json")
	b, err := os.ReadFile(path)
	ok(t, err)
	var m datadir.Membership
	ok(t, json.Unmarshal(b, &m))
	edit(&m)
	b, err = json.Marshal(m)
	ok(t, err)
	ok(t, os.WriteFile(path, b, 0o600))
}

// TestOvertaken: the active master comes back when its successor is lost. The nodes
// obey it no longer, it says so, and a person can make it theirs again. What they run
// by the successor's word is not undone.
func TestOvertaken(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	first, sub := c.Master(), c.Node(1)
	second := c.AddMaster("second")
	c.WaitStatus(second, topology.StatusReady)
	annotate(t, second, sub.Name, "before")
	first.Kill()
	stands(t, second, api.StoreNoMajority, 1)
	recovers(t, second, 2)
	waitMode(t, sub, "Online", "")
	_, err := second.API().Deploy(bounded(t), everywhere("later"), false)
	ok(t, err)
	before := waitRunning(t, sub, "later")
	second.Kill()
	first.Restart()
	advises(t, first, "follow epoch 2, which began without it")
	out := recovers(t, first, 3)
	if out.Epoch != 3 || !strings.Contains(strings.Join(out.Warnings, "; "), "epoch 2 began on another master") {
		t.Errorf("the outlook is %+v", out)
	}
	waitMode(t, sub, "Online", "")
	hasLabel(t, first, sub.Name, "before")
	waitPlan(t, first, sub, true, 0, 1)
	if now := waitRunning(t, sub, "later"); !maps.Equal(now, before) {
		t.Errorf("what was deployed in epoch 2 runs since %v, not since %v", now, before)
	}
	second.Restart()
	stands(t, second, api.StoreServing, 3)
}

// TestOldOrder: a master that finds an order to begin an epoch after its start, and
// another that leads, does not part the cluster, also where its new store had been made
// when it was stopped.
func TestOldOrder(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	ok(t, standby.Stop())
	order := datadir.Begin{Reason: "recovered before the power went", Process: "another"}
	editMembership(t, standby, func(m *datadir.Membership) { m.Begin = &order })
	standby.Start()
	stands(t, standby, api.StoreServing, 1)
	event(t, standby, "StoreBack", "was discarded")
	stands(t, c.Master(), api.StoreServing, 1)

	ok(t, standby.Stop())
	o := storetest.Options(t)
	o.Name, o.Dir = standby.ID, filepath.Join(standby.Options.DataDir, "etcd")
	var err error
	o.Sealer, err = store.LoadKeyFile(filepath.Join(standby.Options.DataDir, "store.key"))
	ok(t, err)
	made, _, err := store.Replace(bounded(t), store.RestoreFrom{Directory: o.Dir}, o, time.Now())
	ok(t, err)
	order.From = made.From
	editMembership(t, standby, func(m *datadir.Membership) { m.Begin = &order })
	annotate(t, c.Master(), standby.Name, "meanwhile")
	standby.Start()
	hasLabel(t, standby, standby.Name, "meanwhile")
	stands(t, standby, api.StoreServing, 1)
}

// TestRecoverLastOfThree: two of three masters are lost; the third goes on with
// what it has, and the two come back as its followers and vote again.
func TestRecoverLastOfThree(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first := c.Master()
	second, third := c.AddMaster("second"), c.AddMaster("third")
	c.WaitStatus(third, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "three votes", func() error {
		if n := votes(t, first); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	annotate(t, third, third.Name, "before")
	first.Kill()
	second.Kill()
	stands(t, third, api.StoreNoMajority, 1)
	// A restart in this state still answers, and can recover.
	ok(t, third.Stop())
	third.Start()
	stands(t, third, api.StoreNoMajority, 1)
	recovers(t, third, 2)
	hasLabel(t, third, third.Name, "before")
	annotate(t, third, third.Name, "after")
	for _, n := range []*nodetest.Node{first, second} {
		n.Restart()
		stands(t, n, api.StoreServing, 2)
		hasLabel(t, n, third.Name, "after")
	}
	nodetest.Eventually(t, nodetest.Patience, "three votes again", func() error {
		if n := votes(t, third); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	third.Kill()
	annotate(t, first, first.Name, "without-the-third")
}

// TestRecoverDamaged: where masters are lost and the files of another are damaged,
// recover there says who has more, and refuses where nothing is left.
func TestRecoverDamaged(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first := c.Master()
	second, damaged := c.AddMaster("second"), c.AddMaster("damaged")
	nodetest.Eventually(t, nodetest.Patience, "three votes", func() error {
		if n := votes(t, first); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	ok(t, damaged.Stop())
	annotate(t, second, first.Name, "without-the-damaged-one")
	hasLabel(t, second, first.Name, "without-the-damaged-one")
	first.Kill()
	stands(t, second, api.StoreNoMajority, 1)
	spoil(t, damaged)
	damaged.Start()
	stands(t, damaged, api.StoreAway, 1)
	nodetest.Eventually(t, nodetest.Patience, "a warning that another master knows more", func() error {
		out, err := damaged.API().RecoveryOutlook(bounded(t))
		if err == nil && !strings.Contains(strings.Join(out.Warnings, "; "), "recover there to lose less data") {
			err = fmt.Errorf("it says %q", out.Warnings)
		}
		return err
	})
	ok(t, damaged.Stop())
	spoilDB(t, damaged)
	ok(t, os.RemoveAll(filepath.Join(damaged.Options.DataDir, "snapshots")))
	damaged.Start()
	stands(t, damaged, api.StoreAway, 1)
	_, err := damaged.API().Recover(bounded(t))
	refused(t, err, "no copy of the data remains")
	_, err = damaged.API().PatchNode(bounded(t), damaged.Name, api.NodePatch{Labels: map[string]*string{"note": nil}})
	isKind(t, err, api.KindUnavailable)
	if err == nil || !strings.Contains(err.Error(), "this master is not using its store") {
		t.Errorf("a change is refused with %v", err)
	}
}

// TestTwoHistories: two masters that did not hear each other were both recovered.
// Both say so when they meet, also the one that has led all the while, and a person
// decides which one goes on.
func TestTwoHistories(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first := c.Master()
	second, third := c.AddMaster("second"), c.AddMaster("third")
	c.WaitStatus(third, topology.StatusReady)
	nodetest.Eventually(t, nodetest.Patience, "three votes", func() error {
		if n := votes(t, first); n != 3 {
			return fmt.Errorf("%d vote", n)
		}
		return nil
	})
	first.Kill()
	second.Kill()
	stands(t, third, api.StoreNoMajority, 1)
	recovers(t, third, 2)
	third.Kill()
	first.Restart()
	stands(t, first, api.StoreNoMajority, 1)
	recovers(t, first, 2)
	second.Restart()
	stands(t, second, api.StoreServing, 2)

	third.Restart()
	for _, n := range []*nodetest.Node{third, first} {
		nodetest.Eventually(t, nodetest.Patience, n.Name+" tells of the other history", func() error {
			self := stands(t, n, api.StoreServing, 2)
			if !strings.Contains(self.Store.Reason, "leads a conflicting epoch") {
				return fmt.Errorf("it says %q", self.Store.Reason)
			}
			return n.Err()
		})
	}
	recovers(t, first, 3) // that second leads with it does not matter
	stands(t, third, api.StoreServing, 3)
	annotate(t, first, third.Name, "decided")
	hasLabel(t, third, third.Name, "decided")
}
