package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// maxFetches at a time on one node: more do not make a link faster.
	maxFetches = 3
	// fetchRounds in a row through all sources without a byte more give up.
	fetchRounds = 3
	// fetchPause between two rounds.
	fetchPause = time.Second
	// tellEvery is how often somebody who waits is told how far it is.
	tellEvery = time.Second
)

// Source is a node that may have blobs.
type Source interface {
	// Name is the node's.
	Name() string
	// Unreachable reports whether the masters do not reach it. Such a one is asked
	// only while nobody has said that it does not have the blob.
	Unreachable() bool
	// Blob opens a blob at an offset and tells its whole size. A source that does
	// not have it gives ErrNotFound, one whose blob ends at the offset or before it
	// ErrOffset. What is read must not stand still for ever.
	Blob(ctx context.Context, digest string, offset int64) (body io.ReadCloser, size int64, err error)
}

// Fetcher brings blobs into a store from where they are.
type Fetcher struct {
	store *Store
	// sources in the order in which they are tried.
	sources func(digest string) []Source
	slots   *semaphore.Weighted
	logger  *slog.Logger
	now     func() time.Time
	pause   time.Duration
	// neighbourPause is as the constant; shorter in tests.
	neighbourPause time.Duration

	mu      sync.Mutex
	flights map[string]chan struct{}
	shunned map[string]time.Time
}

// NewFetcher fetches from what sources gives, the best first, each time that a
// blob is missing. One that is a Guide is asked for neighbours before.
func NewFetcher(store *Store, sources func(digest string) []Source, logger *slog.Logger) *Fetcher {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	return &Fetcher{
		store: store, sources: sources, slots: semaphore.NewWeighted(maxFetches), logger: logger, now: time.Now,
		pause: fetchPause, neighbourPause: neighbourPause, flights: map[string]chan struct{}{}, shunned: map[string]time.Time{},
	}
}

// Fetch makes sure that a blob is in the store: it goes on where an earlier
// attempt was broken off, and tries each source. Somebody else's fetch of the same
// blob is waited for. progress, which may be nil, hears how far it is. Errors
// match ErrNotFound where every source was asked and none has it, and ErrUnreached
// where one that could not be asked may have it.
func (f *Fetcher) Fetch(ctx context.Context, digest string, progress func(text string)) error {
	for {
		if _, ok := f.store.Size(digest); ok {
			return nil
		}
		f.mu.Lock()
		other, flying := f.flights[digest]
		if !flying {
			done := make(chan struct{})
			f.flights[digest] = done
			f.mu.Unlock()
			defer func() {
				f.mu.Lock()
				delete(f.flights, digest)
				f.mu.Unlock()
				close(done)
			}()
			return f.fetch(ctx, digest, progress)
		}
		f.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (f *Fetcher) fetch(ctx context.Context, digest string, progress func(string)) error {
	if err := f.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer f.slots.Release(1)
	release := f.store.Hold(digest)
	defer release()
	var errs error
	for idle := 0; idle < fetchRounds; {
		before, absent, denied := f.store.Partial(digest), true, false
		errs = nil
		for _, s := range f.sources(digest) {
			err := errNotAsked
			if !denied || !s.Unreachable() {
				err = f.ask(ctx, s, digest, progress)
			}
			if err == nil {
				return nil
			}
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if errors.Is(err, ErrFull) {
				return err
			}
			lacks := errors.Is(err, ErrNotFound)
			absent, denied = absent && lacks, denied || lacks
			errs = errors.Join(errs, fmt.Errorf("%s: %w", s.Name(), err))
			f.logger.Debug("a blob was not fetched from a node", "node", s.Name(), "digest", digest, "error", err)
		}
		if errs == nil {
			return fmt.Errorf("fetch blob %s: no node that could have it is known: %w", Short(digest), ErrUnreached)
		}
		if absent {
			return fmt.Errorf("fetch blob %s: %w", Short(digest), ErrNotFound)
		}
		have := f.store.Partial(digest)
		if denied && before == 0 && have == 0 {
			// It is likely a registry's, which no master has: one that is dead must not
			// hold up each pull.
			break
		}
		if idle++; have > before {
			idle = 0
		}
		select {
		case <-time.After(f.pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return fmt.Errorf("fetch blob %s: %w: %w", Short(digest), ErrUnreached, errs)
}

// ErrUnreached: who has the blob could not be asked.
var ErrUnreached = errors.New("the nodes that may have it are not reached")

// errNotAsked: a source was left out.
var errNotAsked = errors.New("it was not asked, since the masters do not reach it")

// ask fetches a blob from the neighbours that a source names, else from itself.
func (f *Fetcher) ask(ctx context.Context, s Source, digest string, progress func(string)) error {
	if f.near(ctx, s, digest, progress) {
		return nil
	}
	return f.from(ctx, s, digest, progress)
}

// from takes what one source gives.
func (f *Fetcher) from(ctx context.Context, s Source, digest string, progress func(string)) error {
	offset := f.store.Partial(digest)
	body, size, err := s.Blob(ctx, digest, offset)
	if errors.Is(err, ErrOffset) { // the part is all of it, which a crash left unchecked, or wrong
		if _, err = f.store.Write(digest, offset, offset, http.NoBody); !errors.Is(err, ErrDigest) {
			return err
		}
		offset = 0 // a wrong one is gone
		body, size, err = s.Blob(ctx, digest, offset)
	}
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // only read
	var r io.Reader = body
	if progress != nil {
		r = &teller{r: body, have: offset, size: size, digest: digest, from: s.Name(), tell: progress}
	}
	have, err := f.store.Write(digest, offset, size, r)
	if err == nil && have < size {
		err = fmt.Errorf("%d of %d bytes came: %w", have, size, io.ErrUnexpectedEOF)
	}
	return err
}

// teller says how far it is while it is read.
type teller struct {
	r            io.Reader
	have, size   int64
	digest, from string
	tell         func(string)
	told         time.Time
}

func (t *teller) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	t.have += int64(n)
	if now := time.Now(); n > 0 && now.Sub(t.told) >= tellEvery {
		t.told = now
		t.tell(fmt.Sprintf("blob %s: %d of %d KB from %s", Short(t.digest), t.have/1000, t.size/1000, t.from))
	}
	return n, err
}

const (
	// neighbourStall is how long a neighbour that gets a blob itself may get
	// nothing of it; neighbourTime is how long it is waited for in all, after which
	// the blob is fetched from afar a second time.
	neighbourStall = 20 * time.Second
	neighbourTime  = 10 * time.Minute
	// neighbourPause between two looks how far it is.
	neighbourPause = time.Second
	// shunned is how long a neighbour that could not be reached, or sent what the
	// blob is not, is asked for nothing.
	shunned = 10 * time.Minute
	// neighbourRounds of names are asked for, one blob at a time.
	neighbourRounds = 3
	// maxShunned neighbours are told to a Guide at most.
	maxShunned = 100
)

// Neighbour is a node of the same place as this one. It may have a blob, or be
// getting it.
type Neighbour interface {
	Source
	ID() string
	// Progress tells how many bytes it has of a blob, and whether that is all of it
	// or more of it is coming. A node that cannot be reached says so within seconds.
	Progress(ctx context.Context, digest string) (have int64, whole, coming bool, err error)
}

// Guide is a Source that knows who in this node's place has a blob.
type Guide interface {
	Source
	// Near names the neighbours to ask first, without those with the ids in not.
	// None where this node is to fetch the blob from the Guide.
	Near(ctx context.Context, digest string, not []string) ([]Neighbour, error)
}

// near fetches a blob from the neighbours that a source names, and reports whether
// it came.
func (f *Fetcher) near(ctx context.Context, s Source, digest string, progress func(string)) bool {
	guide, ok := s.(Guide)
	if !ok {
		return false
	}
	not := f.shuns()
	for range neighbourRounds {
		list, err := guide.Near(ctx, digest, not)
		if err != nil {
			f.logger.Debug("a node does not say who else has a blob", "node", s.Name(), "digest", digest, "error", err)
		}
		if err != nil || len(list) == 0 {
			return false
		}
		for _, n := range list {
			err := f.await(ctx, n, digest, progress)
			if err == nil {
				err = f.from(ctx, n, digest, progress)
			}
			if err == nil || ctx.Err() != nil {
				return err == nil
			}
			f.shun(n, err)
			not = append(not, n.ID())
		}
	}
	return false
}

// await returns nil once a neighbour has the whole blob. It waits for one that is
// getting it.
func (f *Fetcher) await(ctx context.Context, n Neighbour, digest string, progress func(string)) error {
	began := f.now()
	moved, before := began, int64(-1)
	for {
		have, whole, coming, err := n.Progress(ctx, digest)
		now := f.now()
		switch {
		case err != nil:
			return err
		case whole:
			return nil
		case !coming:
			return fmt.Errorf("node %s: blob %s: %w", n.Name(), Short(digest), ErrNotFound)
		case have > before:
			moved, before = now, have
		}
		if now.Sub(moved) >= neighbourStall || now.Sub(began) >= neighbourTime {
			return fmt.Errorf("wait for node %s to get blob %s: it has %d KB of it after %s: %w", n.Name(), Short(digest), have/1000, now.Sub(began).Round(time.Second), errSlow)
		}
		if progress != nil && moved.Equal(now) {
			progress(fmt.Sprintf("blob %s: waits for %s, which has %d KB of it", Short(digest), n.Name(), have/1000))
		}
		select {
		case <-time.After(f.neighbourPause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// errSlow: a neighbour gets a blob too slowly to wait for it.
var errSlow = errors.New("it takes too long")

// shun takes note of a neighbour that is not to be asked for a while.
func (f *Fetcher) shun(n Neighbour, err error) {
	f.logger.Debug("a blob was not fetched from a neighbour", "node", n.Name(), "error", err)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrFull) || errors.Is(err, errSlow) || errors.Is(err, context.Canceled) {
		return // no fault of it
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shunned[n.ID()] = f.now().Add(shunned)
}

func (f *Fetcher) shuns() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, out := f.now(), []string{}
	for id, until := range f.shunned {
		if !now.Before(until) {
			delete(f.shunned, id)
		} else if len(out) < maxShunned {
			out = append(out, id)
		}
	}
	return out
}

// Coming reports whether a blob is being fetched.
func (f *Fetcher) Coming(digest string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, ok := f.flights[digest]
	return ok
}

// Busy reports whether any blob is being fetched.
func (f *Fetcher) Busy() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.flights) > 0
}

const (
	// shareLife is how long a node is named as one that has a blob: after that its
	// cache may have let it go.
	shareLife = 24 * time.Hour
	// shareFan is how many nodes are sent to one that has a blob before the next of
	// them has its turn.
	shareFan = 3
	// sharesNamed at a time are named to a node, the best first.
	sharesNamed = 3
	// maxShares bounds how many blobs of how many places are remembered, and
	// maxSharers the nodes of one. What was asked for the longest time ago goes.
	maxShares  = 4096
	maxSharers = 64
)

// Sharer is a node that has a blob, or is getting it.
type Sharer struct {
	ID, Name string
	// Address of its door for others, host:port.
	Address string
}

// Shares knows which nodes of a place have asked for a blob, so that a place gets
// it once from afar: who asks first is to fetch it, and the others are sent to
// those who asked before them. It is in memory alone: who is not remembered, or
// does not have the blob after all, costs one more way from afar. Its methods may
// be called by many goroutines at once.
type Shares struct {
	// Now is time.Now; only other in tests.
	now func() time.Time

	mu  sync.Mutex
	all map[shareKey]*share
}

type shareKey struct{ place, digest string }

type share struct {
	asked   time.Time
	sharers []*sharer
}

type sharer struct {
	Sharer
	at time.Time
	// sent are the nodes that were sent to it.
	sent int
}

// NewShares remembers nothing yet.
func NewShares() *Shares { return &Shares{now: time.Now, all: map[shareKey]*share{}} }

// Ask notes that a node of a place is about to fetch a blob, and names those whom
// it can have it from, the best first, without those that it does not want. None
// are named to whom is to fetch it from afar. Only nodes that asked earlier are
// named: no two wait for each other. A node without an address serves nobody.
func (s *Shares) Ask(place, digest string, who Sharer, not []string) []Sharer {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, key := s.now(), shareKey{place, digest}
	s.forget(now)
	all := s.all[key]
	if all == nil {
		all = &share{}
		s.all[key] = all
	}
	all.asked = now
	all.sharers = slices.DeleteFunc(all.sharers, func(x *sharer) bool { return now.Sub(x.at) >= shareLife })
	own := slices.IndexFunc(all.sharers, func(x *sharer) bool { return x.ID == who.ID })
	known := own >= 0
	if !known {
		own = len(all.sharers)
	}
	var out []*sharer
	for _, x := range all.sharers[:own] {
		if !slices.Contains(not, x.ID) {
			out = append(out, x)
		}
	}
	slices.SortStableFunc(out, func(a, b *sharer) int { return a.sent/shareFan - b.sent/shareFan })
	switch {
	case who.Address == "":
	case known:
		all.sharers[own].Sharer, all.sharers[own].at = who, now
	case own < maxSharers:
		all.sharers = append(all.sharers, &sharer{Sharer: who, at: now})
	}
	var named []Sharer
	for _, x := range out[:min(len(out), sharesNamed)] {
		named = append(named, x.Sharer)
	}
	if len(out) > 0 {
		out[0].sent++
	}
	return named
}

// forget keeps within maxShares.
func (s *Shares) forget(now time.Time) {
	if len(s.all) < maxShares {
		return
	}
	var oldest shareKey
	at := now
	for k, x := range s.all {
		if now.Sub(x.asked) >= shareLife {
			delete(s.all, k)
		} else if !x.asked.After(at) {
			oldest, at = k, x.asked
		}
	}
	if len(s.all) >= maxShares {
		delete(s.all, oldest)
	}
}
