package volumebackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"path"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup/packs"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	manifestSuffix = ".json"
	// maxManifest limits a manifest with its signature, in bytes.
	maxManifest = 64 << 10
	// purpose separates these signatures from others by the same key.
	purpose = "backup manifest"
)

// ErrDamaged means that a target returned something other than what the cluster stored.
var ErrDamaged = packs.ErrDamaged

// Manifest describes an object. A master signs it, because anyone can encrypt to the public recovery key.
type Manifest struct {
	Name string `json:"name"`
	// Bytes and SHA256 describe the object as it is stored.
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
	// Recipient is the public key that the object is encrypted to.
	Recipient string `json:"recipient"`
	// Meta is not encrypted.
	Meta map[string]string `json:"meta,omitempty"`
}

// signed is the file that holds a manifest.
type signed struct {
	Manifest    json.RawMessage `json:"manifest"`
	Certificate []byte          `json:"certificate"`
	Signature   []byte          `json:"signature"`
}

// Store is a cluster's directory on a target. Names are relative to that directory.
type Store struct {
	target    target.Target
	root      string
	recipient string
	identity  *pki.Identity
	// oldCA, if not nil, replaces the cluster's CA for verifying manifests.
	oldCA *x509.Certificate
	// scratch is the directory for temporary files. It may be empty.
	scratch string
}

// NewStore returns the directory root of a target. It encrypts to the public key recipient, and signs as identity.
func NewStore(t target.Target, root, recipient string, identity *pki.Identity) *Store {
	return &Store{target: t, root: root, recipient: recipient, identity: identity}
}

// Close closes the connection to the target.
func (s *Store) Close() { _ = s.target.Close() } // every write has already reported its outcome

// Recipient returns the public key that Put encrypts to.
func (s *Store) Recipient() string { return s.recipient }

// Put encrypts and stores what write produces. The object is listed only if Put succeeds. meta is read after write has
// returned, so write may add to it.
func (s *Store) Put(
	ctx context.Context,
	name string,
	meta map[string]string,
	write func(io.Writer) error,
) (Manifest, error) {
	return s.putSealed(ctx, name, meta, s.sealed(write))
}

// PutVerified is like Put, but the object is listed only after it has been read back. It returns the stored size.
func (s *Store) PutVerified(
	ctx context.Context,
	name string,
	meta map[string]string,
	write func(io.Writer) error,
) (int64, error) {
	m, err := s.upload(ctx, name, meta, s.sealed(write))
	if err != nil {
		return 0, err
	}
	if err = s.read(ctx, m, func(io.Reader) error { return nil }); err == nil {
		err = s.putManifest(ctx, m)
	}
	if err == nil {
		_, err = s.Manifest(ctx, name)
	}
	if err != nil {
		_ = s.Delete(ctx, name) // err is the cause
	}
	return m.Bytes, err
}

// sealed returns a function that encrypts the output of write.
func (s *Store) sealed(write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		sealed, err := clusterbackup.Encrypt(w, s.recipient)
		if err != nil {
			return err
		}
		if err := write(sealed); err != nil {
			return err
		}
		return sealed.Close()
	}
}

// putSealed is like Put for data that is already encrypted.
func (s *Store) putSealed(
	ctx context.Context,
	name string,
	meta map[string]string,
	write func(io.Writer) error,
) (Manifest, error) {
	m, err := s.upload(ctx, name, meta, write)
	if err == nil {
		err = s.putManifest(ctx, m)
	}
	return m, err
}

// upload stores an object without its manifest.
func (s *Store) upload(
	ctx context.Context,
	name string,
	meta map[string]string,
	write func(io.Writer) error,
) (Manifest, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r, w := io.Pipe()
	sum := &digest{r: r, hash: sha256.New()}
	uploaded := make(chan error, 1)
	go func() {
		err := s.target.Put(ctx, path.Join(s.root, name), sum)
		if err != nil {
			cancel(fmt.Errorf("cannot upload %s: %w", name, err))
		}
		_ = r.Close()
		uploaded <- err
	}()
	err := write(w)
	if err != nil {
		cancel(err)
	}
	_ = w.CloseWithError(err)
	if cmp.Or(<-uploaded, err) != nil {
		return Manifest{}, context.Cause(ctx) // the side that failed first
	}
	return Manifest{Name: name, Bytes: sum.n, SHA256: sum.String(), Recipient: s.recipient, Meta: meta}, nil
}

func (s *Store) putManifest(ctx context.Context, m Manifest) (err error) {
	var file signed
	if file.Manifest, err = json.Marshal(m); err != nil {
		return err
	}
	if file.Certificate, file.Signature, err = s.identity.Sign(purpose, file.Manifest); err != nil {
		return err
	}
	text, err := json.Marshal(file)
	if err != nil {
		return err
	}
	if err := s.target.Put(ctx, path.Join(s.root, m.Name+manifestSuffix), bytes.NewReader(text)); err != nil {
		return fmt.Errorf("cannot upload the manifest of %s: %w", m.Name, err)
	}
	return nil
}

// List returns the objects below dir. Their names include dir.
func (s *Store) List(ctx context.Context, dir string) (l Listing, err error) {
	all, err := s.target.List(ctx, path.Join(s.root, dir))
	if err != nil {
		return l, fmt.Errorf("cannot list %s: %w", dir, err)
	}
	names := map[string]bool{}
	for _, o := range all {
		names[o.Name] = true
	}
	for _, o := range all {
		hasManifest := names[o.Name+manifestSuffix]
		o.Name = strings.TrimPrefix(o.Name, s.root+"/")
		if hasManifest {
			l.Complete = append(l.Complete, o)
		} else if !strings.HasSuffix(o.Name, manifestSuffix) {
			l.Partial = append(l.Partial, o)
		}
	}
	lean.SortFunc(l.Complete, func(a, b target.Object) int {
		return strings.Compare(path.Base(a.Name), path.Base(b.Name))
	})
	return l, nil
}

// Manifest returns the manifest of an object, after verifying that a master of this cluster signed it for this name.
func (s *Store) Manifest(ctx context.Context, name string) (m Manifest, err error) {
	r, err := s.target.Get(ctx, path.Join(s.root, name+manifestSuffix))
	var text []byte
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(r, maxManifest))
		_ = r.Close() // read-only
	}
	if err != nil {
		return m, fmt.Errorf("cannot read the manifest of %s: %w", name, err)
	}
	var file signed
	if json.Unmarshal(text, &file) != nil || json.Unmarshal(file.Manifest, &m) != nil {
		return Manifest{}, fmt.Errorf("%s: %w: cannot parse its manifest", name, ErrDamaged)
	}
	// Backups outlive certificates, so the validity period is not checked.
	ca := cmp.Or(s.oldCA, s.identity.CA())
	signer, err := pki.VerifyNode(ca, file.Certificate, purpose, file.Manifest, file.Signature)
	if err != nil || signer.Role != topology.RoleMaster || m.Name != name {
		return Manifest{}, fmt.Errorf("%s: %w: no master of this cluster signed it under this name", name, ErrDamaged)
	}
	return m, nil
}

// Meta returns the metadata of an object, or nil if its manifest is damaged or unreadable, so that one bad file does
// not block the others. It fails only if the target does not respond.
func (s *Store) Meta(ctx context.Context, name string) (map[string]string, error) {
	m, err := s.Manifest(ctx, name)
	if err != nil && !errors.Is(err, ErrDamaged) {
		if _, err := s.hasMarker(ctx, s.root); err != nil {
			return nil, err
		}
		m, _ = s.Manifest(ctx, name) // the first failure may have been transient
	}
	return m.Meta, ctx.Err()
}

// Verify reads an object back and compares it with its manifest. It needs no key.
func (s *Store) Verify(ctx context.Context, name string) error {
	m, err := s.Manifest(ctx, name)
	if err != nil {
		return err
	}
	return s.read(ctx, m, func(io.Reader) error { return nil })
}

// Get calls read with the decrypted content of an object. The content is authentic only once the reader has returned
// io.EOF or Get has succeeded, so read must not replace anything earlier.
func (s *Store) Get(ctx context.Context, name string, key clusterbackup.Key, read func(io.Reader) error) error {
	m, err := s.Manifest(ctx, name)
	if err == nil {
		err = m.Opens(key)
	}
	if err != nil {
		return err
	}
	return s.read(ctx, m, func(r io.Reader) error {
		plain, err := key.Decrypt(r)
		if err != nil {
			return fmt.Errorf("%s: %w: %w", name, ErrDamaged, err)
		}
		return read(&decrypted{plain, r, name})
	})
}

// Opens returns an error unless key decrypts the object.
func (m Manifest) Opens(key clusterbackup.Key) error {
	if m.Recipient == key.Recipient() {
		return nil
	}
	return api.Invalidf("%w: %s is encrypted to public key %s, not %s",
		clusterbackup.ErrWrongKey, m.Name, m.Recipient, key.Recipient()).
		WithHint("try an older or newer recovery key of the cluster")
}

// read calls use with the stored bytes of an object, and then verifies the rest.
func (s *Store) read(ctx context.Context, m Manifest, use func(io.Reader) error) error {
	r, err := s.target.Get(ctx, path.Join(s.root, m.Name))
	if err != nil {
		return fmt.Errorf("cannot download %s: %w", m.Name, err)
	}
	defer func() { _ = r.Close() }() // read-only
	v := &verifier{digest: digest{r: io.LimitReader(r, m.Bytes+1), hash: sha256.New()}, want: m}
	if err = use(v); err == nil {
		_, err = io.Copy(io.Discard, v)
	}
	if v.err != nil && !errors.Is(v.err, io.EOF) {
		return v.err // the cause of whatever use reports
	}
	return err
}

// Delete removes objects. A manifest goes first, so that an interruption leaves no listed object without content.
func (s *Store) Delete(ctx context.Context, names ...string) error {
	for _, name := range names {
		for _, file := range []string{name + manifestSuffix, name} {
			if err := s.target.Delete(ctx, path.Join(s.root, file)); err != nil {
				return fmt.Errorf("cannot delete %s: %w", file, err)
			}
		}
	}
	return nil
}

// digest counts and hashes what it reads.
type digest struct {
	r    io.Reader
	hash hash.Hash
	n    int64
}

func (d *digest) Read(b []byte) (int, error) {
	n, err := d.r.Read(b)
	d.hash.Write(b[:n])
	d.n += int64(n)
	return n, err
}

func (d *digest) String() string { return hex.EncodeToString(d.hash.Sum(nil)) }

// verifier returns io.EOF only if what it has read matches a manifest.
type verifier struct {
	digest
	want Manifest
	err  error
}

func (v *verifier) Read(b []byte) (n int, _ error) {
	if v.err != nil {
		return 0, v.err
	}
	switch n, v.err = v.digest.Read(b); {
	case v.err == nil:
	case !errors.Is(v.err, io.EOF):
		v.err = fmt.Errorf("cannot download %s: %w", v.want.Name, v.err)
	case v.n < v.want.Bytes:
		v.err = fmt.Errorf("%s: %w: it ends after %d of %d bytes", v.want.Name, ErrDamaged, v.n, v.want.Bytes)
	case v.String() != v.want.SHA256:
		v.err = fmt.Errorf("%s: %w: its checksum differs from the signed one", v.want.Name, ErrDamaged)
	}
	if n > 0 {
		return n, nil // io.ReadFull drops an error that comes with enough data
	}
	return 0, v.err
}

// decrypted reads plain, and returns io.EOF only once its source has done so.
type decrypted struct {
	plain, source io.Reader
	name          string
}

func (d *decrypted) Read(b []byte) (int, error) {
	n, err := d.plain.Read(b)
	if errors.Is(err, io.EOF) {
		_, err = io.Copy(io.Discard, d.source)
		return n, cmp.Or(err, io.EOF)
	} else if err != nil {
		return n, fmt.Errorf("%s: %w: %w", d.name, ErrDamaged, err)
	}
	return n, nil
}
