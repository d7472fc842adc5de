package backuprecord

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// Backups is one node's view of the cluster's backups and snapshots.
type Backups struct {
	// Key is the key that backups are encrypted to. It is nil if there is none yet or if a sub responds.
	Key *RecoveryKey `json:"key,omitempty"`
	// KeyFile is the path of the private recovery key if it is stored on the responding sub, a former master. On a
	// master, see Key.OnMaster.
	KeyFile string `json:"key_file,omitempty"`
	// Fingerprint identifies the cluster's CA. A recovery key belongs to one cluster.
	Fingerprint string `json:"fingerprint"`
	// Snapshots lists the snapshots on the responding master's disk, newest first. A single master recovers from them
	// when its data is damaged.
	Snapshots []Snapshot `json:"snapshots"`
	// Held lists the backups stored on subs. A responding sub lists only its own.
	Held []HeldBackup `json:"held"`
}

// RecoveryKey is the cluster's public recovery key.
type RecoveryKey struct {
	// Recipient is the key in age format (age1…).
	Recipient string    `json:"recipient"`
	CreatedAt time.Time `json:"created_at"`
	// OnMaster is the path of the private key if it is still on the responding master, where it should not be kept.
	OnMaster string `json:"on_master,omitempty"`
}

// Snapshot is a snapshot of the store on a master's disk.
type Snapshot struct {
	Path     string    `json:"path"`
	Revision int64     `json:"revision"`
	Time     time.Time `json:"time"`
	Bytes    int64     `json:"bytes"`
}

// Held describes the encrypted backup that a sub stores.
type Held struct {
	// Revision, Epoch and Time describe the store snapshot in the backup.
	Revision int64     `json:"revision"`
	Epoch    uint64    `json:"epoch"`
	Time     time.Time `json:"time"`
	Bytes    int64     `json:"bytes"`
	// Recipient is the key that the backup is encrypted to.
	Recipient string `json:"recipient"`
}

// HeldBackup is a backup and the sub that stores it.
type HeldBackup struct {
	Held
	// Node and NodeName are the sub's ID and name. Path is the backup file, and is set only if that sub responds.
	Node     string `json:"node"`
	NodeName string `json:"node_name"`
	Path     string `json:"path,omitempty"`
}

// RecoveryKeyCheck names the check that reports that a sub stores no backup because it has the private recovery key.
const RecoveryKeyCheck = "recovery_key"

// HoldersWanted is the number of subs that store the latest backup.
const HoldersWanted = 2

// Holders selects the subs that store the latest backup. The selection is stable: if one of them leaves, only that sub
// is replaced.
func Holders(subs []string) []string {
	weight := func(id string) string {
		sum := sha256.Sum256([]byte("piccolo holder of backups " + id))
		return string(sum[:])
	}
	out := slices.Clone(subs)
	lean.SortFunc(out, func(a, b string) int { return cmp.Compare(weight(b), weight(a)) })
	return out[:min(len(out), HoldersWanted)]
}
