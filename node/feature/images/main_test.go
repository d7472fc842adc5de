package images

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// digestOf is a content's digest.
func digestOf(content []byte) string {
	sum := sha256.Sum256(content)
	return "sha256:" + hex.EncodeToString(sum[:])
}

// content is a blob's, each n another one.
func content(n, size int) []byte {
	return bytes.Repeat([]byte(fmt.Sprintf("%07d\n", n)), size/8+1)[:size]
}

// clock is the stores' time in tests.
type clock struct{ now time.Time }

func (c *clock) pass(d time.Duration) { c.now = c.now.Add(d) }

// newStore has room for limit bytes on a disk without end.
func newStore(t testing.TB, limit int64, change ...func(*Options)) (*Store, *clock) {
	t.Helper()
	c := &clock{now: time.Now()}
	o := Options{Logger: slog.New(slog.DiscardHandler), Dir: t.TempDir(), Limit: limit, Free: func() (int64, error) { return 1 << 40, nil }, Now: func() time.Time { return c.now }}
	for _, f := range change {
		f(&o)
	}
	s, err := Open(o)
	must(t, err)
	return s, c
}

func put(t testing.TB, s *Store, b []byte) string {
	t.Helper()
	d := digestOf(b)
	have, err := s.Write(d, 0, int64(len(b)), bytes.NewReader(b))
	must(t, err)
	if have != int64(len(b)) {
		t.Fatalf("%d of %d bytes are there", have, len(b))
	}
	return d
}

func read(t testing.TB, s *Store, digest string) []byte {
	t.Helper()
	b, err := s.Read(digest, 1<<30)
	must(t, err)
	return b
}

// peer is a node that others fetch from.
type peer struct {
	name  string
	blobs map[string][]byte
	// cut breaks the connection off after that many bytes, each time.
	cut int
	// bad sends something else.
	bad  bool
	down error
	// dead is what the masters say of it.
	dead  bool
	asked []string // digest and offset
}

func (p *peer) Name() string      { return p.name }
func (p *peer) Unreachable() bool { return p.dead }

func (p *peer) Blob(_ context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	p.asked = append(p.asked, fmt.Sprintf("%s@%d", Short(digest), offset))
	if p.down != nil {
		return nil, 0, p.down
	}
	b, ok := p.blobs[digest]
	if !ok {
		return nil, 0, ErrNotFound
	}
	if ends(offset, int64(len(b))) {
		return nil, 0, ErrOffset
	}
	rest := bytes.Clone(b[offset:])
	if p.bad {
		rest[0] ^= 1
	}
	var r io.Reader = bytes.NewReader(rest)
	if p.cut > 0 && p.cut < len(rest) {
		r = io.MultiReader(bytes.NewReader(rest[:p.cut]), broken{})
	}
	return io.NopCloser(r), int64(len(b)), nil
}

// ends reports whether http.ServeContent refuses an offset in so many bytes.
func ends(offset, size int64) bool { return offset >= size && size > 0 }

var errBroken = errors.New("the connection broke")

type broken struct{}

func (broken) Read([]byte) (int, error) { return 0, errBroken }

// damage changes a blob behind the store's back.
func damage(t testing.TB, s *Store, digest string) {
	t.Helper()
	b := read(t, s, digest)
	b[len(b)/2] ^= 1
	must(t, os.WriteFile(s.path(blobsDir, digest), b, 0o600))
}
