package logship

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

const (
	// saveEvery is how often changed cursors are saved. They are also saved at shutdown. After a power cut, the lines
	// since the last save are sent again.
	saveEvery   = 10 * time.Minute
	cursorsName = "log-cursors"
)

// Source is a container whose logs are shipped.
type Source struct {
	Container string             `json:"container"`
	App       string             `json:"app"`
	Service   string             `json:"service"`
	Slot      string             `json:"slot"`
	Target    topology.LogTarget `json:"target"`
	Run       Run                `json:"-"`
}

// Run describes the latest run of a container.
type Run struct {
	// Start identifies the run. It changes each time the container starts.
	Start   string
	Running bool
	removed bool
}

// Options configures a Shipper. All fields are required.
type Options struct {
	// Sources returns all app containers, or false if they are not known yet. A container whose logs are not shipped
	// has a zero target.
	Sources func() ([]Source, bool)
	// Names returns the names of the cluster and of this node.
	Names func() (cluster, node string)
	Logs  func(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
	// Secret fetches a cluster secret.
	Secret func(ctx context.Context, name string) ([]byte, error)
	// Cache stores the cursors. Dir is the directory for file targets.
	Cache *cache.Cache
	Dir   string
	// Warn is called with the reason why logs cannot be sent, and with "" when sending recovers.
	Warn   func(message string)
	Logger *slog.Logger
}

// cursor is a position in a container's log. Older Podman versions report whole seconds, so Lines counts the lines
// within Second.
type cursor struct {
	Source Source `json:"source"`
	Second int64  `json:"second"`
	Lines  int    `json:"lines"`
	// First is the nanosecond of the first of those lines, or 0 if unknown. It reveals a truncation within Second.
	First int `json:"first,omitempty"`
	// Complete is set if the container had exited and all its lines were read.
	Complete bool `json:"complete,omitempty"`
}

// Shipper sends container logs to their targets. It is idle and writes nothing while no container has a target.
type Shipper struct {
	opts    Options
	changed chan struct{}
	// block and abandon are blockTimeout and abandonAfter, except in tests.
	block, abandon time.Duration

	mu      sync.Mutex
	cursors map[string]cursor // last delivered position, by container ID
	moved   chan struct{}
	failing map[topology.LogTarget]string
}

// New returns a Shipper. Call Run to start it.
func New(o Options) *Shipper {
	return &Shipper{
		opts:    o,
		changed: make(chan struct{}, 1),
		moved:   make(chan struct{}, 1),
		block:   blockTimeout,
		abandon: abandonAfter,
		cursors: map[string]cursor{},
		failing: map[topology.LogTarget]string{},
	}
}

// Wake signals that the sources may have changed. It never blocks.
func (s *Shipper) Wake() { wake.Up(s.changed) }

// Run ships logs until ctx is done.
func (s *Shipper) Run(ctx context.Context) error {
	switch kept, err := cache.Load[map[string]cursor](s.opts.Cache, cursorsName); {
	case err == nil:
		maps.Copy(s.cursors, kept.Value)
	case !errors.Is(err, cache.ErrNotFound):
		s.opts.Logger.Warn("cannot load log cursors, sending logs from the beginning", "error", err)
	}
	w := &work{Shipper: s, readers: map[string]*reader{}, queues: map[topology.LogTarget]*queue{}}
	var due <-chan time.Time
	for s.Wake(); ; {
		select {
		case <-s.changed:
			if sources, known := s.opts.Sources(); known {
				w.reconcile(ctx, sources)
			}
		case <-s.moved:
			if due == nil {
				due = time.After(saveEvery)
			}
		case <-due:
			due = nil
			s.save()
		case <-ctx.Done():
			w.all.Wait()
			if due != nil || len(s.moved) > 0 {
				s.save()
			}
			return nil
		}
	}
}

func (s *Shipper) save() {
	s.mu.Lock()
	cursors := maps.Clone(s.cursors)
	s.mu.Unlock()
	if _, err := cache.Save(s.opts.Cache, cursorsName, cursors); err != nil {
		s.opts.Logger.Warn("cannot save log cursors", "error", err)
	}
}

// arrived advances the cursors past the lines that a target has accepted.
func (s *Shipper) arrived(lines []line) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range lines {
		id := l.at.Source.Container
		if have, ok := s.cursors[id]; !ok || have.Source.Target != l.at.Source.Target {
			continue
		}
		s.cursors[id] = l.at
		if l.last {
			delete(s.cursors, id)
			s.Wake() // the queue may now be unused
		}
	}
	wake.Up(s.moved)
}

// setFailing records why a target is failing. An empty reason clears the failure.
func (s *Shipper) setFailing(t topology.LogTarget, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failing[t] == why {
		return
	}
	s.failing[t] = why
	if why == "" {
		delete(s.failing, t)
	}
	s.opts.Warn(append(slices.Sorted(maps.Values(s.failing)), "")[0])
}

// work holds the readers and queues of one call to Run.
type work struct {
	*Shipper
	all     sync.WaitGroup
	readers map[string]*reader // by container ID
	queues  map[topology.LogTarget]*queue
}

func (w *work) reconcile(ctx context.Context, sources []Source) {
	w.mu.Lock()
	defer w.mu.Unlock()
	there := map[string]bool{}
	for _, src := range sources {
		id := src.Container
		there[id] = true
		at, known := w.cursors[id]
		if known && at.Source.Target != src.Target { // the new target gets only the lines not yet delivered
			if r := w.readers[id]; r != nil {
				r.stop()
			}
			delete(w.readers, id)
			delete(w.cursors, id)
			wake.Up(w.moved)
		}
		if src.Target.To == "" || src.Target.To == topology.LogsToNone {
			continue
		}
		if w.readers[id] == nil {
			at.Source = src
			w.cursors[id] = at
			w.readers[id] = w.startReader(ctx, at)
		}
		w.readers[id].see(src.Run)
	}
	used := map[topology.LogTarget]bool{}
	for id, at := range w.cursors {
		used[at.Source.Target] = true
		if there[id] {
			continue
		}
		if w.readers[id] == nil { // removed while the daemon was down
			w.readers[id] = w.startReader(ctx, at)
		}
		w.readers[id].see(Run{removed: true})
	}
	maps.DeleteFunc(w.readers, func(id string, _ *reader) bool {
		_, ok := w.cursors[id]
		return !ok
	})
	for target, q := range w.queues {
		q.orphaned.Store(!slices.ContainsFunc(sources, func(s Source) bool { return s.Target == target }))
		if !used[target] {
			q.stop()
			delete(w.queues, target)
		}
	}
}

func (w *work) startReader(ctx context.Context, at cursor) *reader {
	q := w.queues[at.Source.Target]
	if q == nil {
		ctx, stop := context.WithCancel(ctx)
		q = newQueue(w.Shipper, at.Source.Target, stop)
		w.queues[at.Source.Target] = q
		w.all.Go(func() { q.run(ctx) })
	}
	ctx, stop := context.WithCancel(ctx)
	r := &reader{Shipper: w.Shipper, queue: q, at: at, stop: stop, news: make(chan struct{}, 1)}
	w.all.Go(func() {
		defer stop()
		r.run(ctx)
	})
	return r
}
