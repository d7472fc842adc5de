package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

const farmFingerprint = "0123456789abcdef0123456789abcdef"

// farmKey creates a recovery key for the fake cluster.
func farmKey() (clusterbackup.Key, error) {
	return clusterbackup.NewKey("farm", farmFingerprint, time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC))
}

// bundle returns a backup of the fake cluster. Its snapshot is not a valid store.
func (f *fakeServer) bundle() ([]byte, error) {
	const snapshot = "no database"
	var out bytes.Buffer
	_, err := clusterbackup.Write(&out, clusterbackup.Manifest{
		ClusterID: "c-0123456789ab", Cluster: "farm", Fingerprint: farmFingerprint, Epoch: 1, Revision: 42, Time: f.past(3 * time.Minute),
		Node: "board-1", Version: "v1.2.3", Recipient: f.key.Recipient(), SnapshotBytes: int64(len(snapshot)), Complete: !f.minority,
	}, clusterbackup.Parts{CACert: []byte("c"), CAKey: []byte("k"), StoreKey: []byte("s"), GossipKeys: []byte("g"), Snapshot: strings.NewReader(snapshot)})
	return out.Bytes(), err
}

func (f *fakeServer) backups() backuprecord.Backups {
	held := backuprecord.HeldBackup{Node: "n-000000000002", NodeName: "board-2", Path: "/var/lib/piccolo/held/backup.piccolo",
		Held: backuprecord.Held{Revision: 40, Epoch: 1, Time: f.past(3 * time.Hour), Bytes: 64_000, Recipient: f.key.Recipient()}}
	list := backuprecord.Backups{Fingerprint: farmFingerprint, Snapshots: []backuprecord.Snapshot{}, Held: []backuprecord.HeldBackup{held}}
	if f.stale {
		return list
	}
	list.Snapshots = append(list.Snapshots, backuprecord.Snapshot{Path: "/var/lib/piccolo/snapshots/1.db", Revision: 42, Time: f.past(3 * time.Minute), Bytes: 9000})
	if !f.keyless {
		list.Key = &backuprecord.RecoveryKey{Recipient: f.key.Recipient(), CreatedAt: f.past(50 * time.Hour), OnMaster: "/var/lib/piccolo/recovery.key"}
	}
	return list
}

func (f *fakeServer) backupRoutes(mux *http.ServeMux) {
	mux.HandleFunc("POST /api/v1/backups", func(w http.ResponseWriter, _ *http.Request) {
		b, err := f.bundle()
		switch {
		case f.stale:
			f.refuse(w, api.Unavailablef("make a backup: this node is a sub").WithHint("ask a master"))
			return
		case err != nil:
			f.refuse(w, api.Invalidf("%w", err))
			return
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		if f.broken {
			b = b[:len(b)-40]
		}
		_, _ = w.Write(b)
	})
	mux.HandleFunc("PUT /api/v1/backups/key", func(w http.ResponseWriter, r *http.Request) {
		var q api.RecoveryKeyRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		if f.keyError != nil {
			f.refuse(w, f.keyError)
			return
		}
		f.last <- fmt.Sprintf("key %s %v", q.Recipient, q.Replace)
		f.write(w, 200, "application/json", backuprecord.RecoveryKey{Recipient: q.Recipient, CreatedAt: f.now})
	})
}
