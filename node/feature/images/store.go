package images

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload/imageref"
)

const (
	// The default size limit is 1/limitShare of the file system, clamped between limitLeast and limitMost.
	limitShare = 10
	limitMost  = 4 << 30
	limitLeast = 512 << 20
	// reserve is the number of bytes kept free on the file system, so that images cannot stop the node from working.
	reserve = 256 << 20
	// partLife is how long a partial blob is kept.
	partLife = 24 * time.Hour
	// claimLife is how long a claimed blob is protected while its image is pushed. The next layer may have to cross a
	// slow uplink.
	claimLife = time.Hour

	blobsDir = "blobs"
	partsDir = "parts"
	pullsDir = "pulls"
)

// Errors for reading and writing blobs.
var (
	// ErrNotFound means that no queried source has the blob.
	ErrNotFound = errors.New("not found")
	// ErrDigest means that the content does not match its digest. The content is discarded.
	ErrDigest = errors.New("the content does not match its digest")
	// ErrOffset means that a write does not continue at the end of the stored data.
	ErrOffset = errors.New("invalid blob offset")
	// ErrBusy means that another writer is sending the same blob.
	ErrBusy = errors.New("the blob is already being received")
	// ErrFull means that the space available for images is exhausted.
	ErrFull = errors.New("not enough space for images")
)

// Options configures a Store.
type Options struct {
	// Dir is the store's directory. It is created if necessary.
	Dir string
	// Limit is the maximum total size in bytes. It defaults to a tenth of the file system, clamped between 512 MiB and
	// 4 GiB.
	Limit int64
	// Free, if not nil, replaces the query for free space on Dir's file system. For tests only.
	Free func() (int64, error)
	// Now defaults to time.Now.
	Now    func() time.Time
	Logger *slog.Logger
}

// Store is a content-addressed blob store in a directory. Each blob is verified against its digest when its last byte
// arrives. Store is safe for concurrent use.
type Store struct {
	opts  Options
	pulls *unsyncedPulls

	mu    sync.Mutex
	blobs map[string]*blob
	// parts holds the partially received blobs.
	parts map[string]*blob
	// Blobs in kept, held or writing are never evicted.
	kept    map[string]bool
	held    map[string]int
	writing map[string]bool
	// written is signaled when a write advances by followStep or ends.
	written sync.Cond
}

type blob struct {
	size int64
	used time.Time
	// whole is the final size of a partial blob while it is being written.
	whole int64
	// claimed is true if the blob belongs to an image that is still being pushed.
	claimed bool
	// shared is true for a copy of a registry's layer. It cannot be claimed.
	shared bool
}

// Open opens the store and indexes the blobs in its directory.
func Open(o Options) (*Store, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Free == nil {
		o.Free = func() (int64, error) {
			free, _, err := disk.Space(o.Dir)
			return free, err
		}
	}
	pulls, err := openUnsyncedPulls(filepath.Join(o.Dir, pullsDir))
	if err != nil {
		return nil, fmt.Errorf("open image store: %w", err)
	}
	s := &Store{opts: o, pulls: pulls, kept: map[string]bool{}, held: map[string]int{}, writing: map[string]bool{}}
	s.written.L = &s.mu
	for _, d := range []string{blobsDir, partsDir} {
		if err := os.MkdirAll(filepath.Join(o.Dir, d), 0o700); err != nil {
			return nil, fmt.Errorf("open the image store: %w", err)
		}
	}
	if s.opts.Limit == 0 {
		_, size, err := disk.Space(o.Dir)
		if err != nil {
			return nil, fmt.Errorf("open the image store: %w", err)
		}
		s.opts.Limit = max(limitLeast, min(limitMost, size/limitShare))
	}
	if s.blobs, err = list(filepath.Join(o.Dir, blobsDir)); err == nil {
		s.parts, err = list(filepath.Join(o.Dir, partsDir))
	}
	if err != nil {
		return nil, fmt.Errorf("open the image store: %w", err)
	}
	s.dropParts(partLife)
	return s, nil
}

func list(dir string) (map[string]*blob, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	out := map[string]*blob{}
	for _, e := range entries {
		digest := "sha256:" + e.Name()
		info, err := e.Info()
		switch {
		case errors.Is(err, fs.ErrNotExist), !imageref.ValidDigest(digest), err == nil && !info.Mode().IsRegular():
		case err != nil:
			return nil, err
		default:
			out[digest] = &blob{size: info.Size(), used: info.ModTime()}
		}
	}
	return out, nil
}

func (s *Store) path(dir, digest string) string {
	return filepath.Join(s.opts.Dir, dir, strings.TrimPrefix(digest, "sha256:"))
}

// Size returns the size of a complete blob and whether it exists.
func (s *Store) Size(digest string) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return 0, false
	}
	return b.size, true
}

// Claim is like Size, but also reserves the blob for a push. Other pushes cannot evict it for an hour or until it is
// passed to Keep. If a blob does not fit, all claims are dropped, because the data of a failed push is useless.
func (s *Store) Claim(digest string) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return 0, false
	}
	b.used = s.opts.Now()
	b.claimed = !s.kept[digest] && !b.shared
	return b.size, true
}

func (s *Store) markShared(digest string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.blobs[digest]; b != nil {
		b.shared = true
		b.claimed = false
	}
}

// DropShared removes the unneeded copies of registries' layers that this process has fetched.
func (s *Store) DropShared() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for digest, b := range s.blobs {
		if b.shared && !s.needed(digest) {
			s.remove(blobsDir, digest)
		}
	}
}

// Partial returns the number of bytes received of an incomplete blob.
func (s *Store) Partial(digest string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p, ok := s.parts[digest]; ok {
		return p.size
	}
	return 0
}

// Open opens a blob. The error matches ErrNotFound if the blob does not exist.
func (s *Store) Open(digest string) (*os.File, int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return nil, 0, fmt.Errorf("blob %s: %w", Short(digest), ErrNotFound)
	}
	f, err := os.Open(s.path(blobsDir, digest))
	if errors.Is(err, fs.ErrNotExist) { // removed externally
		delete(s.blobs, digest)
		return nil, 0, fmt.Errorf("blob %s: %w", Short(digest), ErrNotFound)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("open blob %s: %w", Short(digest), err)
	}
	b.used = s.opts.Now()
	return f, b.size, nil
}

// Keep replaces the set of blobs that must not be evicted.
func (s *Store) Keep(digests map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept = digests
	for d := range digests {
		if b := s.blobs[d]; b != nil {
			b.claimed = false
		}
	}
}

// Hold protects blobs from eviction until release is called. Held blobs may exceed the limit if the disk has space.
func (s *Store) Hold(digests ...string) (release func()) {
	add := func(n int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, d := range digests {
			if s.held[d] += n; s.held[d] == 0 {
				delete(s.held, d)
			}
		}
		if n < 0 {
			s.evict(0, false)
		}
	}
	add(1)
	return sync.OnceFunc(func() { add(-1) })
}

func (s *Store) used() (sum int64) {
	for _, set := range []map[string]*blob{s.blobs, s.parts} {
		for _, b := range set {
			sum += max(b.size, b.whole)
		}
	}
	return sum
}

func (s *Store) needed(digest string) bool {
	return s.kept[digest] || s.held[digest] > 0 || s.writing[digest]
}

// evict removes the least recently used blobs until need more bytes fit within the limit, and reports whether they do.
// For a push, it spares claimed blobs.
func (s *Store) evict(need int64, push bool) bool {
	for s.used()+need > s.opts.Limit {
		if !s.evictOne(push) {
			return false
		}
	}
	return true
}

func (s *Store) evictOne(push bool) bool {
	oldest := ""
	dir := ""
	var at time.Time
	now := s.opts.Now()
	for d, set := range map[string]map[string]*blob{partsDir: s.parts, blobsDir: s.blobs} {
		for digest, b := range set {
			if s.needed(digest) || push && b.claimed && now.Sub(b.used) < claimLife {
				continue
			}
			if oldest == "" || b.used.Before(at) {
				oldest = digest
				dir = d
				at = b.used
			}
		}
	}
	return oldest != "" && s.remove(dir, oldest)
}

// remove deletes a blob and reports whether it succeeded.
func (s *Store) remove(dir, digest string) bool {
	if err := os.Remove(s.path(dir, digest)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.opts.Logger.Warn("cannot remove an image blob", "path", s.path(dir, digest), "error", err)
		return false
	}
	delete(map[string]map[string]*blob{partsDir: s.parts, blobsDir: s.blobs}[dir], digest)
	return true
}

// Sweep removes unneeded blobs that have been idle for the duration unused. It returns when the next removal is due,
// or zero if none is.
func (s *Store) Sweep(unused time.Duration) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.opts.Now()
	for digest, b := range s.blobs {
		if s.needed(digest) {
			continue
		}
		due := b.used.Add(unused)
		if !now.Before(due) {
			s.remove(blobsDir, digest)
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	s.dropParts(min(unused, partLife))
	return next
}

func (s *Store) dropParts(age time.Duration) {
	for digest, p := range s.parts {
		if !s.needed(digest) && s.opts.Now().Sub(p.used) >= age {
			s.remove(partsDir, digest)
		}
	}
}

// Digests returns the sorted digests of all complete blobs.
func (s *Store) Digests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.blobs))
}

// Short abbreviates a digest for display.
func Short(digest string) string {
	if imageref.ValidDigest(digest) {
		return digest[len("sha256:"):][:12]
	}
	return fmt.Sprintf("%.20q", digest)
}

// syncEvery is the number of bytes after which a partial blob is synced and the free space is checked. This throttles
// the sender to the disk's speed. Otherwise an SD card could still be flushing for minutes after the last byte, with no
// visible progress.
const syncEvery = 8 << 20

// Write starts or resumes writing a blob of size bytes; r supplies the data from offset on. It returns the number of
// bytes stored, which are kept if r fails. The blob is complete when have equals size. Errors match ErrDigest,
// ErrOffset, ErrBusy or ErrFull, or come from r.
func (s *Store) Write(digest string, offset, size int64, r io.Reader) (have int64, err error) {
	if !imageref.ValidDigest(digest) || size < 0 || offset < 0 || offset > size {
		return 0, fmt.Errorf("write blob %.80q: %w: %d of %d", digest, ErrOffset, offset, size)
	}
	done, have, err := s.begin(digest, offset, size)
	if err != nil || done {
		return have, err
	}
	f, err := os.OpenFile(s.path(partsDir, digest), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		s.end(digest, offset)
		return offset, fmt.Errorf("write blob %s: %w", Short(digest), err)
	}
	w := &partWriter{s: s, f: f, digest: digest, have: offset}
	if offset == 0 {
		w.sum = sha256.New()
	}
	err = w.copyFrom(r, size)
	if err == nil && w.have == size {
		err = w.finish()
	}
	err = errors.Join(err, f.Close())
	return s.finishPart(digest, size, w.have, err)
}

// begin reserves the blob for one writer.
func (s *Store) begin(digest string, offset, size int64) (done bool, have int64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.blobs[digest]; ok {
		b.used = s.opts.Now()
		return true, b.size, nil
	}
	if s.writing[digest] {
		return false, offset, fmt.Errorf("write blob %s: %w", Short(digest), ErrBusy)
	}
	part := s.parts[digest]
	if part == nil {
		part = &blob{}
	}
	if part.size != offset {
		return false, part.size, fmt.Errorf("write blob %s: %w: expected %d, got %d",
			Short(digest), ErrOffset, part.size, offset)
	}
	s.writing[digest] = true // so that makeRoom does not evict it
	if err := s.makeRoom(digest, size, size-part.size); err != nil {
		delete(s.writing, digest)
		for _, b := range s.blobs { // the push has failed
			b.claimed = false
		}
		return false, offset, err
	}
	part.used = s.opts.Now()
	part.whole = size
	s.parts[digest] = part
	return false, offset, nil
}

// makeRoom frees need bytes for a blob, both within the limit and on the disk. A held blob may exceed the limit. A blob
// that is not held is part of a push.
func (s *Store) makeRoom(digest string, size, need int64) error {
	push := s.held[digest] == 0
	if !s.evict(need, push) && push {
		return fmt.Errorf("write blob %s of %d MiB: %w: %d of %d MiB are used by required images",
			Short(digest), size>>20, ErrFull, s.used()>>20, s.opts.Limit>>20)
	}
	for {
		free, err := s.opts.Free()
		if err != nil || free >= need+reserve {
			return err
		}
		if !s.evictOne(push) {
			return fmt.Errorf("write blob %s of %d MiB: %w: %d MiB are free on the disk, and %d MiB must stay free",
				Short(digest), size>>20, ErrFull, free>>20, int64(reserve)>>20)
		}
	}
}

func (s *Store) advance(digest string, have int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.parts[digest]; p != nil {
		if p.size/followStep != have/followStep {
			s.written.Broadcast()
		}
		p.size = have
	}
}

// end releases an incomplete blob and records its current size.
func (s *Store) end(digest string, have int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.writing, digest)
	s.written.Broadcast()
	if have == 0 {
		s.remove(partsDir, digest)
		return
	}
	if p := s.parts[digest]; p != nil {
		p.size = have
		p.whole = 0
		p.used = s.opts.Now()
	}
}

// finishPart commits a complete blob or records the size of an incomplete one.
func (s *Store) finishPart(digest string, size, have int64, err error) (int64, error) {
	switch {
	case errors.Is(err, ErrDigest):
		s.end(digest, 0)
		return 0, fmt.Errorf("write blob %s: %w", Short(digest), err)
	case err != nil || have < size:
		s.end(digest, have)
		if err != nil {
			err = fmt.Errorf("write blob %s: %w", Short(digest), err)
		}
		return have, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.writing, digest)
	s.written.Broadcast()
	if err := os.Rename(s.path(partsDir, digest), s.path(blobsDir, digest)); err != nil {
		return have, fmt.Errorf("commit blob %s: %w", Short(digest), err)
	}
	part := s.parts[digest] // followers identify the blob by this pointer
	*part = blob{size: size, used: s.opts.Now()}
	s.blobs[digest] = part
	delete(s.parts, digest)
	return have, disk.SyncDir(filepath.Join(s.opts.Dir, blobsDir))
}

// partFile is the subset of *os.File that partWriter uses.
type partFile interface {
	io.ReaderAt
	io.WriterAt
	Truncate(size int64) error
	Sync() error
}

// partWriter appends to a partial blob.
type partWriter struct {
	s      *Store
	f      partFile
	digest string
	have   int64
	sum    hash.Hash // nil for a resumed write
}

// copyFrom appends r, and fails if the blob would exceed size.
func (w *partWriter) copyFrom(r io.Reader, size int64) error {
	if err := w.f.Truncate(w.have); err != nil { // discard trailing data left by a crash
		return err
	}
	buf := make([]byte, 64<<10)
	synced := w.have
	for {
		n, err := r.Read(buf)
		if int64(n) > size-w.have {
			return fmt.Errorf("%w: received more than %d bytes", ErrDigest, size)
		}
		if _, werr := w.f.WriteAt(buf[:n], w.have); werr != nil {
			return werr
		}
		w.have += int64(n)
		w.s.advance(w.digest, w.have)
		if w.sum != nil {
			w.sum.Write(buf[:n])
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if w.have-synced >= syncEvery {
			if err := w.f.Sync(); err != nil {
				return err
			}
			synced = w.have
			free, err := w.s.opts.Free()
			if err != nil {
				return err
			}
			if free < reserve {
				return fmt.Errorf("%w: %d MiB are free on the disk, and %d MiB must stay free",
					ErrFull, free>>20, int64(reserve)>>20)
			}
		}
	}
}

// finish verifies the digest and syncs the file.
func (w *partWriter) finish() error {
	if w.sum == nil {
		w.sum = sha256.New()
		if _, err := io.Copy(w.sum, io.NewSectionReader(w.f, 0, w.have)); err != nil {
			return err
		}
	}
	if got := "sha256:" + hex.EncodeToString(w.sum.Sum(nil)); got != w.digest {
		return fmt.Errorf("%w: got %s", ErrDigest, Short(got))
	}
	return w.f.Sync()
}

// Verify checks blobs against their digests and removes the corrupt ones.
func (s *Store) Verify(digests ...string) {
	for _, d := range digests {
		f, _, err := s.Open(d)
		if err != nil {
			continue
		}
		sum, _, err := v1.SHA256(f)
		_ = f.Close() // read-only
		if err == nil && sum.String() == d {
			continue
		}
		s.opts.Logger.Warn("removing a damaged image blob", "digest", d, "error", err)
		s.mu.Lock()
		s.remove(blobsDir, d)
		s.mu.Unlock()
	}
}

// Read returns the content of a small blob, such as a manifest. It fails if the blob is larger than most bytes.
func (s *Store) Read(digest string, most int64) ([]byte, error) {
	f, size, err := s.Open(digest)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // read-only
	if size > most {
		return nil, fmt.Errorf("blob %s is too large for a manifest (%d bytes): the limit is %d",
			Short(digest), size, most)
	}
	return io.ReadAll(f)
}
