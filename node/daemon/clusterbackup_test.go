package daemon_test

import (
	"io"
	"os"
	"testing"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// A snapshot that was corrupted after its verification is not sent to a sub, which could not detect the damage.
func TestHeldBackupOfADamagedSnapshot(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	key := recoveryKeyOf(t, c.Master())
	ok(t, c.Master().API().SaveBackup(bounded(t), io.Discard))
	for _, path := range waitFiles(t, c.Master(), "snapshots/*.db") {
		b, err := os.ReadFile(path)
		ok(t, err)
		b[len(b)/2] ^= 1
		ok(t, os.WriteFile(path, b, 0o600))
	}
	sub := c.Add("late")
	await(t, sub, "it holds a backup", sub.API().Backups, func(b backuprecord.Backups) bool { return len(b.Held) > 0 })
	held, err := os.Open(sub.Path("held", "backup.piccolo"))
	ok(t, err)
	defer held.Close()
	v, err := setup.VerifyBackup(t.Context(), held, &key)
	ok(t, err)
	if !v.Opened {
		t.Errorf("verification = %+v, want the backup opened", v)
	}
}

// A recovery key left on a demoted node is reported there and on the master.
func TestRecoveryKeyOnASubIsReported(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	list, err := sub.API().Backups(bounded(t))
	ok(t, err)
	if list.Value.KeyFile != "" {
		t.Errorf("the list names a key file that does not exist: %s", list.Value.KeyFile)
	}
	path := sub.Path(datadir.RecoveryKeyFile)
	ok(t, os.WriteFile(path, []byte("a secret"), 0o600))
	if list, err = sub.API().Backups(bounded(t)); err != nil || list.Value.KeyFile != path {
		t.Errorf("want key file %s in the list, got %q, %v", path, list.Value.KeyFile, err)
	}
	sub.Restart()
	waitAlerts(t, c.Master(), "Readiness/recovery_key", 1)
}
