package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// spoil corrupts the newest WAL file of a node's store.
func spoil(t testing.TB, n *nodetest.Node) {
	t.Helper()
	logs := waitFiles(t, n, "etcd/member/wal/*.wal")
	f, err := os.OpenFile(logs[len(logs)-1], os.O_RDWR, 0)
	ok(t, err)
	_, err = f.WriteAt([]byte("power was cut, and this is what a bad card has made of it"), 300)
	ok(t, errors.Join(err, f.Close()))
}

// spoilDB makes the database unreadable.
func spoilDB(t testing.TB, n *nodetest.Node) {
	t.Helper()
	ok(t, os.Truncate(n.Path("etcd", "member", "snap", "db"), 20000))
}

// A single master rebuilds its store from its database, or else from a snapshot and its log, and reports that nothing
// is lost.
func TestOnlyMasterRebuildsItsDamagedStore(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{})
	m := c.Master()
	annotate(t, m, m.Name, "one")
	ok(t, m.Stop())
	// It must not wait for former masters that node.json still lists.
	editMembership(t, m, func(m *datadir.Membership) { m.Masters = []string{"127.0.0.1:1", "127.0.0.1:2"} })
	spoil(t, m)
	m.Start()
	waitStore(t, m, api.StoreServing, 2)
	waitNote(t, m, m.Name, "one")
	waitEvent(t, m, "StoreBack", "own database")
	waitFiles(t, m, "snapshots/*-1000000*.db")
	annotate(t, m, m.Name, "two") // no snapshot has this
	ok(t, m.Stop())
	spoilDB(t, m)
	m.Start()
	waitStore(t, m, api.StoreServing, 3)
	waitNote(t, m, m.Name, "two")
	waitLossAlert(t, m, "the snapshot of 20", "lost: nothing;")
	refused(t, m.API().AcknowledgeAlert(bounded(t), "nothing"), api.KindNotFound, "")
	ok(t, m.API().AcknowledgeAlert(bounded(t), "StoreRestored-"+m.ID))
	waitAlerts(t, m, "StoreRestored", 0)
}

// A standby with a corrupt store rejoins from the active master and loses nothing.
func TestDamagedStandbyRejoins(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := addStandby(c)
	ok(t, standby.Stop())
	annotate(t, m, m.Name, "meanwhile")
	spoil(t, standby)
	standby.Start()
	waitEvent(t, standby, "StoreBack", "damaged")
	waitStore(t, standby, api.StoreServing, 1)
	waitNote(t, standby, m.Name, "meanwhile")
	waitLossAlert(t, standby, "damaged")
	ok(t, standby.API().AcknowledgeAlert(bounded(t), "StoreRestored-"+standby.ID))
	if aside, _ := filepath.Glob(standby.Path("etcd.aside-*")); len(aside) != 1 {
		t.Errorf("set aside: %v", aside)
	}
	c.WaitStatus(standby, topology.StatusReady)

	// A corrupt store key can be copied from another master.
	ok(t, standby.Stop())
	ok(t, os.WriteFile(standby.Path("store.key"), []byte("half a fi"), 0o600))
	err := daemon.Run(bounded(t), standby.Options)
	var h interface{ Hint() string }
	if !errors.As(err, &h) || !strings.Contains(h.Hint(), "any other master") || strings.Contains(h.Hint(), "deletes this cluster") {
		t.Errorf("%v; it says %v", err, h)
	}
}

// If the only voter loses its data, the standby takes over by itself.
func TestStandbyReplacesADamagedVoter(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := addStandby(c)
	annotate(t, m, standby.Name, "kept")
	waitNote(t, standby, standby.Name, "kept")
	ok(t, m.Stop())
	spoilDB(t, m)
	spoil(t, m)
	m.Start()
	waitStore(t, standby, api.StoreServing, 2)
	waitStore(t, m, api.StoreServing, 2)
	waitNote(t, m, standby.Name, "kept")
	annotate(t, m, standby.Name, "on")
}

// With a new last line in store.key, the old records stay readable and new ones can be written.
func TestNewStoreKeyKeepsRecordsReadable(t *testing.T) {
	t.Parallel()
	m := nodetest.New(t, 1).Master()
	annotate(t, m, m.Name, "old")
	ok(t, m.Stop())
	f, err := os.OpenFile(m.Path("store.key"), os.O_APPEND|os.O_WRONLY, 0)
	ok(t, err)
	_, err = fmt.Fprintf(f, "key1 %s\n", strings.Repeat("5a", 32))
	ok(t, errors.Join(err, f.Close()))
	m.Start()
	waitState(t, m, m, topology.StatusReady)
	waitNote(t, m, m.Name, "old")
	annotate(t, m, m.Name, "new")
	m.Restart()
	waitNote(t, m, m.Name, "new")
}

func waitLossAlert(t testing.TB, n *nodetest.Node, parts ...string) {
	t.Helper()
	for _, part := range parts {
		waitStatus(t, n, "alert "+part, func(s api.Status) bool { return strings.Contains(fmt.Sprint(alerts(s, "StoreRestored")), part) })
	}
}
