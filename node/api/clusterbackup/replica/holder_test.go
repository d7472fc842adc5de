package replica_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/clusterbackup/replica"
)

// master sends its backup in chunks, as the network does.
type master struct {
	bundle []byte
	taken  int // bytes that the other side has taken
}

func (m *master) FetchBackup(_ context.Context, _ string, w io.Writer) error {
	for piece := m.bundle; len(piece) > 0; piece = piece[min(len(piece), 64<<10):] {
		n, err := w.Write(piece[:min(len(piece), 64<<10)])
		m.taken += n
		if err != nil {
			return err
		}
	}
	return nil
}

const fingerprint = "0123456789abcdef0123456789abcdef"

// bundle is a backup with a snapshot of that many bytes.
func bundle(t *testing.T, snapshot int64) []byte {
	t.Helper()
	key, err := clusterbackup.NewKey("home", fingerprint, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	_, err = clusterbackup.Write(&b, clusterbackup.Manifest{
		ClusterID: key.ClusterID, Cluster: key.Cluster, Fingerprint: fingerprint, Epoch: 1, Revision: 7, Time: time.Now(),
		Node: "board-1", Version: "v1", Recipient: key.Recipient(), SnapshotBytes: snapshot,
	}, clusterbackup.Parts{CACert: []byte("a"), CAKey: []byte("b"), StoreKey: []byte("c"), GossipKeys: []byte("d"), Snapshot: bytes.NewReader(make([]byte, snapshot))})
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// A node that holds the recovery key fetches no backup that the key decrypts, until the user moves the key.
func TestNoBackupIsStoredBesideItsKey(t *testing.T) {
	from, dir := &master{bundle: bundle(t, 1000)}, t.TempDir()
	key := filepath.Join(dir, "recovery.key")
	if err := os.WriteFile(key, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		h := replica.New(replica.Options{
			Dir: filepath.Join(dir, "held"), Node: "n-1", Fingerprint: fingerprint, RecoveryKey: key, Master: func() replica.Master { return from },
			Changed: func() {}, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		go func() { _ = h.Run(ctx) }()
		h.Ask(7)
		synctest.Wait()
		if err := h.Refusal(); err == nil || !strings.Contains(err.Error(), key) || from.taken > 0 || h.Holds() != nil {
			t.Errorf("with the key: fetched %d bytes, refusal %v; want no download and a refusal", from.taken, err)
		}
		if err := os.Remove(key); err != nil {
			t.Fatal(err)
		}
		h.Ask(7)
		synctest.Wait()
		if err := h.Refusal(); err != nil || h.Holds() == nil {
			t.Errorf("without the key: holds %v, refusal %v; want a backup and no refusal", h.Holds(), err)
		}
	})
}

// The node must not write a partial backup at every request, and it keeps the backup that it has.
func TestBackupThatDoesNotFitIsNotWritten(t *testing.T) {
	const reserve, snapshot = 128 << 20, 1 << 20
	b := bundle(t, snapshot)
	from, dir := &master{bundle: b}, t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		free := int64(reserve + snapshot/2)
		h := replica.New(replica.Options{
			Dir: dir, Node: "n-1", Fingerprint: fingerprint, Master: func() replica.Master { return from }, Changed: func() {},
			FreeSpace: func(string) (int64, error) { return free, nil }, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		})
		go func() { _ = h.Run(ctx) }()
		ask := func() {
			h.Ask(7)
			synctest.Wait()
		}
		ask()
		if h.Holds() != nil || from.taken != 0 {
			t.Errorf("%d bytes were written without space for the rest, held is %+v", from.taken, h.Holds())
		}
		free = reserve + 2*snapshot
		ask()
		if have := h.Holds(); have == nil || have.Bytes != int64(len(b)) {
			t.Errorf("with enough space: holds %+v, want the master's backup", have)
		}
		free = reserve
		ask()
		if _, err := os.Stat(h.Path()); err != nil || from.taken != len(b) {
			t.Errorf("disk full: fetched %d bytes, error %v; want the download stopped and the old backup kept", from.taken, err)
		}
	})
	if left, err := filepath.Glob(filepath.Join(dir, "*")); err != nil || len(left) != 1 {
		t.Errorf("files = %v, %v, want no unfinished download", left, err)
	}
}
