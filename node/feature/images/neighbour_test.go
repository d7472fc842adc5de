package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// village is a master and the boards of one place.
type village struct {
	t      *testing.T
	blobs  map[string][]byte
	shares *Shares
	boards []*board
	// sent by the master, in bytes.
	sent atomic.Int64
}

type board struct {
	v       *village
	n       int
	fetcher *Fetcher
	store   *Store
	// An unreachable board does not answer, a stalled one downloads nothing more, and a corrupt one sends wrong data.
	unreachable, stalled, corrupt bool
	// older serves only complete blobs.
	older bool
	asked atomic.Int64
}

func newVillage(t *testing.T, boards int, blobs ...[]byte) *village {
	v := &village{t: t, blobs: map[string][]byte{}, shares: NewShares()}
	for _, b := range blobs {
		v.blobs[digestOf(b)] = b
	}
	for n := range boards {
		b := &board{v: v, n: n}
		b.store, _ = newStore(t, 100<<20)
		b.fetcher = NewFetcher(b.store, func(string) []Source { return []Source{townHall{b}} }, b.store.opts.Logger)
		b.fetcher.pause, b.fetcher.neighbourPause = time.Millisecond, time.Millisecond
		v.boards = append(v.boards, b)
	}
	return v
}

// fetch has all boards fetch all blobs at the same time.
func (v *village) fetch() {
	v.t.Helper()
	var wg sync.WaitGroup
	for _, b := range v.boards {
		for d := range v.blobs {
			wg.Go(func() {
				if err := b.fetcher.Fetch(v.t.Context(), d, nil); err != nil && !b.unreachable && !b.stalled {
					v.t.Errorf("board %d: %v", b.n, err)
				}
			})
		}
	}
	wg.Wait()
}

// townHall is the master as a board sees it.
type townHall struct{ b *board }

func (townHall) Name() string      { return "master" }
func (townHall) Unreachable() bool { return false }

func (h townHall) Near(_ context.Context, digest string, not []string) (out []Neighbour, _ error) {
	for _, s := range h.b.v.shares.Ask("here", digest, sharerOf(h.b.n), not) {
		var n int
		if _, err := fmt.Sscanf(s.ID, "n%d", &n); err != nil {
			return nil, err
		}
		out = append(out, h.b.v.boards[n])
	}
	return out, nil
}

type counted struct {
	io.Reader
	n *atomic.Int64
}

func (c counted) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p[:min(len(p), 4096)])
	c.n.Add(int64(n))
	return n, err
}

func (h townHall) Blob(_ context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	b := h.b.v.blobs[digest]
	if h.b.stalled {
		return nil, 0, errBroken
	}
	if ends(offset, int64(len(b))) {
		return nil, 0, ErrOffset
	}
	return io.NopCloser(counted{strings.NewReader(string(b[offset:])), &h.b.v.sent}), int64(len(b)), nil
}

func (b *board) ID() string   { return fmt.Sprintf("n%d", b.n) }
func (b *board) Name() string { return fmt.Sprintf("board%d", b.n) }

func (b *board) Unreachable() bool { return false }

func (b *board) Progress(_ context.Context, digest string) (int64, bool, bool, error) {
	b.asked.Add(1)
	if b.unreachable {
		return 0, false, false, errBroken
	}
	coming := b.fetcher.Coming(digest)
	if size, ok := b.store.Size(digest); ok {
		return size, true, false, nil
	}
	return b.store.Partial(digest), false, b.stalled || coming, nil
}

func (b *board) Blob(_ context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	f, size, err := b.store.Follow(digest)
	if err != nil || b.older {
		if f != nil {
			_ = f.Close()
		}
		f, size, err = b.store.Open(digest)
	}
	if err != nil {
		return nil, 0, err
	}
	if ends(offset, size) {
		return nil, 0, errors.Join(ErrOffset, f.Close())
	}
	if b.corrupt {
		_ = f.Close()
		return io.NopCloser(strings.NewReader(strings.Repeat("x", int(size-offset)))), size, nil
	}
	_, err = f.Seek(offset, io.SeekStart)
	return f, size, err
}

func TestEachLayerLeavesTheMasterOnce(t *testing.T) {
	for _, boards := range []int{1, 2, 9} {
		layers := [][]byte{content(1, 400_000), content(2, 300_000), content(3, 200_000), content(4, 100_000)}
		v := newVillage(t, boards, layers...)
		v.fetch()
		if got := v.sent.Load(); got != 1_000_000 {
			t.Errorf("%d boards: %d bytes left the master, want 1000000", boards, got)
		}
		for _, b := range v.boards {
			for d := range v.blobs {
				if digestOf(read(t, b.store, d)) != d {
					t.Errorf("board %d has another content", b.n)
				}
			}
		}
		t.Logf("%d boards: %d bytes left the master, %d without sharing", boards, v.sent.Load(), boards*1_000_000)
	}
}

// A neighbor that is unreachable, has lost the blob or sends wrong data costs a download over the uplink, and is then
// avoided for a while.
func TestFailingNeighborIsAvoided(t *testing.T) {
	b := content(1, 400_000)
	for what, spoil := range map[string]func(*board){
		"unreachable": func(b *board) { b.unreachable = true },
		"corrupt":     func(b *board) { b.corrupt = true },
		"lost":        func(b *board) { b.store.Verify(); b.store.remove(blobsDir, digestOf(content(1, 400_000))) },
	} {
		v := newVillage(t, 2, b)
		must(t, v.boards[0].fetcher.Fetch(t.Context(), digestOf(b), nil))
		spoil(v.boards[0])
		must(t, v.boards[1].fetcher.Fetch(t.Context(), digestOf(b), nil))
		if got := v.sent.Load(); got != 800_000 {
			t.Errorf("%s: %d bytes left the master", what, got)
		}
		if got := len(v.boards[1].fetcher.shuns()); got != map[bool]int{true: 0, false: 1}[what == "lost"] {
			t.Errorf("%s: %d neighbours are shunned", what, got)
		}
	}
}

func TestWaitForAStalledNeighborTimesOut(t *testing.T) {
	b := content(1, 400_000)
	v := newVillage(t, 2, b)
	v.boards[0].stalled = true
	v.shares.Ask("here", digestOf(b), sharerOf(0), nil)
	f, began := v.boards[1].fetcher, time.Now()
	var looks atomic.Int64
	f.now = func() time.Time { return began.Add(time.Duration(looks.Add(1)) * time.Second) }
	must(t, f.Fetch(t.Context(), digestOf(b), nil))
	if asked := v.boards[0].asked.Load(); v.sent.Load() != 400_000 || asked < 10 || asked > 30 || len(f.shuns()) != 0 {
		t.Errorf("%d bytes left the master after %d looks, %v", v.sent.Load(), asked, f.shuns())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	v = newVillage(t, 2, b)
	v.boards[0].stalled = true
	v.shares.Ask("here", digestOf(b), sharerOf(0), nil)
	if err := v.boards[1].fetcher.Fetch(ctx, digestOf(b), nil); !errors.Is(err, context.Canceled) {
		t.Errorf("ended: %v, want Canceled", err)
	}
}
