package daemon_test

import (
	"bytes"
	"os"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
)

// The release that failed its health gate had a later etcd, which has recorded its version in the store.
func TestOnlyMasterSurvivesARollbackToAnEarlierEtcd(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 1, nodetest.Options{})
	m := c.Master()
	annotate(t, m, m.Name, "during-the-trial")
	path := m.Path("etcd", "member", "snap", "db")
	own := []byte("storageVersion" + store.EtcdVersion())
	runtest.Eventually(t, "etcd records its version", func() string {
		if db, _ := os.ReadFile(path); !bytes.Contains(db, own) {
			return "the database lacks " + string(own)
		}
		return ""
	})
	ok(t, m.Stop())
	db, err := os.ReadFile(path)
	ok(t, err)
	later := bytes.Replace(own, []byte("3."), []byte("4."), 1)
	ok(t, os.WriteFile(path, bytes.ReplaceAll(db, own, later), 0o600))
	m.Start()
	waitStore(t, m, api.StoreServing, 2)
	waitNote(t, m, m.Name, "during-the-trial")
	waitLossAlert(t, m, "lost: nothing;")
}
