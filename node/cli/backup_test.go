package cli

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/feature/install/setup"
)

// files lists a directory, except for the files that every bench has.
func files(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if e.Name() != "run" && e.Name() != "piccolo.yaml" {
			names = append(names, e.Name())
		}
	}
	return names
}

// With "-", stdout contains only the backup, and must not be a terminal.
func TestBackupToStandardOutput(t *testing.T) {
	b := newBench(t)
	b.serve()
	b.want(0, b.do(t.Context(), "backup", "save", "-"), "piccolo backup 1", "Backup of cluster farm: revision 42")
	if _, err := clusterbackup.Check(bytes.NewReader(b.out.Bytes())); err != nil {
		t.Error(err)
	}
	b.out.Reset()
	b.err.Reset()
	a := b.app(&b.out)
	a.IsTerminal = func(any) bool { return true }
	b.want(2, a.run(t.Context(), []string{"piccolo", "backup", "save", "-"}), "", "refusing to write a backup to a terminal")
	if b.out.Len() > 0 {
		t.Errorf("%d bytes went to the terminal", b.out.Len())
	}
}

// A truncated download fails and keeps the existing file.
func TestTruncatedBackupKeepsExistingFile(t *testing.T) {
	b := newBench(t)
	b.serve()
	file := filepath.Join(b.dir, "farm.piccolo")
	b.want(0, b.do(t.Context(), "backup", "save", file), "Saved as "+file, "")
	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode of the backup = %v (%v), want 0600", info.Mode(), err)
	}
	b.daemon.broken = true
	b.want(5, b.do(t.Context(), "backup", "save", file), "", "the backup download is incomplete")
	b.want(5, b.do(t.Context(), "backup", "save", "-"), "", "Hint: discard the partial output and try again")
	if after, err := os.ReadFile(file); err != nil || !bytes.Equal(after, before) {
		t.Errorf("the older backup is another one: %v", err)
	}
	if left := files(t, b.dir); len(left) != 1 {
		t.Errorf("files are left: %v", left)
	}
	b.daemon.broken, b.daemon.minority = false, true
	b.want(0, b.do(t.Context(), "backup", "save", file), "Saved as", "Warning: the master that created this backup had no quorum")
	b.want(2, b.do(t.Context(), "backup", "save", filepath.Join(b.dir, "none", "farm.piccolo")), "", "save the backup")
}

// An existing key file is never overwritten, because it may decrypt other backups.
func TestBackupKeyNeverOverwritesAFile(t *testing.T) {
	b := newBench(t)
	b.serve()
	file := filepath.Join(b.dir, "recovery.key")
	b.want(4, b.do(t.Context(), "backup", "key", file), "", "use --replace if that key is lost")
	b.daemon.keyless = true
	b.want(0, b.do(t.Context(), "backup", "key", file), "of cluster farm saved to "+file, "")
	key, err := boardcmd.ReadRecoveryKey(file)
	if err != nil {
		t.Fatal(err)
	}
	if reported, want := <-b.daemon.last, "key "+key.Recipient()+" false"; reported != want {
		t.Errorf("the master received %q, want %q", reported, want)
	}
	text, _ := os.ReadFile(file)
	b.want(2, b.do(t.Context(), "backup", "key", "--replace", file), "", "file exists")
	if again, err := os.ReadFile(file); err != nil || !bytes.Equal(again, text) {
		t.Error("the older key was overwritten")
	}
	left := append(files(t, b.dir), files(t, filepath.Join(b.dir, ".config", "piccolo"))...)
	if got, want := strings.Join(left, " "), ".config recovery.key recovery-farm.key"; got != want {
		t.Errorf("got the files %q, want %q", got, want)
	}
}

// A restore checks for its key and backup file before it changes the machine.
func TestRestoreChecksItsInputFirst(t *testing.T) {
	b := newBench(t)
	file, keyFile := filepath.Join(b.dir, "farm.piccolo"), filepath.Join(b.dir, "recovery.key")
	bundle, err := b.daemon.bundle()
	if err == nil {
		err = errors.Join(os.WriteFile(file, bundle, 0o600), os.WriteFile(keyFile, b.daemon.key.Encode(), 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	b.want(2, b.do(t.Context(), "backup", "restore", file), "", "a recovery key is required")
	b.want(2, b.do(t.Context(), "backup", "restore", file, "--key", keyFile+"x"), "", "read the recovery key")
	b.want(2, b.do(t.Context(), "backup", "restore", file, "--key", file), "", "recovery key")
	b.want(3, b.do(t.Context(), "backup", "restore", file+"x", "--key", keyFile), "", "open backup")
	b.fail = &backupError{clusterbackup.ErrOtherCluster}
	b.want(6, b.do(t.Context(), "backup", "restore", file, "--key", keyFile), "", "different clusters", "restore")
	for _, from := range []string{file, "-"} {
		key := b.daemon.key
		b = newBench(t)
		b.booted, b.in, b.daemon.key = true, string(bundle), key
		b.want(0, b.do(t.Context(), "backup", "restore", from, "--key", keyFile, "--name", "board-1"), "Cluster farm (c-0123456789ab) restored", "", "restore", "install", "start", "reload")
		if b.restored.Key.Recipient() != b.daemon.key.Recipient() || b.restored.Name != "board-1" {
			t.Errorf("unexpected options for the restore: %v", b.restored)
		}
	}
}

// backupError wraps an error.
type backupError struct{ error }

func (e *backupError) Unwrap() error { return e.error }

// restore is the fake machine's restore. It only verifies the checksum.
func (b *bench) restore(_ context.Context, o setup.RestoreOptions) (setup.RestoreResult, error) {
	b.did, b.restored = append(b.did, "restore"), o
	info, err := clusterbackup.Check(o.Backup)
	if err = errors.Join(err, b.fail); err != nil {
		return setup.RestoreResult{}, err
	}
	return setup.RestoreResult{NodeID: "n-000000000001", Name: "board-1", Cluster: info.Cluster, ClusterID: info.ClusterID, API: "10.0.0.1:7443", BackupTime: info.Time, Records: 7, Epoch: 101}, nil
}

// With the key, verify also finds damage that the outer checksum cannot show.
func TestVerifyWithKeyFindsInnerDamage(t *testing.T) {
	b := newBench(t)
	bundle, err := b.daemon.bundle()
	if err != nil {
		t.Fatal(err)
	}
	other, err := farmKey()
	if err != nil {
		t.Fatal(err)
	}
	write := func(name string, content []byte) string { return b.write(name, string(content)) }
	good, key, wrong := write("good", bundle), write("key", b.daemon.key.Encode()), write("wrong", other.Encode())
	flipped := bytes.Clone(bundle)
	flipped[len(flipped)-50] ^= 1
	for _, c := range []struct {
		args []string
		code int
		errs string
	}{
		{[]string{good}, 0, ""},
		{[]string{write("short", bundle[:len(bundle)/2])}, 2, "incomplete or damaged"},
		{[]string{write("flipped", flipped)}, 2, "incomplete or damaged"},
		{[]string{write("text", []byte("hello"))}, 2, "not a piccolo backup"},
		{[]string{write("empty", nil)}, 2, "not a piccolo backup"},
		{[]string{good, "--key", wrong}, 6, "cannot decrypt this backup"},
		{[]string{good, "--key", good}, 2, "recovery key"},
		{[]string{good, "--key", key}, 1, ""}, // the snapshot is not a store
		{[]string{filepath.Join(b.dir, "none")}, 3, "no such file"},
		{nil, 2, "FILE"},
	} {
		got := b.do(t.Context(), append([]string{"backup", "verify"}, c.args...)...)
		if got != c.code || !strings.Contains(b.err.String(), c.errs) || (got == 0) != strings.Contains(b.out.String(), "The checksum matches") {
			t.Errorf("verify %q: exit %d, want %d\n%s%s", c.args, got, c.code, &b.out, &b.err)
		}
	}
}

func TestBackupKeepsRecoveryKey(t *testing.T) {
	b := newBench(t)
	b.serve()
	file := b.write("recovery.key", string(b.daemon.key.Encode()))
	b.want(2, b.do(t.Context(), "backup", "save", file), "", "is a recovery key")
	if _, err := boardcmd.ReadRecoveryKey(file); err != nil {
		t.Error(err)
	}
}

// Once the data is restored, Ctrl-C must not leave the node without a daemon or the user without instructions.
func TestLateInterruptStillFinishesRestore(t *testing.T) {
	for _, booted := range []bool{true, false} {
		b := newBench(t)
		bundle, err := b.daemon.bundle()
		if err != nil {
			t.Fatal(err)
		}
		b.booted, b.in = booted, string(bundle)
		ctx, interrupt := context.WithCancel(t.Context())
		a := b.app(&b.out)
		a.board.Machine.Restore = func(ctx context.Context, o setup.RestoreOptions) (setup.RestoreResult, error) {
			defer interrupt()
			return b.restore(ctx, o)
		}
		a.board.Machine.Run = func(ctx context.Context, _ config.Options) error { return ctx.Err() }
		code := a.run(ctx, []string{"piccolo", "backup", "restore", "-", "--key", b.write("key", string(b.daemon.key.Encode()))})
		if booted {
			b.want(130, code, "restored", "run `piccolo status`", "restore", "install", "start", "reload")
		} else {
			b.want(130, code, "", "run `piccolo run`", "restore")
		}
	}
}

func TestBackupRestoreFromWrongPlace(t *testing.T) {
	b := newBench(t)
	key := b.write("key", string(b.daemon.key.Encode()))
	b.want(2, b.do(t.Context(), "backup", "restore", "me@nas:/srv", "--key", key), "", "instead of USER@HOST:PATH")
	b.want(3, b.do(t.Context(), "backup", "restore", "farm-12:00", "--key", key), "", "open backup")
	b.want(3, b.do(t.Context(), "backup", "restore", b.dir, "--key", key), "", "contains the directory c-0123456789ab")
}
