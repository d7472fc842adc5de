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

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology/doubling"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// maxFetches limits concurrent fetches on a node. More would not increase throughput.
	maxFetches = 3
	// fetchRounds is the number of consecutive rounds through all sources without progress after which a fetch fails.
	fetchRounds = 3
	// fetchPause is the delay between rounds.
	fetchPause    = time.Second
	progressEvery = time.Second
)

// Source is a node that may have blobs.
type Source interface {
	// Name returns the node's name.
	Name() string
	// Unreachable reports whether the masters cannot reach the node. An unreachable source is skipped once another
	// source has reported the blob missing.
	Unreachable() bool
	// Blob opens a blob at offset and returns its total size. It returns ErrNotFound if the source lacks the blob, and
	// ErrOffset if offset is at or past its end. Reads from body must not block forever.
	Blob(ctx context.Context, digest string, offset int64) (body io.ReadCloser, size int64, err error)
}

// Fetcher downloads blobs from other nodes into a Store.
type Fetcher struct {
	store *Store
	// sources returns the sources in the order to try them.
	sources func(digest string) []Source
	slots   *semaphore.Weighted
	logger  *slog.Logger
	now     func() time.Time
	pause   time.Duration
	// neighbourPause defaults to the constant; tests shorten it.
	neighbourPause time.Duration

	mu      sync.Mutex
	flights map[string]chan struct{}
	shunned map[string]time.Time
}

// NewFetcher returns a Fetcher that calls sources for each missing blob and tries the results in order. A source that
// implements Guide is first asked for neighbors.
func NewFetcher(store *Store, sources func(digest string) []Source, logger *slog.Logger) *Fetcher {
	return &Fetcher{
		store: store, sources: sources, slots: semaphore.NewWeighted(maxFetches), logger: logger, now: time.Now,
		pause:          fetchPause,
		neighbourPause: neighbourPause,
		flights:        map[string]chan struct{}{},
		shunned:        map[string]time.Time{},
	}
}

// Fetch ensures that a blob is in the store. It resumes a partial download and tries each source, or waits for a
// concurrent fetch of the same blob. progress may be nil. The error matches ErrNotFound if no source has the blob, and
// ErrUnreached if an unreachable source may have it.
func (f *Fetcher) Fetch(ctx context.Context, digest string, progress func(text string)) error {
	return f.fetchFrom(ctx, digest, f.sources, f.slots, progress)
}

// fetchFrom is like Fetch, with other sources and another limit on concurrent downloads.
func (f *Fetcher) fetchFrom(
	ctx context.Context,
	digest string,
	sources func(string) []Source,
	slots *semaphore.Weighted,
	progress func(string),
) error {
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
			return f.fetch(ctx, digest, sources, slots, progress)
		}
		f.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (f *Fetcher) fetch(
	ctx context.Context,
	digest string,
	sources func(string) []Source,
	slots *semaphore.Weighted,
	progress func(string),
) error {
	if err := slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer slots.Release(1)
	defer f.store.Hold(digest)()
	var errs error
	for idle := 0; idle < fetchRounds; {
		before := f.store.Partial(digest)
		absent := true
		denied := false
		errs = nil
		for _, s := range sources(digest) {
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
			absent = absent && lacks
			denied = denied || lacks
			errs = errors.Join(errs, fmt.Errorf("%s: %w", s.Name(), err))
			f.logger.Debug("cannot fetch a blob from a node", "node", s.Name(), "digest", digest, "error", err)
		}
		if errs == nil {
			return fmt.Errorf("fetch blob %s: no known source: %w", Short(digest), ErrUnreached)
		}
		if absent {
			return fmt.Errorf("fetch blob %s: %w", Short(digest), ErrNotFound)
		}
		have := f.store.Partial(digest)
		if denied && before == 0 && have == 0 {
			// The blob probably belongs to a registry image, which no master has. Do not let a dead master delay every
			// pull.
			break
		}
		idle++
		if have > before {
			idle = 0
		}
		if !wake.Sleep(ctx, f.pause) {
			return context.Cause(ctx)
		}
	}
	return fmt.Errorf("fetch blob %s: %w: %w", Short(digest), ErrUnreached, errs)
}

// ErrUnreached means that the nodes that may have a blob could not be queried.
var ErrUnreached = errors.New("the nodes that may have it are unreachable")

var errNotAsked = errors.New("skipped because the masters cannot reach it")

// ask fetches a blob from the neighbors that s suggests, or else from s.
func (f *Fetcher) ask(ctx context.Context, s Source, digest string, progress func(string)) error {
	if f.near(ctx, s, digest, progress) {
		return nil
	}
	return f.from(ctx, s, digest, progress)
}

// from downloads the rest of a blob from s.
func (f *Fetcher) from(ctx context.Context, s Source, digest string, progress func(string)) error {
	offset := f.store.Partial(digest)
	body, size, err := s.Blob(ctx, digest, offset)
	if errors.Is(err, ErrOffset) { // the partial blob is either corrupt, or complete but unverified after a crash
		if _, err = f.store.Write(digest, offset, offset, http.NoBody); !errors.Is(err, ErrDigest) {
			return err
		}
		offset = 0 // Write removed the corrupt data
		body, size, err = s.Blob(ctx, digest, offset)
	}
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // read-only
	var r io.Reader = body
	if progress != nil {
		r = &progressReader{r: body, have: offset, size: size, digest: digest, from: s.Name(), report: progress}
	}
	have, err := f.store.Write(digest, offset, size, r)
	if err == nil && have < size {
		err = fmt.Errorf("received %d of %d bytes: %w", have, size, io.ErrUnexpectedEOF)
	}
	return err
}

type progressReader struct {
	r            io.Reader
	have, size   int64
	digest, from string
	report       func(string)
	reportedAt   time.Time
}

func (t *progressReader) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	t.have += int64(n)
	if now := time.Now(); n > 0 && now.Sub(t.reportedAt) >= progressEvery {
		t.reportedAt = now
		t.report(fmt.Sprintf("blob %s: %d of %d KiB from %s", Short(t.digest), t.have>>10, t.size>>10, t.from))
	}
	return n, err
}

const (
	// neighbourStall is how long to wait for a neighbor whose own download makes no progress, and neighbourTime is the
	// total limit. After either, the blob is fetched from the remote source again.
	neighbourStall = 20 * time.Second
	neighbourTime  = 10 * time.Minute
	// neighbourPause is the longest interval for polling a neighbor's progress.
	neighbourPause = time.Second
	// shunned is how long a neighbor is skipped after it was unreachable or sent corrupt data.
	shunned = 10 * time.Minute
	// neighbourRounds is how many times a Guide is asked for neighbors per blob.
	neighbourRounds = 3
	// maxShunned limits the number of skipped neighbors sent to a Guide.
	maxShunned = 100
)

// Neighbour is a node at the same site as this node. It may have a blob or be downloading it.
type Neighbour interface {
	Source
	ID() string
	// Progress returns how many bytes of a blob the node has, whether the blob is complete, and whether it is being
	// downloaded. It fails within seconds if the node is unreachable.
	Progress(ctx context.Context, digest string) (have int64, whole, coming bool, err error)
}

// Guide is a Source that knows which nodes at this node's site have a blob.
type Guide interface {
	Source
	// Near returns the neighbors to try first, excluding the IDs in not. An empty result means that the blob should be
	// fetched from the Guide.
	Near(ctx context.Context, digest string, not []string) ([]Neighbour, error)
}

// near tries to fetch a blob from the neighbors that s suggests, and reports whether it succeeded.
func (f *Fetcher) near(ctx context.Context, s Source, digest string, progress func(string)) bool {
	guide, ok := s.(Guide)
	if !ok {
		return false
	}
	not := f.shuns()
	for range neighbourRounds {
		list, err := guide.Near(ctx, digest, not)
		if err != nil {
			f.logger.Debug("cannot get the sources of a blob from a node",
				"node", s.Name(), "digest", digest, "error", err)
		}
		if err != nil || len(list) == 0 {
			return false
		}
		for _, n := range list {
			err := f.fromNeighbour(ctx, n, digest, progress)
			if err == nil || ctx.Err() != nil {
				return err == nil
			}
			f.shun(n, err)
			not = append(not, n.ID())
		}
	}
	return false
}

// fromNeighbour downloads a blob from a neighbor. While the neighbor is still downloading the blob, it tries once to
// follow that download. If that fails, as with a node that serves only complete blobs, it gets the rest when the
// neighbor has it.
func (f *Fetcher) fromNeighbour(ctx context.Context, n Neighbour, digest string, progress func(string)) error {
	following, stop := context.WithCancel(ctx)
	defer stop()
	var download sync.WaitGroup
	follow := func() {
		if f.from(following, n, digest, progress) == nil {
			stop()
		}
	}
	err := f.await(following, n, digest, progress, sync.OnceFunc(func() { download.Go(follow) }))
	if err != nil {
		stop()
	}
	download.Wait()
	if _, ok := f.store.Size(digest); ok {
		return nil
	}
	if err != nil {
		return err
	}
	resumed := f.store.Partial(digest) > 0
	if err = f.from(ctx, n, digest, progress); resumed && errors.Is(err, ErrDigest) {
		return f.from(ctx, n, digest, progress) // the first part may be from a download that the neighbor has discarded
	}
	return err
}

// await waits for a neighbor to finish downloading a blob. It calls partial whenever the neighbor has
// a part of the blob.
func (f *Fetcher) await(ctx context.Context, n Neighbour, digest string, progress func(string), partial func()) error {
	began := f.now()
	moved := began
	before := int64(-1)
	pauses := doubling.New(f.neighbourPause/16, f.neighbourPause)
	for {
		pause := pauses.NextBackOff()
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
			moved = now
			before = have
		}
		if now.Sub(moved) >= neighbourStall || now.Sub(began) >= neighbourTime {
			return fmt.Errorf("wait for node %s to fetch blob %s: %d KiB received after %s: %w",
				n.Name(), Short(digest), have>>10, now.Sub(began).Round(time.Second), errSlow)
		}
		if have > 0 {
			partial()
		}
		if progress != nil && moved.Equal(now) && pause == f.neighbourPause {
			progress(fmt.Sprintf("blob %s: waiting for %s, which has %d KiB", Short(digest), n.Name(), have>>10))
		}
		if !wake.Sleep(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

var errSlow = errors.New("download is too slow")

// shun temporarily excludes a neighbor if err is its fault.
func (f *Fetcher) shun(n Neighbour, err error) {
	f.logger.Debug("cannot fetch a blob from a neighbor", "node", n.Name(), "error", err)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrFull) ||
		errors.Is(err, errSlow) || errors.Is(err, context.Canceled) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.shunned[n.ID()] = f.now().Add(shunned)
}

func (f *Fetcher) shuns() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.now()
	out := []string{}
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
	// shareLife is how long a node is offered as a source of a blob. After that it may have evicted the blob.
	shareLife = 24 * time.Hour
	// shareFan is how many nodes are directed to one source before the next source is preferred.
	shareFan = 3
	// sharesNamed is the maximum number of sources that Ask returns.
	sharesNamed = 3
	// maxShares limits the tracked (site, blob) pairs; the least recently requested is evicted. maxSharers limits the
	// nodes per pair.
	maxShares  = 4096
	maxSharers = 64
)

// Sharer is a node that has a blob or is downloading it.
type Sharer struct {
	ID, Name string
	// Address is the host:port of the node's blob server.
	Address string
}

// Shares tracks which nodes at a site have requested a blob, so that each site downloads it only once. The first node
// fetches it remotely, and later nodes are directed to earlier ones. The state is kept only in memory: a missing or
// stale entry costs one extra remote download. Shares is safe for concurrent use.
type Shares struct {
	// now is time.Now except in tests.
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
	// sent counts the nodes directed to this sharer.
	sent int
}

// NewShares returns an empty Shares.
func NewShares() *Shares { return &Shares{now: time.Now, all: map[shareKey]*share{}} }

// Ask records that a node at the site place is about to fetch a blob, and returns its best sources in order, excluding
// the IDs in not. An empty result means that the node should fetch the blob remotely. Only nodes that asked earlier are
// returned, so two nodes never wait for each other. A node without an address is never returned.
func (s *Shares) Ask(place, digest string, who Sharer, not []string) []Sharer {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	key := shareKey{place, digest}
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
	lean.SortStableFunc(out, func(a, b *sharer) int { return a.sent/shareFan - b.sent/shareFan })
	switch {
	case who.Address == "":
	case known:
		all.sharers[own].Sharer = who
		all.sharers[own].at = now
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

// forget evicts entries to stay within maxShares.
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
			oldest = k
			at = x.asked
		}
	}
	if len(s.all) >= maxShares {
		delete(s.all, oldest)
	}
}
