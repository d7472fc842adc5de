package clusterbackup

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// magic is the first line of every bundle. The number is the format version.
	magic  = "piccolo backup 1\n"
	family = "piccolo backup "
	// maxManifest and maxWord are the maximum sizes of the manifest and of each string in it, in bytes.
	maxManifest = 4 << 10
	maxWord     = 128
	// MaxSnapshot is the maximum size of the store snapshot in a bundle, in bytes: twice the capacity of etcd.
	MaxSnapshot = 16 << 30
)

// Errors about a bundle or a key.
var (
	// ErrNotBundle means that the data is not a Piccolo bundle.
	ErrNotBundle = errors.New("not a piccolo backup")
	// ErrNewer means that the bundle was created by a newer version of Piccolo.
	ErrNewer = errors.New("this backup was created by a newer version of piccolo")
	// ErrDamaged means that the bundle is truncated or was modified.
	ErrDamaged = errors.New("this backup is incomplete or damaged")
	// ErrWrongKey means that the bundle is encrypted to a different recovery key.
	ErrWrongKey = errors.New("this recovery key cannot decrypt this backup")
	// ErrOtherCluster means that the bundle and the key belong to different clusters.
	ErrOtherCluster = errors.New("backup and recovery key belong to different clusters")
	// ErrBadKey means that a recovery key or recipient is invalid.
	ErrBadKey = errors.New("not a piccolo recovery key")
)

// Manifest describes a bundle. It contains no secrets.
type Manifest struct {
	ClusterID string `json:"cluster_id"`
	Cluster   string `json:"cluster"`
	// Fingerprint is the CA fingerprint, 32 hex digits. See pki.Fingerprint.
	Fingerprint string `json:"fingerprint"`
	// Epoch is the cluster's epoch, and Revision the latest store revision in the bundle.
	Epoch    uint64 `json:"epoch"`
	Revision int64  `json:"revision"`
	// Time is when the snapshot was taken, according to the clock of the master named in Node.
	Time time.Time `json:"time"`
	Node string    `json:"node"`
	// Version is the Piccolo version that created the bundle.
	Version string `json:"version"`
	// Complete is true if the bundle contains every write acknowledged before the backup started. It is false if the
	// master had no quorum.
	Complete bool `json:"complete"`
	// Recipient is the public key that the bundle is encrypted to.
	Recipient string `json:"recipient"`
	// SnapshotBytes is the size of the store snapshot.
	SnapshotBytes int64 `json:"snapshot_bytes"`
}

var fingerprintPattern = lean.Regexp(`^[0-9a-f]{32}$`)

// ClusterIDOf returns the ID of a cluster that was created with the given CA. A cluster keeps its ID when it gets a new
// CA, but its bundles and recovery keys always have the ID of the CA that they belong to.
func ClusterIDOf(fingerprint string) string { return "c-" + fingerprint[:min(len(fingerprint), 12)] }

// Validate returns an error that names an invalid field, if there is one.
func (m Manifest) Validate() error {
	for name, text := range map[string]string{"node": m.Node, "version": m.Version} {
		if !shortAndPrintable(text) {
			return fmt.Errorf("invalid %s %.40q: must be a short printable string", name, text)
		}
	}
	if err := topology.ValidateName(m.Cluster); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if _, err := parseRecipient(m.Recipient); err != nil {
		return fmt.Errorf("invalid recipient %.40q", m.Recipient)
	}
	switch {
	case !fingerprintPattern.MatchString(m.Fingerprint):
		return fmt.Errorf("fingerprint %.40q is not 32 hex digits", m.Fingerprint)
	case m.ClusterID != ClusterIDOf(m.Fingerprint):
		return fmt.Errorf("cluster_id %.40q does not match the fingerprint", m.ClusterID)
	case m.Epoch < 1 || m.Revision < 1:
		return fmt.Errorf("epoch %d and revision %d must be at least 1", m.Epoch, m.Revision)
	case m.SnapshotBytes < 1 || m.SnapshotBytes > MaxSnapshot:
		return fmt.Errorf("invalid snapshot_bytes %d: must be between 1 and %d", m.SnapshotBytes, int64(MaxSnapshot))
	case m.Time.IsZero() || m.Time.Year() > 9999:
		return errors.New("time is missing")
	}
	return nil
}

// shortAndPrintable reports whether text is short and printable.
func shortAndPrintable(text string) bool {
	hidden := func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' }
	return text != "" && len(text) <= maxWord && !strings.ContainsFunc(text, hidden)
}

// head returns the bytes that precede the age file, and the encoded manifest.
func (m Manifest) head() (head, manifest []byte, err error) {
	if err := m.Validate(); err != nil {
		return nil, nil, err
	}
	if manifest, err = json.Marshal(m); err != nil {
		return nil, nil, err
	}
	if len(manifest) > maxManifest {
		return nil, nil, fmt.Errorf("the manifest is too large (%d bytes): the limit is %d", len(manifest), maxManifest)
	}
	head = binary.BigEndian.AppendUint32([]byte(magic), uint32(len(manifest)))
	return append(head, manifest...), manifest, nil
}

// ReadManifest reads the manifest at the start of a bundle. The result is not authenticated; only Open can verify it.
func ReadManifest(r io.Reader) (Manifest, error) {
	m, _, err := readHead(r)
	if err != nil {
		return Manifest{}, fmt.Errorf("read backup: %w", err)
	}
	return m, nil
}

// readHead returns the manifest both parsed and raw.
func readHead(r io.Reader) (m Manifest, manifest []byte, err error) {
	begin := make([]byte, len(magic)+4)
	n, err := io.ReadFull(r, begin)
	begin = begin[:n]
	switch {
	case err != nil && !isEOF(err):
		return m, nil, err
	case n == 0:
		return m, nil, fmt.Errorf("%w: the file is empty", ErrNotBundle)
	case bytes.HasPrefix(begin, []byte(magic)), bytes.HasPrefix([]byte(magic), begin):
	case bytes.HasPrefix(begin, []byte(family)):
		return m, nil, fmt.Errorf("%w: use the version of piccolo that created it, or a later one", ErrNewer)
	default:
		return m, nil, ErrNotBundle
	}
	if err != nil {
		return m, nil, fmt.Errorf("%w: truncated after %d bytes", ErrDamaged, n)
	}
	size := binary.BigEndian.Uint32(begin[len(magic):])
	if size == 0 || size > maxManifest {
		return m, nil, fmt.Errorf("%w: invalid manifest size of %d bytes", ErrDamaged, size)
	}
	manifest = make([]byte, size)
	if _, err := io.ReadFull(r, manifest); err != nil {
		if isEOF(err) {
			err = fmt.Errorf("%w: the manifest is truncated", ErrDamaged)
		}
		return m, nil, err
	}
	if err := json.Unmarshal(manifest, &m); err != nil {
		return m, nil, fmt.Errorf("%w: cannot parse the manifest: %w", ErrDamaged, err)
	}
	if err := m.Validate(); err != nil {
		return Manifest{}, nil, fmt.Errorf("%w: invalid manifest: %w", ErrDamaged, err)
	}
	return m, manifest, nil
}

func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }
