package backup

import (
	"io"
	"time"

	"piccolo.io/piccolo/node/api/clusterbackup"
)

// A backup and its recovery key.
type (
	Info     = clusterbackup.Info
	Key      = clusterbackup.Key
	Manifest = clusterbackup.Manifest
	Parts    = clusterbackup.Parts
)

// Size limits, and the names of the parts.
const (
	MaxKeyFile   = clusterbackup.MaxKeyFile
	MaxSnapshot  = clusterbackup.MaxSnapshot
	CACertName   = clusterbackup.CACertName
	CAKeyName    = clusterbackup.CAKeyName
	StoreKeyName = clusterbackup.StoreKeyName
	GossipName   = clusterbackup.GossipName
	SnapshotName = clusterbackup.SnapshotName
)

// Errors from reading a backup or a key.
var (
	ErrNotBundle    = clusterbackup.ErrNotBundle
	ErrNewer        = clusterbackup.ErrNewer
	ErrDamaged      = clusterbackup.ErrDamaged
	ErrWrongKey     = clusterbackup.ErrWrongKey
	ErrOtherCluster = clusterbackup.ErrOtherCluster
	ErrBadKey       = clusterbackup.ErrBadKey
)

// NewKey calls [clusterbackup.NewKey].
func NewKey(cluster, fingerprint string, now time.Time) (Key, error) {
	return clusterbackup.NewKey(cluster, fingerprint, now)
}

// ParseKey calls [clusterbackup.ParseKey].
func ParseKey(text []byte) (Key, error) { return clusterbackup.ParseKey(text) }

// ValidateRecipient calls [clusterbackup.ValidateRecipient].
func ValidateRecipient(recipient string) error { return clusterbackup.ValidateRecipient(recipient) }

// ReadManifest calls [clusterbackup.ReadManifest].
func ReadManifest(r io.Reader) (Manifest, error) { return clusterbackup.ReadManifest(r) }

// Check calls [clusterbackup.Check].
func Check(r io.Reader) (Info, error) { return clusterbackup.Check(r) }

// Open calls [clusterbackup.Open].
func Open(r io.Reader, key Key, take func(m Manifest, name string, part io.Reader) error) (Info, error) {
	return clusterbackup.Open(r, key, take)
}

// Write calls [clusterbackup.Write].
func Write(w io.Writer, m Manifest, p Parts) (Info, error) { return clusterbackup.Write(w, m, p) }
