package clusterbackup

import (
	"archive/tar"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"filippo.io/age"
)

// Part names, in archive order.
const (
	manifestName = "manifest.json"
	CACertName   = "ca.crt"
	CAKeyName    = "ca.key"
	StoreKeyName = "store.key"
	GossipName   = "gossip.keys"
	SnapshotName = "store.db"
)

// maxPart is the maximum size of every part except the snapshot, in bytes.
const maxPart = 128 << 10

// Parts holds the content of a bundle other than the manifest.
type Parts struct {
	// CACert and CAKey are PEM-encoded. StoreKey and GossipKeys are the content of the corresponding files.
	CACert, CAKey, StoreKey, GossipKeys []byte
	// Snapshot must yield exactly Manifest.SnapshotBytes bytes.
	Snapshot io.Reader
}

// Info describes a complete bundle.
type Info struct {
	Manifest
	// Bytes is the size of the bundle. SHA256 is the checksum of all but its last 32 bytes, which store that checksum.
	Bytes  int64
	SHA256 [sha256.Size]byte
}

// Write writes a bundle to w. On error the output must be discarded.
func Write(w io.Writer, m Manifest, p Parts) (Info, error) {
	info, err := write(w, m, p)
	if err != nil {
		return Info{}, fmt.Errorf("write backup: %w", err)
	}
	return info, nil
}

func write(w io.Writer, m Manifest, p Parts) (Info, error) {
	m.Time = m.Time.UTC()
	head, manifest, err := m.head()
	if err != nil {
		return Info{}, err
	}
	recipient, err := parseRecipient(m.Recipient)
	if err != nil {
		return Info{}, fmt.Errorf("recipient: %w", err)
	}
	sum := sha256.New()
	counted := &counter{w: w}
	out := io.MultiWriter(counted, sum)
	if _, err := out.Write(head); err != nil {
		return Info{}, err
	}
	sealed, err := age.Encrypt(out, recipient)
	if err != nil {
		return Info{}, err
	}
	if err := writeParts(sealed, m, manifest, p); err != nil {
		return Info{}, err
	}
	if err := sealed.Close(); err != nil {
		return Info{}, err
	}
	info := Info{Manifest: m, SHA256: [sha256.Size]byte(sum.Sum(nil))}
	_, err = counted.Write(info.SHA256[:])
	info.Bytes = counted.n
	return info, err
}

func writeParts(w io.Writer, m Manifest, manifest []byte, p Parts) error {
	archive := tar.NewWriter(w)
	begin := func(name string, size int64) error {
		return archive.WriteHeader(&tar.Header{
			Typeflag: tar.TypeReg,
			Name:     name,
			Size:     size,
			Mode:     0o600,
			ModTime:  m.Time.Truncate(time.Second),
			Format:   tar.FormatPAX,
		})
	}
	for _, part := range []struct {
		name string
		data []byte
	}{
		{manifestName, manifest},
		{CACertName, p.CACert},
		{CAKeyName, p.CAKey},
		{StoreKeyName, p.StoreKey},
		{GossipName, p.GossipKeys},
	} {
		if len(part.data) == 0 || len(part.data) > maxPart {
			return fmt.Errorf("part %s has %d bytes: must be between 1 and %d", part.name, len(part.data), maxPart)
		}
		if err := begin(part.name, int64(len(part.data))); err != nil {
			return err
		}
		if _, err := archive.Write(part.data); err != nil {
			return err
		}
	}
	if p.Snapshot == nil {
		return errors.New("the snapshot is missing")
	}
	if err := begin(SnapshotName, m.SnapshotBytes); err != nil {
		return err
	}
	if n, err := io.Copy(archive, p.Snapshot); err != nil || n != m.SnapshotBytes {
		return fmt.Errorf("expected a snapshot of %d bytes, wrote %d: %w",
			m.SnapshotBytes, n, errors.Join(err, io.ErrUnexpectedEOF))
	}
	return archive.Close()
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.n += int64(n)
	return n, err
}
