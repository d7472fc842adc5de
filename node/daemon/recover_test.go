package daemon_test

import (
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
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// recovers runs a recovery on n and waits for the new epoch.
func recovers(t testing.TB, n *nodetest.Node, epoch uint64) api.RecoveryOutlook {
	t.Helper()
	out, err := n.API().Recover(bounded(t))
	ok(t, err)
	waitStore(t, n, api.StoreServing, epoch)
	return out
}

// The active master is lost and the user recovers on the standby. The old master rejoins as a standby by itself.
func TestRecoveredStandbyTakesOver(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	active, sub := c.Master(), c.Node(1)
	standby := addStandby(c)
	annotate(t, standby, sub.Name, "before")
	waitNote(t, standby, sub.Name, "before")
	ok(t, standby.API().SaveBackup(bounded(t), io.Discard)) // leaves a snapshot
	_, err := standby.API().RecoveryOutlook(bounded(t))
	refused(t, err, api.KindConflict, "a quorum") // under load, only the active master may have one
	_, err = sub.API().Recover(bounded(t))
	refused(t, err, api.KindConflict, "is a sub")
	_, err = standby.API().RemoveNode(bounded(t), active.Name)
	refused(t, err, api.KindConflict, "its standby standby has no vote")

	active.Kill()
	self := waitStore(t, standby, api.StoreNoMajority, 1)
	if !strings.Contains(self.Store.Reason, active.Name) {
		t.Errorf("the reason does not name the lost master: %s", self.Store.Reason)
	}
	out, err := standby.API().RecoveryOutlook(bounded(t))
	ok(t, err)
	if len(out.Lost) != 1 || out.Lost[0].Name != active.Name || out.Lost[0].HeardAt.IsZero() || out.Revision == 0 || out.RevisionAt.IsZero() || out.Epoch != 2 {
		t.Errorf("the outlook is %+v", out)
	}
	recovers(t, standby, 2)
	waitNote(t, standby, sub.Name, "before")
	annotate(t, standby, sub.Name, "after")
	waitState(t, standby, sub, topology.StatusReady)
	backups := await(t, sub, "a backup of the new epoch", sub.API().Backups, func(b backuprecord.Backups) bool {
		return len(b.Held) == 1 && b.Held[0].Epoch == 2
	})
	if r := backups.Held[0].Revision; r < out.Revision {
		t.Errorf("the backup has revision %d, from before the recovery", r)
	}
	waitMode(t, sub, "Online", "")

	active.Restart()
	waitStore(t, active, api.StoreServing, 2)
	waitNote(t, active, sub.Name, "after")
	waitState(t, standby, active, topology.StatusReady)
	annotate(t, active, sub.Name, "through-the-old-one")
	waitNote(t, standby, sub.Name, "through-the-old-one")
	// The old master is now the standby, so the cluster tolerates its loss.
	active.Kill()
	waitState(t, standby, active, topology.StatusNotReady)
	annotate(t, standby, sub.Name, "alone")
	ok(t, standby.Stop())
	isAudited(t, standby, "self:write")
}

// A master that has received no data must not start an empty history, which all other nodes would follow. It may
// recover from a snapshot.
func TestMasterWithoutDataCannotRecover(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true, SnapshotEvery: time.Second})
	standby := addStandby(c)
	snapshots, away := standby.Path("snapshots"), filepath.Join(t.TempDir(), "snapshots")
	waitFiles(t, standby, "snapshots/*.db")
	c.Master().Kill()
	ok(t, standby.Stop())
	ok(t, os.RemoveAll(standby.Path("etcd")))
	ok(t, os.Rename(snapshots, away))
	standby.Start()
	waitStore(t, standby, api.StoreNoMajority, 1)
	_, err := standby.API().Recover(bounded(t))
	refused(t, err, api.KindConflict, "has not received any data yet")

	ok(t, standby.Stop())
	ok(t, os.RemoveAll(snapshots))
	ok(t, os.Rename(away, snapshots))
	standby.Start()
	waitStore(t, standby, api.StoreNoMajority, 1)
	out := recovers(t, standby, 2)
	if out.Revision <= 1 || !strings.Contains(strings.Join(out.Warnings, "; "), "recovery will use its snapshot of") {
		t.Errorf("the outlook is %+v", out)
	}
}

// isAudited checks that a stopped node's store has an audit entry for an action on that node.
func isAudited(t testing.TB, n *nodetest.Node, action string) {
	t.Helper()
	o := storetest.Options(t)
	sealer, err := store.LoadKeyFile(n.Path("store.key"))
	ok(t, err)
	o.Sealer = sealer
	_, err = store.Restore(bounded(t), store.RestoreFrom{Directory: n.Path("etcd")}, o)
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

// editMembership changes the node.json of a stopped node.
func editMembership(t testing.TB, n *nodetest.Node, edit func(*datadir.Membership)) {
	t.Helper()
	dir, err := datadir.Open(n.Options.DataDir)
	ok(t, err)
	_, err = dir.Change(edit)
	ok(t, errors.Join(err, dir.Close()))
}

// The old master returns after its successor is lost. It reports that the nodes reject its plans, and the user can
// recover on it. Apps deployed by the successor keep running.
func TestSupersededMasterCanRecover(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	first, sub := c.Master(), c.Node(1)
	second := addStandby(c)
	annotate(t, second, sub.Name, "before")
	first.Kill()
	waitStore(t, second, api.StoreNoMajority, 1)
	recovers(t, second, 2)
	waitMode(t, sub, "Online", "")
	_, err := second.API().Deploy(bounded(t), everywhere("later"), false)
	ok(t, err)
	before := waitRunning(t, sub, "later")
	second.Kill()
	first.Restart()
	waitAdvice(t, first, "follow epoch 2, which began without it")
	out := recovers(t, first, 3)
	if out.Epoch != 3 || !strings.Contains(strings.Join(out.Warnings, "; "), "epoch 2 began on another master") {
		t.Errorf("the outlook is %+v", out)
	}
	waitMode(t, sub, "Online", "")
	waitNote(t, first, sub.Name, "before")
	waitPlan(t, first, sub, true, 0, 1)
	if now := waitRunning(t, sub, "later"); !maps.Equal(now, before) {
		t.Errorf("what was deployed in epoch 2 runs since %v, not since %v", now, before)
	}
	second.Restart()
	waitStore(t, second, api.StoreServing, 3)
}

// A master that starts with an unfinished recovery request while another master leads discards the request, even if
// it had already rebuilt its store.
func TestStaleRecoveryRequestIsDiscarded(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	standby := addStandby(c)
	ok(t, standby.Stop())
	order := datadir.Begin{Reason: "recovered before the power went", Process: "another"}
	editMembership(t, standby, func(m *datadir.Membership) { m.Begin = &order })
	standby.Start()
	waitStore(t, standby, api.StoreServing, 1)
	waitEvent(t, standby, "StoreBack", "was discarded")
	waitStore(t, c.Master(), api.StoreServing, 1)

	ok(t, standby.Stop())
	o := storetest.Options(t)
	o.Name, o.Dir = standby.ID, standby.Path("etcd")
	var err error
	o.Sealer, err = store.LoadKeyFile(standby.Path("store.key"))
	ok(t, err)
	made, _, err := store.Replace(bounded(t), store.RestoreFrom{Directory: o.Dir}, o, time.Now())
	ok(t, err)
	order.From = made.From
	editMembership(t, standby, func(m *datadir.Membership) { m.Begin = &order })
	annotate(t, c.Master(), standby.Name, "meanwhile")
	standby.Start()
	waitNote(t, standby, standby.Name, "meanwhile")
	waitStore(t, standby, api.StoreServing, 1)
}

// Two of three masters are lost and the third is recovered. The two return and become voters again.
func TestLastOfThreeMastersCanRecover(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first, second, third := threeMasters(t, c)
	annotate(t, third, third.Name, "before")
	first.Kill()
	second.Kill()
	waitStore(t, third, api.StoreNoMajority, 1)
	// A restart in this state still answers, and can recover.
	ok(t, third.Stop())
	third.Start()
	waitStore(t, third, api.StoreNoMajority, 1)
	recovers(t, third, 2)
	waitNote(t, third, third.Name, "before")
	annotate(t, third, third.Name, "after")
	for _, n := range []*nodetest.Node{first, second} {
		n.Restart()
		waitStore(t, n, api.StoreServing, 2)
		waitNote(t, n, third.Name, "after")
	}
	waitVoters(t, third, first, second, third)
	third.Kill()
	annotate(t, first, first.Name, "without-the-third")
}

// On a master with corrupt files, recover names a master that has more data, and fails if no data remains.
func TestDamagedMasterNamesOneWithMoreData(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first, second, damaged := threeMasters(t, c)
	ok(t, damaged.Stop())
	annotate(t, second, first.Name, "without-the-damaged-one")
	waitNote(t, second, first.Name, "without-the-damaged-one")
	first.Kill()
	waitStore(t, second, api.StoreNoMajority, 1)
	spoil(t, damaged)
	damaged.Start()
	waitStore(t, damaged, api.StoreAway, 1)
	eventually(t, "a warning that another master knows more", func() error {
		out, err := damaged.API().RecoveryOutlook(bounded(t))
		if err == nil && !strings.Contains(strings.Join(out.Warnings, "; "), "recover there to lose less data") {
			err = fmt.Errorf("it says %q", out.Warnings)
		}
		return err
	})
	ok(t, damaged.Stop())
	spoilDB(t, damaged)
	ok(t, os.RemoveAll(damaged.Path("snapshots")))
	damaged.Start()
	waitStore(t, damaged, api.StoreAway, 1)
	_, err := damaged.API().Recover(bounded(t))
	refused(t, err, api.KindConflict, "no copy of the data remains")
	_, err = damaged.API().PatchNode(bounded(t), damaged.Name, api.NodePatch{Labels: map[string]*string{"note": nil}})
	refused(t, err, api.KindUnavailable, "this master is not using its store")
}

// Two disconnected masters were both recovered. When they meet, both report the conflict, and the user chooses one.
func TestConflictingRecoveriesAreReported(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	first, second, third := threeMasters(t, c)
	first.Kill()
	second.Kill()
	waitStore(t, third, api.StoreNoMajority, 1)
	recovers(t, third, 2)
	third.Kill()
	first.Restart()
	waitStore(t, first, api.StoreNoMajority, 1)
	recovers(t, first, 2)
	second.Restart()
	waitStore(t, second, api.StoreServing, 2)

	third.Restart()
	for _, n := range []*nodetest.Node{third, first} {
		await(t, n, "the conflicting epoch", n.API().Stale().Status, func(s api.Status) bool {
			st := s.Self.Store
			return s.Self.Epoch == 2 && st != nil && st.State == api.StoreServing && strings.Contains(st.Reason, "leads a conflicting epoch")
		})
	}
	recovers(t, first, 3) // allowed although its epoch has a leader
	waitStore(t, third, api.StoreServing, 3)
	annotate(t, first, third.Name, "decided")
	waitNote(t, third, third.Name, "decided")
}
