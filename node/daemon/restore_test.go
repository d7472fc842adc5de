package daemon_test

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// recoveryKeyOf reads what init left.
func recoveryKeyOf(t testing.TB, n *nodetest.Node) clusterbackup.Key {
	t.Helper()
	text, err := os.ReadFile(n.Path(datadir.RecoveryKeyFile))
	ok(t, err)
	key, err := clusterbackup.ParseKey(text)
	ok(t, err)
	return key
}

// The only master is destroyed, and the cluster is restored on a new board from a sub's backup. The subs find the new
// address by themselves.
func TestSubBackupRestoresCluster(t *testing.T) {
	t.Parallel()
	c := nodetest.With(t, 3, nodetest.Options{Log: true})
	burnt, subs := c.Master(), []*nodetest.Node{c.Node(1), c.Node(2)}
	key := recoveryKeyOf(t, burnt)
	before := c.Init
	annotate(t, burnt, subs[0].Name, "attic")

	var saved bytes.Buffer
	ok(t, burnt.API().SaveBackup(bounded(t), &saved))
	v, err := setup.VerifyBackup(t.Context(), bytes.NewReader(saved.Bytes()), &key)
	ok(t, err)
	if !v.Opened || v.Records < 5 || !v.Complete || v.ClusterID != before.ClusterID {
		t.Errorf("the backup is %+v", v)
	}
	if !slices.ContainsFunc(v.Nodes, func(n topology.Node) bool { return n.ID == subs[0].ID && n.Name == subs[0].Name }) {
		t.Errorf("got the nodes %+v in the backup, want %s among them", v.Nodes, subs[0].Name)
	}
	// A sub may hold a backup from before the last join, and keeps it for most of an hour unless the key changes.
	key, err = clusterbackup.NewKey(key.Cluster, key.Fingerprint, time.Now())
	ok(t, err)
	_, err = burnt.API().SetRecoveryKey(bounded(t), key.Recipient(), true)
	ok(t, err)
	held := subs[1].Path("held", "backup.piccolo")
	await(t, burnt, "two subs hold a backup that has both", burnt.API().Backups, func(b backuprecord.Backups) bool {
		stale := func(h backuprecord.HeldBackup) bool { return h.Recipient != key.Recipient() || h.Revision < v.Revision }
		return len(b.Held) == 2 && !slices.ContainsFunc(b.Held, stale)
	})
	own, err := subs[1].API().Backups(bounded(t))
	ok(t, err)
	if len(own.Value.Held) != 1 || own.Value.Held[0].Path != held {
		t.Errorf("the sub says that it holds %v", own.Value.Held)
	}

	burnt.Kill()
	ok(t, os.RemoveAll(burnt.Options.DataDir))
	f, err := os.Open(held)
	ok(t, err)
	defer f.Close()
	fresh, res := c.Restore("fresh", f, key)
	if res.ClusterID != before.ClusterID || res.Fingerprint != before.Fingerprint || len(res.Subs) != 2 || len(res.Masters) != 1 {
		t.Errorf("restored is %+v", res)
	}
	if _, err := os.Stat(fresh.Path(datadir.RestoreFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the backup's snapshot is left: %v, want ErrNotExist", err)
	}
	for _, sub := range subs {
		waitState(t, fresh, sub, topology.StatusReady)
		waitMode(t, sub, "Online", "")
	}
	waitState(t, fresh, fresh, topology.StatusReady)
	waitState(t, fresh, burnt, topology.StatusNotReady)
	if _, err := fresh.API().Node(bounded(t), burnt.ID); err != nil {
		t.Error(err)
	}
}

// A failed restore leaves no files, and an interrupted one can be repeated.
func TestFailedRestoreLeavesNoFiles(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 1)
	key := recoveryKeyOf(t, c.Master())
	var saved bytes.Buffer
	ok(t, c.Master().API().SaveBackup(bounded(t), &saved))
	other, err := clusterbackup.NewKey(key.Cluster, key.Fingerprint, time.Now())
	ok(t, err)
	n := c.Prepare("fresh")
	n.Options.APIPort, n.Options.EtcdPeerPort = storetest.FreePort(t), storetest.FreePort(t)
	for name, x := range map[string]struct {
		data []byte
		key  clusterbackup.Key
		want error
	}{
		"truncated":   {saved.Bytes()[:saved.Len()-100], key, clusterbackup.ErrDamaged},
		"another key": {saved.Bytes(), other, clusterbackup.ErrWrongKey},
	} {
		_, err := setup.Restore(t.Context(), setup.RestoreOptions{InitOptions: setup.InitOptions{Options: n.Options, Name: "fresh"}, Backup: bytes.NewReader(x.data), Key: x.key})
		if !errors.Is(err, x.want) {
			t.Errorf("%s: error = %v, want %v", name, err, x.want)
		}
		if _, err := os.Stat(n.Options.DataDir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: something is left in the data directory: %v, want ErrNotExist", name, err)
		}
	}
	_, err = setup.Restore(t.Context(), setup.RestoreOptions{InitOptions: setup.InitOptions{Options: c.Master().Options, Name: "main"}, Backup: bytes.NewReader(saved.Bytes()), Key: key})
	if !errors.Is(err, datadir.ErrLocked) && !errors.Is(err, datadir.ErrMember) {
		t.Errorf("on a member: %v", err)
	}
	for range 2 {
		_, err := setup.Restore(t.Context(), setup.RestoreOptions{
			InitOptions: setup.InitOptions{Options: n.Options, Name: "fresh"}, Backup: bytes.NewReader(saved.Bytes()), Key: key,
		})
		ok(t, err)
		ok(t, os.Remove(n.Path(datadir.MemberFile))) // written last, so this simulates a power cut
	}
}

// Nodes on loopback addresses use no mDNS.
func TestSubFindsRestoredMasterWithOlderGossipKeys(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	lost := c.Master()
	sub := c.Node(1)
	var saved bytes.Buffer
	ok(t, lost.API().SaveBackup(bounded(t), &saved))
	lost.Kill()
	sub.Kill()
	rotated := gossip.Keyring{Primary: gossip.Key{1}}
	ok(t, os.WriteFile(sub.Path(datadir.GossipFile), rotated.Encode(), 0o600))
	// On the old port, the new master would also respond at the old loopback address.
	sub.Options.APIPort = storetest.FreePort(t)
	sub.Start()

	fresh, _ := c.Restore("fresh", &saved, recoveryKeyOf(t, lost), func(n *nodetest.Node) {
		n.Options.APIPort = sub.Options.APIPort
	})
	waitMode(t, sub, "Online", "")
	waitState(t, fresh, sub, topology.StatusReady)
}
