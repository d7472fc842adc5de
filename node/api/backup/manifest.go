package backup

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"filippo.io/age"

	"piccolo.io/piccolo/topology"
)

const (
	// magic begins every bundle. Its number is the version of what follows.
	magic  = "piccolo backup 1\n"
	family = "piccolo backup "
	// maxManifest bounds the manifest in bytes, maxWord each text in it.
	maxManifest = 4 << 10
	maxWord     = 128
	// MaxSnapshot bounds the snapshot of the store in a bundle, in bytes: twice
	// what etcd can hold at most.
	MaxSnapshot = 16 << 30
)

// What can be wrong with a bundle or a key.
var (
	// ErrNotBundle: it is no bundle of Piccolo at all.
	ErrNotBundle = errors.New("this is not a backup of piccolo")
	// ErrNewer: it is one of a later version of Piccolo.
	ErrNewer = errors.New("this backup was made by a newer piccolo")
	// ErrDamaged: it is incomplete, or something in it was changed.
	ErrDamaged = errors.New("this backup is incomplete or damaged")
	// ErrWrongKey: it is sealed to another recovery key.
	ErrWrongKey = errors.New("this recovery key does not open this backup")
	// ErrOtherCluster: bundle and key are of two clusters.
	ErrOtherCluster = errors.New("backup and recovery key belong to different clusters")
	// ErrBadKey: a recovery key or its recipient cannot be used.
	ErrBadKey = errors.New("not a recovery key of piccolo")
)

// Manifest says what a bundle is. It is no secret.
type Manifest struct {
	ClusterID string `json:"cluster_id"`
	Cluster   string `json:"cluster"`
	// Fingerprint of the cluster's CA, 32 hex digits; see pki.Fingerprint.
	Fingerprint string `json:"fingerprint"`
	// Epoch of the cluster, and the newest revision of its store that is inside.
	Epoch    uint64 `json:"epoch"`
	Revision int64  `json:"revision"`
	// Time is when the snapshot was taken, by the clock of the master Node.
	Time time.Time `json:"time"`
	Node string    `json:"node"`
	// Version of Piccolo that made the bundle.
	Version string `json:"version"`
	// Complete: everything that the cluster had acknowledged when it was begun is
	// inside. Otherwise no majority of the masters answered the one that made it.
	Complete bool `json:"complete"`
	// Recipient is the public half of the recovery key that opens it.
	Recipient string `json:"recipient"`
	// SnapshotBytes is the size of the store's snapshot.
	SnapshotBytes int64 `json:"snapshot_bytes"`
}

var fingerprintPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// clusterIDOf is the id of the cluster whose CA has this fingerprint.
func clusterIDOf(fingerprint string) string { return "c-" + fingerprint[:min(len(fingerprint), 12)] }

// Validate names the field that is wrong.
func (m Manifest) Validate() error {
	for name, text := range map[string]string{"node": m.Node, "version": m.Version} {
		if !word(text) {
			return fmt.Errorf("%s %.40q is not a short printable text", name, text)
		}
	}
	if err := topology.ValidateName(m.Cluster); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if _, err := age.ParseX25519Recipient(m.Recipient); err != nil {
		return fmt.Errorf("recipient %.40q is none", m.Recipient)
	}
	switch {
	case !fingerprintPattern.MatchString(m.Fingerprint):
		return fmt.Errorf("fingerprint %.40q is not 32 hex digits", m.Fingerprint)
	case m.ClusterID != clusterIDOf(m.Fingerprint):
		return fmt.Errorf("cluster_id %.40q does not belong to the fingerprint", m.ClusterID)
	case m.Epoch < 1 || m.Revision < 1:
		return fmt.Errorf("epoch %d and revision %d: want 1 at least", m.Epoch, m.Revision)
	case m.SnapshotBytes < 1 || m.SnapshotBytes > MaxSnapshot:
		return fmt.Errorf("snapshot_bytes %d: want 1 to %d", m.SnapshotBytes, int64(MaxSnapshot))
	case m.Time.IsZero() || m.Time.Year() > 9999:
		return errors.New("time is missing")
	}
	return nil
}

// word reports whether text is short and can be shown as it is.
func word(text string) bool {
	hidden := func(r rune) bool { return r < ' ' || r == 0x7f || r == '\uFFFD' }
	return text != "" && len(text) <= maxWord && !strings.ContainsFunc(text, hidden)
}

// head is what stands before the age file.
func (m Manifest) head() (head, manifest []byte, err error) {
	if err := m.Validate(); err != nil {
		return nil, nil, err
	}
	if manifest, err = json.Marshal(m); err != nil {
		return nil, nil, err
	}
	if len(manifest) > maxManifest {
		return nil, nil, fmt.Errorf("the manifest has %d bytes, at most %d are allowed", len(manifest), maxManifest)
	}
	head = binary.BigEndian.AppendUint32([]byte(magic), uint32(len(manifest)))
	return append(head, manifest...), manifest, nil
}

// ReadManifest reads the beginning of a bundle. It believes what stands there:
// only Open, with the key, knows whether it is true.
func ReadManifest(r io.Reader) (Manifest, error) {
	m, _, err := readHead(r)
	if err != nil {
		return Manifest{}, fmt.Errorf("read backup: %w", err)
	}
	return m, nil
}

// readHead also returns the manifest as it was written.
func readHead(r io.Reader) (m Manifest, manifest []byte, err error) {
	begin := make([]byte, len(magic)+4)
	n, err := io.ReadFull(r, begin)
	begin = begin[:n]
	switch {
	case err != nil && !ended(err):
		return m, nil, err
	case n == 0:
		return m, nil, fmt.Errorf("%w: it is empty", ErrNotBundle)
	case bytes.HasPrefix(begin, []byte(magic)), bytes.HasPrefix([]byte(magic), begin):
	case bytes.HasPrefix(begin, []byte(family)):
		return m, nil, fmt.Errorf("%w: use the version of piccolo that made it, or a later one", ErrNewer)
	default:
		return m, nil, ErrNotBundle
	}
	if err != nil {
		return m, nil, fmt.Errorf("%w: it ends after %d bytes", ErrDamaged, n)
	}
	size := binary.BigEndian.Uint32(begin[len(magic):])
	if size == 0 || size > maxManifest {
		return m, nil, fmt.Errorf("%w: its manifest cannot have %d bytes", ErrDamaged, size)
	}
	manifest = make([]byte, size)
	if _, err := io.ReadFull(r, manifest); err != nil {
		if ended(err) {
			err = fmt.Errorf("%w: it ends in its manifest", ErrDamaged)
		}
		return m, nil, err
	}
	if err := json.Unmarshal(manifest, &m); err != nil {
		return m, nil, fmt.Errorf("%w: its manifest cannot be read: %w", ErrDamaged, err)
	}
	if err := m.Validate(); err != nil {
		return Manifest{}, nil, fmt.Errorf("%w: its manifest is not valid: %w", ErrDamaged, err)
	}
	return m, manifest, nil
}

// ended reports whether a read failed because there was no more.
func ended(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }
