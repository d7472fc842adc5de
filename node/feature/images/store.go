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
	"piccolo.io/piccolo/node/workload"
)

const (
	// limitShare of the file system and limitMost bound what is kept of images;
	// limitLeast is the least bound, whatever the size.
	limitShare = 10
	limitMost  = 4 << 30
	limitLeast = 512 << 20
	// reserve stays free on the file system, in bytes: images must not be what
	// keeps the node itself from working.
	reserve = 256 << 20
	// partLife is how long a blob that came in part waits for its rest.
	partLife = 24 * time.Hour
	// claimLife is how long a blob that was claimed waits for its image to get a
	// name: the next layer of it may have to cross a slow uplink.
	claimLife = time.Hour

	blobsDir = "blobs"
	partsDir = "parts"
)

// Why a blob is not there, or not taken.
var (
	// ErrNotFound: nobody who was asked has the blob.
	ErrNotFound = errors.New("not found")
	// ErrDigest: the content is not what its digest says. It is not kept.
	ErrDigest = errors.New("the content does not match its digest")
	// ErrOffset: what came does not follow what is there.
	ErrOffset = errors.New("the offset is not where the blob goes on")
	// ErrBusy: somebody else sends the same blob just now.
	ErrBusy = errors.New("the same blob is being received already")
	// ErrFull: there is no room that may be used for images.
	ErrFull = errors.New("no room for images")
)

// Options of a Store.
type Options struct {
	// Dir is the store's own directory, made where it is missing.
	Dir string
	// Limit in bytes of all that is kept. Default: a tenth of the file system,
	// from 512 MiB to 4 GiB.
	Limit int64
	// Free tells how much space is left on Dir's file system. Default: it is
	// asked. Only other in tests.
	Free func() (int64, error)
	// Now is time.Now where nil.
	Now    func() time.Time
	Logger *slog.Logger
}

// Store keeps blobs by their digests in a directory. A blob that it has is whole
// and was compared with its digest when it came. Its methods may be called by
// many goroutines at once.
type Store struct {
	opts Options

	mu    sync.Mutex
	blobs map[string]*blob
	// parts are the blobs that came in part, with their lengths.
	parts map[string]*blob
	// kept must not go; held must not go either, while somebody works with it.
	kept    map[string]bool
	held    map[string]int
	writing map[string]bool
}

type blob struct {
	size int64
	used time.Time
	// whole is the size that a part is to have while it is written.
	whole int64
	// claimed: an image that has no name yet is made of it.
	claimed bool
}

// Open reads what is in the directory.
func Open(o Options) (*Store, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Free == nil {
		o.Free = func() (int64, error) { free, _, err := disk.Space(o.Dir); return free, err }
	}
	s := &Store{opts: o, kept: map[string]bool{}, held: map[string]int{}, writing: map[string]bool{}}
	for _, d := range []string{blobsDir, partsDir} {
		if err := os.MkdirAll(filepath.Join(o.Dir, d), 0o700); err != nil {
			return nil, fmt.Errorf("open the store of images: %w", err)
		}
	}
	if s.opts.Limit == 0 {
		_, size, err := disk.Space(o.Dir)
		if err != nil {
			return nil, fmt.Errorf("open the store of images: %w", err)
		}
		s.opts.Limit = max(limitLeast, min(limitMost, size/limitShare))
	}
	var err error
	if s.blobs, err = list(filepath.Join(o.Dir, blobsDir)); err == nil {
		s.parts, err = list(filepath.Join(o.Dir, partsDir))
	}
	if err != nil {
		return nil, fmt.Errorf("open the store of images: %w", err)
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
		case errors.Is(err, fs.ErrNotExist), !workload.ValidDigest(digest), err == nil && !info.Mode().IsRegular():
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

// Size of a blob that is here as a whole.
func (s *Store) Size(digest string) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return 0, false
	}
	return b.size, true
}

// Claim is Size for a push, which needs the blob until its image has a name, that
// is, until it is among those to Keep: for an hour it makes no room for another
// push. Where one does not fit, all claims end: what came of it has no other use.
func (s *Store) Claim(digest string) (int64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return 0, false
	}
	b.used, b.claimed = s.opts.Now(), !s.kept[digest]
	return b.size, true
}

// Partial is how many bytes are here of a blob that is not whole yet.
func (s *Store) Partial(digest string) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p, ok := s.parts[digest]; ok {
		return p.size
	}
	return 0
}

// Open opens a blob. Errors match ErrNotFound.
func (s *Store) Open(digest string) (*os.File, int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blobs[digest]
	if !ok {
		return nil, 0, fmt.Errorf("blob %s: %w", Short(digest), ErrNotFound)
	}
	f, err := os.Open(s.path(blobsDir, digest))
	if errors.Is(err, fs.ErrNotExist) { // somebody has removed it
		delete(s.blobs, digest)
		return nil, 0, fmt.Errorf("blob %s: %w", Short(digest), ErrNotFound)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("open blob %s: %w", Short(digest), err)
	}
	b.used = s.opts.Now()
	return f, b.size, nil
}

// Keep says which blobs must stay, in place of those before.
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

// Hold keeps blobs while somebody works with them: until release is called.
// Held ones may be more than the limit, if the disk has room.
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

// evict removes what was not used for the longest time until need more bytes fit
// into the limit, and reports whether they do. For a push it spares what is claimed.
func (s *Store) evict(need int64, push bool) bool {
	for s.used()+need > s.opts.Limit {
		if !s.evictOne(push) {
			return false
		}
	}
	return true
}

func (s *Store) evictOne(push bool) bool {
	oldest, dir := "", ""
	var at time.Time
	now := s.opts.Now()
	for d, set := range map[string]map[string]*blob{partsDir: s.parts, blobsDir: s.blobs} {
		for digest, b := range set {
			if s.needed(digest) || push && b.claimed && now.Sub(b.used) < claimLife {
				continue
			}
			if oldest == "" || b.used.Before(at) {
				oldest, dir, at = digest, d, b.used
			}
		}
	}
	return oldest != "" && s.remove(dir, oldest)
}

// remove forgets a blob, and reports whether its room is free.
func (s *Store) remove(dir, digest string) bool {
	if err := os.Remove(s.path(dir, digest)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.opts.Logger.Warn("a blob of an image cannot be removed", "path", s.path(dir, digest), "error", err)
		return false
	}
	delete(map[string]map[string]*blob{partsDir: s.parts, blobsDir: s.blobs}[dir], digest)
	return true
}

// Sweep removes what nobody needs and was not used for that long. It tells when
// the next one is due, zero where there is none.
func (s *Store) Sweep(unused time.Duration) (removed int, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.opts.Now()
	for digest, b := range s.blobs {
		if s.needed(digest) {
			continue
		}
		due := b.used.Add(unused)
		if !now.Before(due) {
			if s.remove(blobsDir, digest) {
				removed++
			}
		} else if next.IsZero() || due.Before(next) {
			next = due
		}
	}
	removed += s.dropParts(min(unused, partLife))
	return removed, next
}

func (s *Store) dropParts(age time.Duration) (removed int) {
	for digest, p := range s.parts {
		if !s.needed(digest) && s.opts.Now().Sub(p.used) >= age && s.remove(partsDir, digest) {
			removed++
		}
	}
	return removed
}

// Digests of all blobs that are here, sorted.
func (s *Store) Digests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.blobs))
}

// Short is a digest for people.
func Short(digest string) string {
	if workload.ValidDigest(digest) {
		return digest[len("sha256:"):][:12]
	}
	return fmt.Sprintf("%.20q", digest)
}

// syncEvery is after how many bytes a part is synced, and the disk asked again for
// what is free. A sender is so slowed to what the disk takes: else a card may have
// minutes of work left when the last byte has come, with nobody hearing of it.
const syncEvery = 8 << 20

// Write takes a blob, or goes on with one: r is what comes from offset on, of size
// bytes in all. What has come stays when r fails, and have tells how much that is;
// the blob is there once have is size. Errors match ErrDigest, ErrOffset, ErrBusy
// or ErrFull, or are r's own.
func (s *Store) Write(digest string, offset, size int64, r io.Reader) (have int64, err error) {
	if !workload.ValidDigest(digest) || size < 0 || offset < 0 || offset > size {
		return 0, fmt.Errorf("take blob %.80q: %w: %d of %d", digest, ErrOffset, offset, size)
	}
	done, have, err := s.begin(digest, offset, size)
	if err != nil || done {
		return have, err
	}
	name := s.path(partsDir, digest)
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		s.end(digest, offset)
		return offset, fmt.Errorf("take blob %s: %w", Short(digest), err)
	}
	w := &partWriter{s: s, f: f, digest: digest, have: offset}
	if offset == 0 {
		w.sum = sha256.New()
	}
	err = w.copyFrom(r, size)
	if err == nil && w.have == size {
		err = w.finish(digest)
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
		return false, offset, fmt.Errorf("take blob %s: %w", Short(digest), ErrBusy)
	}
	part := s.parts[digest]
	if part == nil {
		part = &blob{}
	}
	if part.size != offset {
		return false, part.size, fmt.Errorf("take blob %s: %w: it is %d, not %d", Short(digest), ErrOffset, part.size, offset)
	}
	s.writing[digest] = true // it must not be evicted for itself
	if err := s.makeRoom(digest, size, size-part.size); err != nil {
		delete(s.writing, digest)
		for _, b := range s.blobs { // the push ends here
			b.claimed = false
		}
		return false, offset, err
	}
	part.used, part.whole = s.opts.Now(), size
	s.parts[digest] = part
	return false, offset, nil
}

// makeRoom finds need bytes more for a blob within the limit and on the disk. What
// is held may be more than the limit; what is not comes with a push.
func (s *Store) makeRoom(digest string, size, need int64) error {
	push := s.held[digest] == 0
	if !s.evict(need, push) && push {
		return fmt.Errorf("take blob %s of %d MiB: %w: %d of %d MiB are used by images that are needed", Short(digest), size>>20, ErrFull, s.used()>>20, s.opts.Limit>>20)
	}
	for {
		free, err := s.opts.Free()
		if err != nil || free >= need+reserve {
			return err
		}
		if !s.evictOne(push) {
			return fmt.Errorf("take blob %s of %d MiB: %w: %d MiB are free on the disk, and %d MiB are not touched for images", Short(digest), size>>20, ErrFull, free>>20, int64(reserve)>>20)
		}
	}
}

// advance says how far a part is that is being written.
func (s *Store) advance(digest string, have int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.parts[digest]; p != nil {
		p.size = have
	}
}

// end lets go of a blob that did not become whole, of which there is so much.
func (s *Store) end(digest string, have int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.writing, digest)
	if have == 0 {
		s.remove(partsDir, digest)
		return
	}
	if p := s.parts[digest]; p != nil {
		p.size, p.whole, p.used = have, 0, s.opts.Now()
	}
}

// finishPart gives the blob its name, or takes note of what there is of it.
func (s *Store) finishPart(digest string, size, have int64, err error) (int64, error) {
	switch {
	case errors.Is(err, ErrDigest):
		s.end(digest, 0)
		return 0, fmt.Errorf("take blob %s: %w", Short(digest), err)
	case err != nil || have < size:
		s.end(digest, have)
		if err != nil {
			err = fmt.Errorf("take blob %s: %w", Short(digest), err)
		}
		return have, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.writing, digest)
	if err := os.Rename(s.path(partsDir, digest), s.path(blobsDir, digest)); err != nil {
		return have, fmt.Errorf("keep blob %s: %w", Short(digest), err)
	}
	delete(s.parts, digest)
	s.blobs[digest] = &blob{size: size, used: s.opts.Now()}
	return have, disk.SyncDir(filepath.Join(s.opts.Dir, blobsDir))
}

// partFile is what is needed of a part's *os.File.
type partFile interface {
	io.ReaderAt
	io.WriterAt
	Truncate(size int64) error
	Sync() error
}

// partWriter appends to a part.
type partWriter struct {
	s      *Store
	f      partFile
	digest string
	have   int64
	sum    hash.Hash // nil where the beginning came earlier
}

// copyFrom copies at most what is missing.
func (w *partWriter) copyFrom(r io.Reader, size int64) error {
	if err := w.f.Truncate(w.have); err != nil { // what a crash has left behind its end
		return err
	}
	buf, synced := make([]byte, 64<<10), w.have
	for {
		n, err := r.Read(buf)
		if int64(n) > size-w.have {
			return fmt.Errorf("%w: there is more than %d bytes", ErrDigest, size)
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
				return fmt.Errorf("%w: %d MiB are free on the disk, and %d MiB are not touched for images", ErrFull, free>>20, int64(reserve)>>20)
			}
		}
	}
}

// finish compares the whole with its digest and makes it last.
func (w *partWriter) finish(digest string) error {
	if w.sum == nil {
		w.sum = sha256.New()
		if _, err := io.Copy(w.sum, io.NewSectionReader(w.f, 0, w.have)); err != nil {
			return err
		}
	}
	if got := "sha256:" + hex.EncodeToString(w.sum.Sum(nil)); got != digest {
		return fmt.Errorf("%w: it is %s", ErrDigest, Short(got))
	}
	return w.f.Sync()
}

// Verify reads blobs again and removes those that are damaged, which it names.
func (s *Store) Verify(digests ...string) (damaged []string) {
	for _, d := range digests {
		f, _, err := s.Open(d)
		if err != nil {
			continue
		}
		sum, _, err := v1.SHA256(f)
		_ = f.Close() // only read
		if err == nil && sum.String() == d {
			continue
		}
		s.opts.Logger.Warn("a blob of an image is damaged and is removed", "digest", d, "error", err)
		damaged = append(damaged, d)
		s.mu.Lock()
		s.remove(blobsDir, d)
		s.mu.Unlock()
	}
	return damaged
}

// Read gives a small blob, such as a manifest.
func (s *Store) Read(digest string, most int64) ([]byte, error) {
	f, size, err := s.Open(digest)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // only read
	if size > most {
		return nil, fmt.Errorf("blob %s has %d bytes, more than the %d of a manifest", Short(digest), size, most)
	}
	return io.ReadAll(f)
}
