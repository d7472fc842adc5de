package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, path string) *datadir.Dir {
	t.Helper()
	d, err := datadir.Open(path)
	ok(t, err)
	t.Cleanup(func() { _ = d.Close() }) // it may be closed
	return d
}

// A second process is refused while the first one holds the
// directory, and a command waits for a daemon that is on its way out.
func TestSecondProcessCannotOpenTheDirectory(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "data")
	first := open(t, path)
	ok(t, first.Keep(datadir.Membership{ID: "n-1", Role: topology.RoleSub}))
	if _, err := datadir.Open(path); !errors.Is(err, datadir.ErrLocked) {
		t.Errorf("a second holder: %v, want ErrLocked", err)
	}
	if _, _, err := datadir.Take(t.Context(), path); !errors.Is(err, datadir.ErrLocked) {
		t.Errorf("a command beside a member's daemon: %v, want ErrLocked", err)
	}
	ok(t, first.Forget())
	left := time.AfterFunc(100*time.Millisecond, func() { _ = first.Close() })
	defer left.Stop()
	second, created, err := datadir.Take(t.Context(), path)
	ok(t, err)
	defer func() { ok(t, second.Close()) }()
	if created || second.Process() == first.Process() {
		t.Errorf("created %v, process %s after %s", created, second.Process(), first.Process())
	}
}

// TestSecretsAreNeverTemporaryFiles: others may see or keep those.
func TestSecretsAreNeverTemporaryFiles(t *testing.T) {
	d := open(t, t.TempDir())
	runtest.NoTemporaryFiles(t)
	ok(t, d.Write(datadir.AdminTokenFile, []byte("x")))
}

// A node belongs to a cluster from node.json on and until it is
// gone.
func TestMembershipLastsWhileItsFileExists(t *testing.T) {
	t.Parallel()
	d := open(t, t.TempDir())
	if _, err := d.Membership(); !errors.Is(err, datadir.ErrNotMember) {
		t.Errorf("nothing is there: %v, want ErrNotMember", err)
	}
	ok(t, d.Vacant())
	ok(t, d.Keep(datadir.Membership{ID: "n-1", Name: "board1", Role: topology.RoleMaster}))
	if err := d.Vacant(); !errors.Is(err, datadir.ErrMember) {
		t.Errorf("a member's directory is free: %v, want ErrMember", err)
	}
	_, err := d.Change(func(m *datadir.Membership) {
		m.BeginEpoch(workload.Epoch{Number: 4}, 7, 9, "a test", time.Now())
	})
	ok(t, err)
	m, err := datadir.ReadMembership(d.Path())
	ok(t, err)
	if m.Epoch.Number != 5 || m.StoreEpoch != 5 {
		t.Errorf("after a new epoch: %+v", m)
	}
	ok(t, os.WriteFile(d.Join(datadir.MemberFile), []byte("{"), 0o600))
	if _, err := d.Membership(); err == nil || errors.Is(err, datadir.ErrNotMember) {
		t.Errorf("a damaged node.json: %v", err)
	}
	// Whatever else a later release has changed in it.
	ok(t, os.WriteFile(d.Join(datadir.MemberFile), []byte(`{"version": 3, "id": {"key": "n-1"}}`), 0o600))
	for what, err := range map[string]error{"read": member(d), "joined": d.Vacant()} {
		if !errors.Is(err, datadir.ErrNewer) || strings.Contains(err.Error(), "reset") {
			t.Errorf("a node.json of a newer piccolo is %s: %v", what, err)
		}
	}
}

// An epoch that the disk does not take counts for this process, and is written
// with the next change.
func TestUnwrittenEpochIsSavedWithTheNextChange(t *testing.T) {
	t.Parallel()
	d := open(t, t.TempDir())
	ok(t, d.Keep(datadir.Membership{ID: "n-1", Role: topology.RoleSub}))
	file, away := d.Join(datadir.MemberFile), d.Join("away")
	ok(t, os.Rename(file, away))
	second := workload.FirstEpoch().Next("n-2", "a test", time.Now(), 0, 0)
	if err := d.RaiseEpoch(second); err == nil {
		t.Error("an epoch that is not on the disk is said to be there")
	}
	ok(t, os.Rename(away, file))
	m, err := d.Membership()
	ok(t, err)
	written, err := datadir.ReadMembership(d.Path())
	ok(t, err)
	if m.Epoch.Number != 2 || written.Epoch.Number != 0 {
		t.Errorf("epoch = %d in memory and %d on disk, want 2 and 0", m.Epoch.Number, written.Epoch.Number)
	}
	_, err = d.Change(func(m *datadir.Membership) { m.Name = "board1" })
	ok(t, err)
	ok(t, d.RaiseEpoch(workload.FirstEpoch()))
	written, err = datadir.ReadMembership(d.Path())
	ok(t, err)
	if written.Epoch.ID != second.ID || written.Name != "board1" {
		t.Errorf("after the next change: %+v", written)
	}
}

// The data of a cluster are in the way of a new membership, and not what
// the power has left of a restore, or of a node that was leaving.
func TestOnlyClusterDataBlocksANewMembership(t *testing.T) {
	t.Parallel()
	d := open(t, t.TempDir())
	secrets := []string{pki.NodeKeyFile, pki.CAKeyFile, datadir.StoreKeyFile, datadir.AdminTokenFile}
	for _, name := range secrets {
		ok(t, d.Write(name, []byte("x")))
	}
	ok(t, os.Mkdir(d.Join(datadir.EtcdDir), 0o700))
	if err := d.Vacant(); err == nil || !strings.Contains(err.Error(), "restore that file") {
		t.Errorf("node.json alone is missing: %v", err)
	}
	ok(t, d.Write(datadir.RestoreFile, []byte("x")))
	if err := d.Vacant(); err != nil {
		t.Errorf("a restore was interrupted: %v", err)
	}
	ok(t, d.Remove(datadir.RestoreFile))
	ok(t, d.Keep(datadir.Membership{ID: "n-1", Role: topology.RoleMaster}))
	ok(t, d.Forget())
	if err := d.Vacant(); err != nil {
		t.Errorf("a node was leaving: %v", err)
	}
	for _, name := range secrets {
		if _, err := os.Stat(d.Join(name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stat of %s without a membership = %v, want ErrNotExist", name, err)
		}
	}
}

// Clear leaves foreign files and those that the caller asks to keep.
func TestClearSparesForeignAndKeptFiles(t *testing.T) {
	t.Parallel()
	d := open(t, t.TempDir())
	ok(t, d.Write(".piccolo-check-123", nil)) // a power cut has ended a check of the disk
	ok(t, datadir.Foreign(d.Path()))
	for _, name := range []string{"node.json", ".node.json123", "etcd.aside-1", "ca.key", "recovery.key", "photo.jpg"} {
		ok(t, d.Write(name, []byte("x")))
	}
	if err := datadir.Foreign(d.Path()); err == nil {
		t.Error("a photo is taken for piccolo's")
	}
	ok(t, d.DropSecrets())
	if _, err := os.Stat(d.Join(pki.CAKeyFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a sub has the CA's key: %v, want ErrNotExist", err)
	}
	ok(t, d.Clear(datadir.RecoveryKeyFile))
	left, err := filepath.Glob(filepath.Join(d.Path(), "*"))
	ok(t, err)
	if len(left) != 3 { // lock, photo.jpg, recovery.key
		t.Errorf("left: %v", left)
	}
	ok(t, d.Clear())
	if traces, err := datadir.Traces(d.Path()); traces || err != nil {
		t.Errorf("traces after clear: %v, %v", traces, err)
	}
}

func member(d *datadir.Dir) error {
	_, err := d.Membership()
	return err
}
