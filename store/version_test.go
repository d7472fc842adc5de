package store_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

const laterEtcd = "3.99.0"

// convertDatabase records a later etcd in a stopped member's database.
func convertDatabase(t *testing.T, dir string) {
	db, err := bolt.Open(filepath.Join(dir, "member/snap/db"), 0o600, nil)
	runtest.OK(t, err)
	defer db.Close()
	runtest.OK(t, db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket(schema.Meta.Name()).Put(schema.MetaStorageVersionName, []byte(laterEtcd))
	}))
}

// convertLog records a later etcd only in the log, as if it had crashed right after its start.
func convertLog(t *testing.T, dir string) {
	log, err := wal.Open(zap.NewNop(), filepath.Join(dir, "member/wal"), &walpb.Snapshot{Index: new(uint64), Term: new(uint64)})
	runtest.OK(t, err)
	defer log.Close()
	_, state, entries, err := log.ReadAll()
	runtest.OK(t, err)
	raise, err := proto.Marshal(&etcdserverpb.InternalRaftRequest{ClusterVersionSet: &membershippb.ClusterVersionSetRequest{Ver: laterEtcd}})
	runtest.OK(t, err)
	next := entries[len(entries)-1].GetIndex() + 1
	state.Commit = &next
	runtest.OK(t, log.Save(state, []*raftpb.Entry{{Term: state.Term, Index: &next, Data: raise}}))
}

func TestOnlyVoterMayRebuildAStoreThatALaterEtcdConverted(t *testing.T) {
	for name, convert := range map[string]func(*testing.T, string){"database": convertDatabase, "log": convertLog} {
		t.Run(name, func(t *testing.T) {
			opts := storetest.Options(t)
			_, stop := storetest.Start(t, opts)
			stop()
			convert(t, opts.Dir)
			m, err := store.New(opts)
			runtest.OK(t, err)
			if err := m.Run(t.Context()); !errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), "etcd "+laterEtcd+" has converted") {
				t.Fatalf("got %v, want ErrDamaged with the later version", err)
			}
		})
	}
}

func TestOneOfSeveralVotersKeepsAStoreThatALaterEtcdConverted(t *testing.T) {
	g := storetest.Cluster(t, 3)
	runtest.OK(t, g.Stop(2))
	convertDatabase(t, g.Options(2).Dir)
	g.Launch(2)
	if err := g.Ended(2); err == nil || errors.Is(err, store.ErrDamaged) || !strings.Contains(err.Error(), "install the release") {
		t.Errorf("got %v, want the advice to install the later release", err)
	}
}

// All releases have this version, so no rollback can find a converted store. With another one, the last of several
// voters could not start again after a failed health gate: see node/feature/upgrade/DESIGN.md.
func TestEtcdHasTheMinorVersionOfAllReleases(t *testing.T) {
	if got, want := store.EtcdVersion(), "3.7"; got != want {
		t.Errorf("etcd is %s, want %s: first make the rollback of the last master work across these versions", got, want)
	}
}
