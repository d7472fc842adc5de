package images

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"
)

func fetcher(t *testing.T, limit int64, peers ...*peer) (*Fetcher, *Store) {
	s, _ := newStore(t, limit)
	f := NewFetcher(s, func(string) (out []Source) {
		for _, p := range peers {
			out = append(out, p)
		}
		return out
	}, s.opts.Logger)
	f.pause, f.neighbourPause = time.Microsecond, time.Microsecond
	return f, s
}

func TestFetchResumesAtTheNextPeer(t *testing.T) {
	b := content(1, 100_000)
	d := digestOf(b)
	blobs := map[string][]byte{d: b}
	lost, other := &peer{name: "a", blobs: blobs, cut: 40_000}, &peer{name: "b", blobs: blobs}
	f, s := fetcher(t, 1<<20, lost, other)
	var reportedAt []string
	must(t, f.Fetch(t.Context(), d, func(text string) { reportedAt = append(reportedAt, text) }))
	if digestOf(read(t, s, d)) != d || !slices.Equal(other.asked, []string{Short(d) + "@40000"}) || len(reportedAt) == 0 {
		t.Errorf("b was asked for %v; progress reported at %v; want an intact blob, one request from 40000, and progress", other.asked, reportedAt)
	}
	must(t, f.Fetch(t.Context(), d, nil))
	if len(lost.asked) != 1 {
		t.Error("what is there is fetched again")
	}
}

func TestFetchCompletesOverAnUnreliableLink(t *testing.T) {
	b := content(1, 100_000)
	p := &peer{name: "a", blobs: map[string][]byte{digestOf(b): b}, cut: 9_000}
	f, _ := fetcher(t, 1<<20, p)
	must(t, f.Fetch(t.Context(), digestOf(b), nil))
	if len(p.asked) != 12 {
		t.Errorf("asked %d times", len(p.asked))
	}
}

func TestWrongDataIsDiscardedForTheNextSource(t *testing.T) {
	b := content(1, 1000)
	blobs := map[string][]byte{digestOf(b): b}
	f, s := fetcher(t, 1<<20, &peer{name: "liar", blobs: blobs, bad: true}, &peer{name: "b", blobs: blobs})
	must(t, f.Fetch(t.Context(), digestOf(b), nil))
	read(t, s, digestOf(b))
	f, s = fetcher(t, 1<<20, &peer{name: "liar", blobs: blobs, bad: true})
	if err := f.Fetch(t.Context(), digestOf(b), nil); !errors.Is(err, ErrDigest) || s.Partial(digestOf(b)) != 0 {
		t.Errorf("only a liar: %v", err)
	}
}

// A partial file may be as long as its blob, or longer. A source that has no further bytes has not failed.
func TestFullLengthPartIsVerifiedOrRestarted(t *testing.T) {
	b := content(1, 1000)
	d := digestOf(b)
	for name, x := range map[string]struct {
		part []byte
		sent int64
	}{"whole": {b, 0}, "damaged": {make([]byte, 1000), 1000}, "too long": {content(1, 1001), 1000}} {
		for _, neighbours := range []int{0, 1} {
			v := newVillage(t, 1+neighbours, b)
			for _, n := range v.boards[:neighbours] {
				must(t, n.fetcher.Fetch(t.Context(), d, nil))
			}
			last := v.boards[neighbours]
			must(t, os.WriteFile(last.store.path(partsDir, d), x.part, 0o600))
			s, err := Open(last.store.opts)
			must(t, err)
			last.store, last.fetcher.store = s, s
			must(t, last.fetcher.Fetch(t.Context(), d, nil))
			want := x.sent
			if neighbours > 0 {
				want = 1000 // to the neighbour alone
			}
			if got := v.sent.Load(); got != want || digestOf(read(t, s, d)) != d || len(last.fetcher.shuns()) != 0 {
				t.Errorf("%s, %d neighbours: %d bytes left the master, %v are shunned", name, neighbours, got, last.fetcher.shuns())
			}
		}
	}
}

func TestFetchDistinguishesMissingFromUnreachable(t *testing.T) {
	d := digestOf([]byte("x"))
	f, _ := fetcher(t, 1<<20, &peer{}, &peer{})
	if err := f.Fetch(t.Context(), d, nil); !errors.Is(err, ErrNotFound) {
		t.Errorf("no source has the blob: error = %v, want ErrNotFound", err)
	}
	f, _ = fetcher(t, 1<<20, &peer{}, &peer{down: errBroken})
	if err := f.Fetch(t.Context(), d, nil); !errors.Is(err, ErrUnreached) || errors.Is(err, ErrNotFound) && !errors.Is(err, errBroken) {
		t.Errorf("one is not reached: %v", err)
	}
	f, _ = fetcher(t, 1<<20)
	if err := f.Fetch(t.Context(), d, nil); !errors.Is(err, ErrUnreached) {
		t.Errorf("no source is known: error = %v, want ErrUnreached", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f, _ = fetcher(t, 1<<20, &peer{down: errBroken})
	if err := f.Fetch(ctx, d, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("ended: %v, want Canceled", err)
	}
}

// An unresponsive master is asked at most once for a blob that another master lacks, and more often if it may be the
// only source.
func TestDeadMasterIsRetriedOnlyAsSoleSource(t *testing.T) {
	b := content(1, 1000)
	d := digestOf(b)
	blobs := map[string][]byte{d: b}
	for name, x := range map[string]struct {
		other, dead peer
		want        error
		asked       int // the dead one
	}{
		"not noticed yet":         {peer{}, peer{down: errBroken}, ErrUnreached, 1},
		"noticed":                 {peer{}, peer{down: errBroken, dead: true}, ErrUnreached, 0},
		"the other does not know": {peer{down: errBroken}, peer{down: errBroken, dead: true}, ErrUnreached, fetchRounds},
		"only the masters say so": {peer{down: errBroken}, peer{blobs: blobs, dead: true}, nil, 1},
		"it has sent a part":      {peer{}, peer{blobs: blobs, cut: 300}, nil, 4},
	} {
		f, _ := fetcher(t, 1<<20, &x.other, &x.dead)
		if err := f.Fetch(t.Context(), d, nil); !errors.Is(err, x.want) || len(x.dead.asked) != x.asked {
			t.Errorf("%s: asked %v, %v", name, x.dead.asked, err)
		}
	}
}

func TestConcurrentFetchesShareOneDownload(t *testing.T) {
	b := content(1, 100_000)
	p := &peer{name: "a", blobs: map[string][]byte{digestOf(b): b}}
	f, _ := fetcher(t, 1<<20, p)
	ended := make(chan error, 10)
	for range cap(ended) {
		go func() { ended <- f.Fetch(t.Context(), digestOf(b), nil) }()
	}
	for range cap(ended) {
		must(t, <-ended)
	}
	if len(p.asked) != 1 {
		t.Errorf("asked %v", p.asked)
	}
}
