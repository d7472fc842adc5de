package backup

import (
	"io"
	"time"

	"piccolo.io/piccolo/node/api/backup"
)

// A backup and its recovery key.
type (
	Info     = backup.Info
	Key      = backup.Key
	Manifest = backup.Manifest
	Parts    = backup.Parts
)

// Size limits, and the names of the parts.
const (
	MaxKeyFile   = backup.MaxKeyFile
	MaxSnapshot  = backup.MaxSnapshot
	CACertName   = backup.CACertName
	CAKeyName    = backup.CAKeyName
	StoreKeyName = backup.StoreKeyName
	GossipName   = backup.GossipName
	SnapshotName = backup.SnapshotName
)

// Errors from reading a backup or a key.
var (
	ErrNotBundle    = backup.ErrNotBundle
	ErrNewer        = backup.ErrNewer
	ErrDamaged      = backup.ErrDamaged
	ErrWrongKey     = backup.ErrWrongKey
	ErrOtherCluster = backup.ErrOtherCluster
	ErrBadKey       = backup.ErrBadKey
)

// NewKey calls [backup.NewKey].
func NewKey(cluster, fingerprint string, now time.Time) (Key, error) {
	return backup.NewKey(cluster, fingerprint, now)
}

// ParseKey calls [backup.ParseKey].
func ParseKey(text []byte) (Key, error) { return backup.ParseKey(text) }

// ValidateRecipient calls [backup.ValidateRecipient].
func ValidateRecipient(recipient string) error { return backup.ValidateRecipient(recipient) }

// ReadManifest calls [backup.ReadManifest].
func ReadManifest(r io.Reader) (Manifest, error) { return backup.ReadManifest(r) }

// Check calls [backup.Check].
func Check(r io.Reader) (Info, error) { return backup.Check(r) }

// Open calls [backup.Open].
func Open(r io.Reader, key Key, take func(m Manifest, name string, part io.Reader) error) (Info, error) {
	return backup.Open(r, key, take)
}

// Write calls [backup.Write].
func Write(w io.Writer, m Manifest, p Parts) (Info, error) { return backup.Write(w, m, p) }
