package backup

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

// maxRest bounds what may stand behind the last part of the archive, in bytes:
// tar fills its last block up.
const maxRest = 1 << 20

// Check reads a whole bundle without its key: whether it is complete and as it
// was made, as far as a checksum that anybody can make tells that. Errors:
// ErrNotBundle, ErrNewer, ErrDamaged, or those of r.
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

// Open reads a whole bundle with its key and hands each part but the manifest
// to take, in the order of the archive; what take leaves of a part is passed
// over. Only when Open returns nil is what take has been given whole, and what
// the key's cluster has made. Errors: those of Check, ErrWrongKey,
// ErrOtherCluster, or that of take.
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
	if err := fits(m, key); err != nil {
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
	// What is wrong inside is best told by the checksum around it.
	if _, broken := f.finish(m); broken != nil {
		return Info{Manifest: m}, broken
	}
	return Info{Manifest: m}, fmt.Errorf("%w: what is sealed in it is not what piccolo makes: %w", ErrDamaged, err)
}

// fits tells from the manifest, which is not proven yet, why a key cannot open
// the bundle.
func fits(m Manifest, key Key) error {
	switch {
	case key.identity == nil:
		return ErrBadKey
	case m.Fingerprint != key.Fingerprint:
		return fmt.Errorf("%w: the backup is of %s (%s), the key of %s (%s)", ErrOtherCluster, m.Cluster, m.ClusterID, key.Cluster, key.ClusterID)
	case m.Recipient != key.Recipient():
		return fmt.Errorf("%w: it is sealed to %s, and this key's public half is %s: look for an older or newer recovery.key of the cluster", ErrWrongKey, m.Recipient, key.Recipient())
	}
	return nil
}

// archive is what is sealed in a bundle.
type archive struct {
	m        Manifest
	manifest []byte
	take     func(Manifest, string, io.Reader) error
	// refused: take has returned an error.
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
		return fmt.Errorf("there is a part too many, %.40q", h.Name)
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	// age proves the end of a file only to who reads it.
	n, err := io.Copy(io.Discard, io.LimitReader(plain, maxRest+1))
	if err == nil && n > maxRest {
		err = errors.New("something stands behind the archive")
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
		return fmt.Errorf("part %s: %.40q is in its place", name, h.Name)
	case h.Size < 1 || h.Size > limit || name == SnapshotName && h.Size != limit:
		return fmt.Errorf("part %s: it cannot have %d bytes", name, h.Size)
	}
	if name == manifestName {
		inner, err := io.ReadAll(entries)
		if err == nil && !bytes.Equal(inner, a.manifest) {
			err = errors.New("the manifest before the seal is another one: it was changed")
		}
		return err
	}
	if err := a.take(a.m, name, entries); err != nil {
		// An error of reading is not one of the taker's own.
		if _, broken := io.Copy(io.Discard, entries); broken != nil {
			return broken
		}
		a.refused = true
		return err
	}
	_, err = io.Copy(io.Discard, entries)
	return err
}

// frame reads a bundle but its last bytes, which are the checksum of the
// others. To its reader the bundle ends where they begin.
type frame struct {
	r    io.Reader
	sum  hash.Hash
	n    int64
	buf  []byte
	tail []byte // what may be the checksum, up to sha256.Size bytes; lies in buf
	err  error  // of r, but for its end
	eof  bool
}

// readSize is how much a frame reads at once, in bytes.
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

// head reads the manifest. Of a file that is no longer than a checksum all lies in
// tail, and that is what it is judged by.
func (f *frame) head() (Manifest, []byte, error) {
	m, manifest, err := readHead(f)
	if err != nil && f.err == nil && len(f.tail) > 0 && f.n == int64(len(f.tail)) {
		return readHead(bytes.NewReader(f.tail))
	}
	return m, manifest, err
}

// finish reads what is left and compares the checksum.
func (f *frame) finish(m Manifest) (Info, error) {
	if _, err := io.Copy(io.Discard, f); err != nil {
		return Info{Manifest: m}, err
	}
	info := Info{Manifest: m, Bytes: f.n}
	sum := f.sum.Sum(nil)
	if !bytes.Equal(sum, f.tail) {
		return info, fmt.Errorf("%w: its checksum does not match after %d bytes", ErrDamaged, f.n)
	}
	copy(info.SHA256[:], sum)
	return info, nil
}
