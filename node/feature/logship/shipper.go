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
	// saveEvery is how often cursors that have moved are written, beside at the daemon's end. After a power cut the
	// lines since then are sent again.
	saveEvery   = 10 * time.Minute
	cursorsName = "log-cursors"
)

// Source is a container whose lines are to be sent.
type Source struct {
	Container string             `json:"container"`
	App       string             `json:"app"`
	Service   string             `json:"service"`
	Slot      string             `json:"slot"`
	Target    topology.LogTarget `json:"target"`
	Run       Run                `json:"-"`
}

// Run is the newest one of a container.
type Run struct {
	// Start differs from one to the next.
	Start   string
	Running bool
	removed bool
}

// Options of a Shipper. All fields are needed.
type Options struct {
	// Sources are all containers of apps, with a zero target where nothing is to be sent; false while they are not known.
	Sources func() ([]Source, bool)
	// Names are those of the cluster and of this node.
	Names func() (cluster, node string)
	Logs  func(ctx context.Context, id string, o podman.LogOptions, deliver func(podman.LogLine) error) error
	// Secret fetches one of the cluster.
	Secret func(ctx context.Context, name string) ([]byte, error)
	// Cache keeps the cursors; Dir has the files.
	Cache *cache.Cache
	Dir   string
	// Warn says why logs are not sent, and "" when they are again.
	Warn   func(message string)
	Logger *slog.Logger
}

// cursor is how far a container's lines have come. Older Podmans tell whole seconds, so lines are counted within one.
type cursor struct {
	Source Source `json:"source"`
	Second int64  `json:"second"`
	Lines  int    `json:"lines"`
	// Complete: the container had ended, and these were all its lines.
	Complete bool `json:"complete,omitempty"`
}

// Shipper does nothing, and writes nothing, while no container has a target.
type Shipper struct {
	opts    Options
	changed chan struct{}
	// patience is blockPatience and abandon is abandonAfter, shorter in tests.
	patience, abandon time.Duration

	mu      sync.Mutex
	cursors map[string]cursor // of what has arrived, by the container's id
	moved   chan struct{}
	failing map[topology.LogTarget]string
}

// New starts nothing.
func New(o Options) *Shipper {
	return &Shipper{
		opts: o, changed: make(chan struct{}, 1), moved: make(chan struct{}, 1), patience: blockPatience, abandon: abandonAfter,
		cursors: map[string]cursor{}, failing: map[topology.LogTarget]string{},
	}
}

// Wake says that the sources may have changed. It never blocks.
func (s *Shipper) Wake() { wake.Up(s.changed) }

// Run works until ctx ends.
func (s *Shipper) Run(ctx context.Context) error {
	switch kept, err := cache.Load[map[string]cursor](s.opts.Cache, cursorsName); {
	case err == nil:
		maps.Copy(s.cursors, kept.Value)
	case !errors.Is(err, cache.ErrNotFound):
		s.opts.Logger.Warn("it is not known how far logs were sent: they are sent from their beginning", "error", err)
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
			if w.all.Wait(); due != nil || len(s.moved) > 0 {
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
		s.opts.Logger.Warn("could not save how far logs were sent", "error", err)
	}
}

// arrived moves the cursors of lines that a target has taken.
func (s *Shipper) arrived(lines []line) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range lines {
		id := l.at.Source.Container
		if have, ok := s.cursors[id]; !ok || have.Source.Target != l.at.Source.Target {
			continue
		}
		if s.cursors[id] = l.at; l.last {
			delete(s.cursors, id)
			s.Wake() // its queue may be needed no more
		}
	}
	wake.Up(s.moved)
}

// setFailing tells why a target takes nothing; "" if it does.
func (s *Shipper) setFailing(t topology.LogTarget, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failing[t] == why {
		return
	}
	if s.failing[t] = why; why == "" {
		delete(s.failing, t)
	}
	s.opts.Warn(append(slices.Sorted(maps.Values(s.failing)), "")[0])
}

// work is the readers and queues of one Run.
type work struct {
	*Shipper
	all     sync.WaitGroup
	readers map[string]*reader // by the container's id
	queues  map[topology.LogTarget]*queue
}

// reconcile starts and stops readers and queues.
func (w *work) reconcile(ctx context.Context, sources []Source) {
	w.mu.Lock()
	defer w.mu.Unlock()
	there := map[string]bool{}
	for _, src := range sources {
		id := src.Container
		there[id] = true
		at, known := w.cursors[id]
		if known && at.Source.Target != src.Target { // another target gets what is new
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
			w.cursors[id], w.readers[id] = at, w.startReader(ctx, at)
		}
		w.readers[id].see(src.Run)
	}
	used := map[topology.LogTarget]bool{}
	for id, at := range w.cursors {
		if used[at.Source.Target] = true; there[id] {
			continue
		}
		if w.readers[id] == nil { // it went while the daemon did not run
			w.readers[id] = w.startReader(ctx, at)
		}
		w.readers[id].see(Run{removed: true})
	}
	maps.DeleteFunc(w.readers, func(id string, _ *reader) bool { _, ok := w.cursors[id]; return !ok })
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
