package clusterbackup

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"filippo.io/age"
)

// maxRest is the maximum number of bytes after the last archive entry, to allow for tar padding.
const maxRest = 1 << 20

// Check reads a whole bundle without the key and verifies its checksum. This detects corruption but not tampering. It
// returns ErrNotBundle, ErrNewer, ErrDamaged or an error from r.
func Check(r io.Reader) (Info, error) {
	f := &frame{r: r, sum: sha256.New()}
	m, _, err := f.head()
	if err != nil {
		return Info{}, fmt.Errorf("check backup: %w", err)
	}
	info, err := f.finish(m)
	if err != nil {
		return info, fmt.Errorf("check backup: %w", err)
	}
	return info, nil
}

// Open decrypts a bundle and calls take for each part except the manifest, in archive order. Data that take does not
// read is skipped. The parts are known to be complete and to come from the key's cluster only if Open succeeds. It
// returns the errors of Check, ErrWrongKey, ErrOtherCluster or an error from take.
func Open(r io.Reader, key Key, take func(m Manifest, name string, part io.Reader) error) (Info, error) {
	f := &frame{r: r, sum: sha256.New()}
	info, err := f.open(key, take)
	if err != nil {
		return info, fmt.Errorf("open backup: %w", err)
	}
	return info, nil
}

func (f *frame) open(key Key, take func(Manifest, string, io.Reader) error) (Info, error) {
	m, manifest, err := f.head()
	if err != nil {
		return Info{}, err
	}
	if err := checkKey(m, key); err != nil {
		return Info{Manifest: m}, err
	}
	a := &archive{m: m, manifest: manifest, take: take}
	err = a.read(f, key)
	switch {
	case err == nil:
		return f.finish(m)
	case a.refused || f.err != nil:
		return Info{Manifest: m}, err
	}
	// A checksum mismatch is the better explanation, if there is one.
	if _, broken := f.finish(m); broken != nil {
		return Info{Manifest: m}, broken
	}
	return Info{Manifest: m}, fmt.Errorf("%w: invalid encrypted content: %w", ErrDamaged, err)
}

// checkKey checks the key against the unauthenticated manifest, to give a specific error before decrypting.
func checkKey(m Manifest, key Key) error {
	switch {
	case key.identity == nil:
		return ErrBadKey
	case m.Fingerprint != key.Fingerprint:
		return fmt.Errorf("%w: the backup is from %s (%s), the key is for %s (%s)",
			ErrOtherCluster, m.Cluster, m.ClusterID, key.Cluster, key.ClusterID)
	case m.Recipient != key.Recipient():
		return fmt.Errorf("%w: the backup is encrypted for public key %s, not %s: "+
			"try an older or newer recovery key of the cluster", ErrWrongKey, m.Recipient, key.Recipient())
	}
	return nil
}

// archive reads the encrypted part of a bundle.
type archive struct {
	m        Manifest
	manifest []byte
	take     func(Manifest, string, io.Reader) error
	// refused is true if take returned an error.
	refused bool
}

func (a *archive) read(r io.Reader, key Key) error {
	plain, err := age.Decrypt(r, key.identity)
	if err != nil {
		return err
	}
	entries := tar.NewReader(plain)
	for _, name := range []string{manifestName, CACertName, CAKeyName, StoreKeyName, GossipName, SnapshotName} {
		if err := a.part(entries, name); err != nil {
			return err
		}
	}
	if h, err := entries.Next(); err == nil {
		return fmt.Errorf("unexpected extra part %.40q", h.Name)
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	// age authenticates the end of the file only when it is read.
	n, err := io.Copy(io.Discard, io.LimitReader(plain, maxRest+1))
	if err == nil && n > maxRest {
		err = errors.New("unexpected data after the archive")
	}
	return err
}

func (a *archive) part(entries *tar.Reader, name string) error {
	h, err := entries.Next()
	if err != nil {
		return fmt.Errorf("part %s: %w", name, err)
	}
	limit := int64(maxPart)
	if name == SnapshotName {
		limit = a.m.SnapshotBytes
	}
	switch {
	case h.Name != name || h.Typeflag != tar.TypeReg:
		return fmt.Errorf("part %s: found %.40q instead", name, h.Name)
	case h.Size < 1 || h.Size > limit || name == SnapshotName && h.Size != limit:
		return fmt.Errorf("part %s: invalid size of %d bytes", name, h.Size)
	}
	if name == manifestName {
		inner, err := io.ReadAll(entries)
		if err == nil && !bytes.Equal(inner, a.manifest) {
			err = errors.New("the unencrypted manifest was modified: it does not match the encrypted copy")
		}
		return err
	}
	if err := a.take(a.m, name, entries); err != nil {
		// Do not blame take for a read error.
		if _, broken := io.Copy(io.Discard, entries); broken != nil {
			return broken
		}
		a.refused = true
		return err
	}
	_, err = io.Copy(io.Discard, entries)
	return err
}

// frame reads and hashes a bundle, and returns io.EOF where the trailing checksum begins.
type frame struct {
	r    io.Reader
	sum  hash.Hash
	n    int64
	buf  []byte
	tail []byte // the last sha256.Size bytes read, at most; points into buf
	err  error  // read error from r, other than io.EOF
	eof  bool
}

// readSize is the maximum size of one read, in bytes.
const readSize = 32 << 10

func (f *frame) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if f.buf == nil {
		f.buf = make([]byte, sha256.Size+readSize)
	}
	for !f.eof && f.err == nil {
		n := copy(f.buf, f.tail)
		got, err := f.r.Read(f.buf[n : sha256.Size+min(len(b), readSize)])
		f.n += int64(got)
		switch {
		case errors.Is(err, io.EOF):
			f.eof = true
		case err != nil:
			f.err = err
		}
		given := copy(b, f.buf[:max(n+got-sha256.Size, 0)])
		f.tail = f.buf[given : n+got]
		if given > 0 {
			f.sum.Write(b[:given])
			return given, nil
		}
	}
	if f.err != nil {
		return 0, f.err
	}
	return 0, io.EOF
}

// head reads the manifest. A file no longer than a checksum is held entirely in tail, so it is parsed from there.
func (f *frame) head() (Manifest, []byte, error) {
	m, manifest, err := readHead(f)
	if err != nil && f.err == nil && len(f.tail) > 0 && f.n == int64(len(f.tail)) {
		return readHead(bytes.NewReader(f.tail))
	}
	return m, manifest, err
}

// finish reads the rest of the bundle and verifies the checksum.
func (f *frame) finish(m Manifest) (Info, error) {
	if _, err := io.Copy(io.Discard, f); err != nil {
		return Info{Manifest: m}, err
	}
	info := Info{Manifest: m, Bytes: f.n}
	sum := f.sum.Sum(nil)
	if !bytes.Equal(sum, f.tail) {
		return info, fmt.Errorf("%w: checksum mismatch after %d bytes", ErrDamaged, f.n)
	}
	copy(info.SHA256[:], sum)
	return info, nil
}
