package daemon_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
)

// TestHeldBackupOfADamagedSnapshot: a snapshot that the card has damaged since it
// was verified is not what a sub gets to hold, in place of one that was good: the
// sub cannot look into it.
func TestHeldBackupOfADamagedSnapshot(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	key := recoveryKeyOf(t, c.Master())
	ok(t, c.Master().API().SaveBackup(bounded(t), io.Discard))
	snapshots, err := filepath.Glob(filepath.Join(c.Master().Options.DataDir, "snapshots", "*.db"))
	ok(t, err)
	if len(snapshots) == 0 {
		t.Fatal("no snapshot was left")
	}
	for _, path := range snapshots {
		b, err := os.ReadFile(path)
		ok(t, err)
		b[len(b)/2] ^= 1
		ok(t, os.WriteFile(path, b, 0o600))
	}
	sub := c.Add("late")
	nodetest.Eventually(t, nodetest.Patience, "the sub holds a backup", func() error {
		list, err := sub.API().Backups(bounded(t))
		if err == nil && len(list.Value.Held) == 0 {
			err = fmt.Errorf("it holds none")
		}
		return err
	})
	held, err := os.Open(filepath.Join(sub.Options.DataDir, "held", "backup.piccolo"))
	ok(t, err)
	defer held.Close()
	v, err := setup.VerifyBackup(t.Context(), held, &key)
	ok(t, err)
	if !v.Opened {
		t.Errorf("%+v", v)
	}
}

// TestRecoveryKeyOnASub: the key that a demotion has left on a board is told of,
// there and at the master.
func TestRecoveryKeyOnASub(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	list, err := sub.API().Backups(bounded(t))
	ok(t, err)
	if list.Value.KeyFile != "" {
		t.Errorf("a key is told of that is not there: %s", list.Value.KeyFile)
	}
	path := filepath.Join(sub.Options.DataDir, datadir.RecoveryKeyFile)
	ok(t, os.WriteFile(path, []byte("a secret"), 0o600))
	if list, err = sub.API().Backups(bounded(t)); err != nil || list.Value.KeyFile != path {
		t.Errorf("the key in %s is not told of, but %q: %v", path, list.Value.KeyFile, err)
	}
	sub.Restart()
	nodetest.Eventually(t, nodetest.Patience, "the master is told", func() error {
		if n := alerts(t, c, "Readiness/recovery_key"); n != 1 {
			return fmt.Errorf("%d alerts", n)
		}
		return nil
	})
}
