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
	"piccolo.io/piccolo/topology"
)

// spoil writes over the middle of the newest log file of a node's store, where
// something is written.
func spoil(t testing.TB, n *nodetest.Node) {
	t.Helper()
	logs, err := filepath.Glob(filepath.Join(n.Options.DataDir, "etcd", "member", "wal", "*.wal"))
	ok(t, err)
	if len(logs) == 0 {
		t.Fatal("there is no log")
	}
	f, err := os.OpenFile(logs[len(logs)-1], os.O_RDWR, 0)
	ok(t, err)
	_, err = f.WriteAt([]byte("power was cut, and this is what a bad card has made of it"), 300)
	ok(t, errors.Join(err, f.Close()))
}

// spoilDB makes the database unreadable.
func spoilDB(t testing.TB, n *nodetest.Node) {
	t.Helper()
	ok(t, os.Truncate(filepath.Join(n.Options.DataDir, "etcd", "member", "snap", "db"), 20000))
}

// event waits until a node's log tells of something.
func event(t testing.TB, n *nodetest.Node, kind, part string) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, "event "+kind, func() error {
		list, err := n.API().Events(bounded(t), api.EventQuery{})
		if err != nil {
			return errors.Join(err, n.Err())
		}
		for _, e := range list.Value {
			if e.Kind == kind && strings.Contains(e.Message, part) {
				return nil
			}
		}
		return fmt.Errorf("only %v", list.Value)
	})
}

// lossAlert is the alert that says what was lost.
func lossAlert(t testing.TB, n *nodetest.Node) string {
	t.Helper()
	st, err := n.API().Status(bounded(t))
	ok(t, err)
	for _, a := range st.Value.Alerts {
		if a.Kind == "StoreRestored" {
			return a.Message
		}
	}
	return ""
}

// TestDamagedAlone: a master alone comes back by itself from its own database, and from
// a snapshot and its log where that is damaged too, and says that nothing is lost.
func TestDamagedAlone(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{})
	m := c.Master()
	annotate(t, m, m.Name, "one")
	ok(t, m.Stop())
	spoil(t, m)
	m.Start()
	stands(t, m, api.StoreServing, 2)
	hasLabel(t, m, m.Name, "one")
	event(t, m, "StoreBack", "own database")
	nodetest.Eventually(t, nodetest.Patience, "a snapshot of the new epoch", func() error {
		found, err := filepath.Glob(filepath.Join(m.Options.DataDir, "snapshots", "*-1000000*.db"))
		if err == nil && len(found) == 0 {
			err = errors.New("there is none")
		}
		return err
	})
	annotate(t, m, m.Name, "two") // no snapshot has this
	ok(t, m.Stop())
	spoilDB(t, m)
	m.Start()
	stands(t, m, api.StoreServing, 3)
	hasLabel(t, m, m.Name, "two")
	nodetest.Eventually(t, nodetest.Patience, "an alert says what is lost", func() error {
		if got := lossAlert(t, m); !strings.Contains(got, "the snapshot of 20") || !strings.Contains(got, "lost: nothing;") {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
	isKind(t, m.API().AcknowledgeAlert(bounded(t), "nothing"), api.KindNotFound)
	ok(t, m.API().AcknowledgeAlert(bounded(t), "StoreRestored-"+m.ID))
	nodetest.Eventually(t, nodetest.Patience, "the alert is gone", func() error {
		if got := lossAlert(t, m); got != "" {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
}

// TestDamagedLeftAlone: the masters that there were when it became one are none any
// more, and it does not wait for them.
func TestDamagedLeftAlone(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{})
	m := c.Master()
	annotate(t, m, m.Name, "one")
	ok(t, m.Stop())
	editMembership(t, m, func(m *datadir.Membership) { m.Masters = []string{"127.0.0.1:1", "127.0.0.1:2"} })
	spoil(t, m)
	m.Start()
	stands(t, m, api.StoreServing, 2)
	hasLabel(t, m, m.Name, "one")
}

// isKind checks what kind of error the API gave.
func isKind(t testing.TB, err error, want api.Kind) {
	t.Helper()
	var e *api.Error
	if !errors.As(err, &e) || e.Kind != want {
		t.Errorf("the error is %v, want one of kind %s", err, want)
	}
}

// TestDamagedStandby comes back from the active master, with nothing lost.
func TestDamagedStandby(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	ok(t, standby.Stop())
	annotate(t, m, m.Name, "meanwhile")
	spoil(t, standby)
	standby.Start()
	event(t, standby, "StoreBack", "damaged")
	stands(t, standby, api.StoreServing, 1)
	hasLabel(t, standby, m.Name, "meanwhile")
	nodetest.Eventually(t, nodetest.Patience, "an alert says that files were damaged", func() error {
		if got := lossAlert(t, standby); !strings.Contains(got, "damaged") {
			return fmt.Errorf("it says %q", got)
		}
		return nil
	})
	ok(t, standby.API().AcknowledgeAlert(bounded(t), "StoreRestored-"+standby.ID))
	if aside, _ := filepath.Glob(filepath.Join(standby.Options.DataDir, "etcd.aside-*")); len(aside) != 1 {
		t.Errorf("set aside: %v", aside)
	}
	c.WaitStatus(standby, topology.StatusReady)
}

// TestDamagedActive: the only voter has lost what its standby knows; that takes
// over by itself.
func TestDamagedActive(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 1, nodetest.Options{Log: true})
	m := c.Master()
	standby := c.AddMaster("standby")
	c.WaitStatus(standby, topology.StatusReady)
	annotate(t, m, standby.Name, "kept")
	hasLabel(t, standby, standby.Name, "kept")
	ok(t, m.Stop())
	spoilDB(t, m)
	spoil(t, m)
	m.Start()
	stands(t, standby, api.StoreServing, 2)
	stands(t, m, api.StoreServing, 2)
	hasLabel(t, m, standby.Name, "kept")
	annotate(t, m, standby.Name, "on")
}

// TestDamagedKeyOfASecondMaster: the other masters have the same key, and nothing is
// lost with this one.
func TestDamagedKeyOfASecondMaster(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	second := c.AddMaster("second")
	c.WaitStatus(second, topology.StatusReady)
	ok(t, second.Stop())
	ok(t, os.WriteFile(filepath.Join(second.Options.DataDir, "store.key"), []byte("half a fi"), 0o600))
	err := daemon.Run(bounded(t), second.Options)
	var h interface{ Hint() string }
	if !errors.As(err, &h) || !strings.Contains(h.Hint(), "any other master") || strings.Contains(h.Hint(), "deletes this cluster") {
		t.Errorf("%v; it says %v", err, h)
	}
}
