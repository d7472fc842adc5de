package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
)

// followStep is the number of bytes after which a write wakes its followers.
const followStep = 1 << 20

var errInterrupted = errors.New("the blob's download was interrupted")

// Follow opens a blob that is being written, and returns its final size. A read waits for its data, and fails if the
// write ends without it. The last byte can be read only after the blob has been verified. The error matches ErrNotFound
// if no write is in progress.
func (s *Store) Follow(digest string) (io.ReadSeekCloser, int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.growing(digest) {
		return nil, 0, fmt.Errorf("blob %s: %w", Short(digest), ErrNotFound)
	}
	f, err := os.Open(s.path(partsDir, digest))
	if err != nil {
		return nil, 0, fmt.Errorf("open blob %s: %w", Short(digest), err)
	}
	part := s.parts[digest]
	return struct {
		io.ReadSeeker
		io.Closer
	}{io.NewSectionReader(&follower{s, f, digest, part}, 0, part.whole), f}, part.whole, nil
}

// growing reports whether a blob is being written and has data. The caller must hold mu.
func (s *Store) growing(digest string) bool { return s.writing[digest] && s.parts[digest].size > 0 }

// awaitWrite waits until Follow can open a blob or ctx is done.
func (s *Store) awaitWrite(ctx context.Context, digest string) {
	defer context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.written.Broadcast()
	})()
	s.mu.Lock()
	defer s.mu.Unlock()
	for !s.growing(digest) && ctx.Err() == nil {
		s.written.Wait()
	}
}

// follower reads the file of a partial blob. The file stays open when it is committed.
type follower struct {
	s      *Store
	f      *os.File
	digest string
	part   *blob
}

// ReadAt waits until the data may be read. It fails if the write ends without a complete blob.
func (r *follower) ReadAt(p []byte, offset int64) (int, error) {
	s := r.s
	end := offset + int64(len(p))
	writing := func() bool { return s.writing[r.digest] && s.parts[r.digest] == r.part }
	s.mu.Lock()
	for writing() && (end > r.part.size || end == r.part.whole) {
		s.written.Wait()
	}
	readable := writing() || s.blobs[r.digest] == r.part
	s.mu.Unlock()
	if !readable {
		return 0, errInterrupted
	}
	return r.f.ReadAt(p, offset)
}
