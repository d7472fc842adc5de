package api

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// AppLogRequest asks for what the containers of an app wrote.
type AppLogRequest struct {
	App string
	// Service of it, empty for all.
	Service string
	// LogRequest without its Container. Tail is of each container.
	workload.LogRequest
	// Changed tells that containers may have come or gone; only for Follow.
	Changed <-chan struct{}
}

// AppLogs calls deliver for each line of all containers of an app, in the order
// of their times, as Logs does for one. Following, it goes on with those that
// come later, until ctx ends. A node that cannot be read is told in a line of
// its own (workload.FromPiccolo), and keeps no other one waiting.
func (s *Service) AppLogs(ctx context.Context, p auth.Principal, r AppLogRequest, deliver func(workload.LogLine) error) error {
	if err := auth.Authorize(p, auth.LogsRead, auth.OfApp(r.App)); err != nil {
		return Classify(err)
	}
	if r.App == "" {
		return Invalidf("read logs: there is no name of an app")
	}
	probe := r.LogRequest
	probe.Container = r.App
	if err := (workload.StreamRequest{Logs: &probe}).Validate(); err != nil {
		return Invalidf("read logs: %w", err)
	}
	list := s.instances(r.App, r.Service)
	what := strings.TrimSuffix(r.App+"/"+r.Service, "/")
	switch {
	case len(list) == 0:
		return NotFoundf("read logs of %s: no container of it is known", topology.Shorten(what)).WithHint("`piccolo ps -a` lists the containers; those of no app are read with `piccolo logs --node NODE CONTAINER`")
	case len(list) > workload.MaxLogSources:
		return Invalidf("read logs of %s: %d containers are more than the %d that can be read at once", what, len(list), workload.MaxLogSources).WithHint("name one of its services: %s/SERVICE", r.App)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := newMerge(ctx, s, r, deliver)
	defer m.end(cancel)
	for _, c := range list {
		m.start(c, r.LogRequest, past{})
	}
	return m.run(ctx)
}

// instances are the containers of an app, ordered by name.
func (s *Service) instances(app, service string) []workload.Container {
	list := slices.DeleteFunc(s.Knowledge.Containers(""), func(c workload.Container) bool {
		return c.Labels[workload.LabelApp] != app || service != "" && c.Labels[workload.LabelService] != service
	})
	slices.SortFunc(list, func(a, b workload.Container) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// instanceOf reads the labels of an instance's container.
func instanceOf(c workload.Container) (app, service string, slot int) {
	slot, err := strconv.Atoi(c.Labels[workload.LabelSlot])
	if err != nil {
		slot = 0
	}
	return c.Labels[workload.LabelApp], c.Labels[workload.LabelService], slot
}

// notice is a line of piccolo's own about a container.
func notice(c workload.Container, at time.Time, format string, args ...any) workload.LogLine {
	l := workload.LogLine{Node: c.Node, NodeName: c.NodeName, Container: c.Name, Time: at, Stream: workload.FromPiccolo, Text: fmt.Sprintf(format, args...)}
	l.App, l.Service, l.Slot = instanceOf(c)
	return l
}

const (
	// reorderWindow is how long a line that is followed waits for earlier ones of
	// other containers.
	reorderWindow = 200 * time.Millisecond
	// silenceOfNode is how long a node may take for the next line of a log that
	// has an end.
	silenceOfNode = 10 * time.Second
	// restartPause is the least time between two attempts to read one container.
	restartPause = 2 * time.Second
	// maxWaiting bounds the lines of one container that wait for their turn, in
	// bytes; each line costs lineCost beside its text.
	maxWaiting = 128 << 10
	lineCost   = 128
)

// merge puts the lines of several containers in the order of their times.
type merge struct {
	s       *Service
	r       AppLogRequest
	deliver func(workload.LogLine) error
	ctx     context.Context // of the readers
	items   chan item
	readers sync.WaitGroup

	live map[*source]bool
	past map[string]past // by key
	// again is when to look for containers that are not read; zero for never.
	again time.Time
	empty *time.Timer
}

// source is one container that is read.
type source struct {
	c     workload.Container
	stop  context.CancelFunc
	queue []item
	room  *semaphore.Weighted
	ended bool
	// since is when it began to keep the others waiting.
	since time.Time
}

// item is a line, or the end of a source.
type item struct {
	from *source
	line workload.LogLine
	at   time.Time
	end  bool
	err  error
}

// past is what is known of a container that was read.
type past struct {
	c     workload.Container
	began time.Time
	last  time.Time // time of its newest line
	same  int       // how many of its lines have that time
	told  bool      // why it cannot be read
	// asked is what its last read was to give.
	asked workload.LogRequest
	// broken: its node was lost before its end, so that it may have written more.
	broken bool
}

func newMerge(ctx context.Context, s *Service, r AppLogRequest, deliver func(workload.LogLine) error) *merge {
	return &merge{s: s, r: r, deliver: deliver, ctx: ctx, items: make(chan item), live: map[*source]bool{}, past: map[string]past{}}
}

// end waits for the readers.
func (m *merge) end(cancel context.CancelFunc) {
	cancel()
	m.readers.Wait()
}

// start reads a container, but for the lines that were read already.
func (m *merge) start(c workload.Container, r workload.LogRequest, read past) {
	ctx, cancel := context.WithCancel(m.ctx)
	src := &source{c: c, stop: cancel, room: semaphore.NewWeighted(maxWaiting), since: time.Now()}
	m.live[src] = true
	p := m.past[key(c)]
	p.c, p.began, p.asked = c, src.since, r
	m.past[key(c)] = p
	n := topology.Node{ID: c.Node, Name: c.NodeName}
	m.readers.Go(func() {
		defer cancel()
		err := m.s.readLog(ctx, n, c, r, func(l workload.LogLine) error {
			switch {
			case l.Time.Before(read.last):
				return nil
			case l.Time.Equal(read.last) && read.same > 0:
				read.same--
				return nil
			}
			if err := src.room.Acquire(ctx, weight(l)); err != nil {
				return err
			}
			return m.put(ctx, item{from: src, line: l})
		})
		_ = m.put(m.ctx, item{from: src, end: true, err: err})
	})
}

func (m *merge) put(ctx context.Context, it item) error {
	select {
	case m.items <- it:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// run delivers until everything is told, ctx ends, or deliver fails.
func (m *merge) run(ctx context.Context) error {
	m.empty = time.NewTimer(time.Hour)
	defer m.empty.Stop()
	for {
		wait, err := m.emit()
		if err != nil {
			return err
		}
		if len(m.live) == 0 && !m.r.Follow {
			return nil
		}
		m.empty.Reset(wait)
		select {
		case it := <-m.items:
			if err := m.enqueue(it); err != nil {
				return err
			}
		case <-m.r.Changed:
			m.again = time.Now()
		case <-m.empty.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// enqueue keeps an item until it is its turn.
func (m *merge) enqueue(it item) error {
	src := it.from
	it.at = time.Now()
	for other := range m.live { // a slow board that is still delivering other logs is not silent
		if other.c.Node == src.c.Node {
			other.since = it.at
		}
	}
	if !it.end {
		src.queue = append(src.queue, it)
		return nil
	}
	if !m.live[src] {
		return nil // it was given up
	}
	src.ended = true
	if m.r.Follow {
		m.again = it.at.Add(restartPause)
	}
	problem := Classify(it.err)
	p := m.past[key(src.c)]
	p.broken = problem != nil && (p.broken || problem.Kind == KindUnavailable)
	if problem == nil && p.asked.Tail > 0 {
		p.asked.Tail = workload.AllLines // what was there is read: the rest is new
	}
	m.past[key(src.c)] = p
	if problem == nil {
		return nil
	}
	return m.reportOnce(src, problem.Error())
}

// reportOnce says once why a container cannot be read.
func (m *merge) reportOnce(src *source, why string) error {
	p := m.past[key(src.c)]
	if p.told {
		return nil
	}
	p.told = true
	m.past[key(src.c)] = p
	return m.deliver(notice(src.c, m.s.Now(), "%s", why))
}

// emit delivers what can be, and returns how long nothing more can be unless
// something comes.
func (m *merge) emit() (time.Duration, error) {
	for {
		now := time.Now()
		wait := time.Hour
		if m.r.Follow && !m.again.IsZero() && !now.Before(m.again) {
			m.rescan(now)
			if err := m.reportRemoved(); err != nil {
				return 0, err
			}
		}
		if m.r.Follow && !m.again.IsZero() { // also where the look has asked for another one
			wait = m.again.Sub(now)
		}
		first, missing := m.earliest()
		if !m.r.Follow {
			rest, err := m.giveUp(missing, now)
			if err != nil || rest == 0 {
				if err != nil {
					return 0, err
				}
				continue
			}
			wait = min(wait, rest)
		}
		if first == nil {
			return wait, nil
		}
		if len(missing) > 0 {
			rest := reorderWindow - now.Sub(first.queue[0].at)
			if !m.r.Follow || rest > 0 {
				if m.r.Follow {
					wait = min(wait, rest)
				}
				return wait, nil
			}
		}
		if err := m.next(first, missing); err != nil {
			return 0, err
		}
	}
}

// earliest finds the source of the earliest line, and those that may have an earlier
// one still. Sources that are through are dropped.
func (m *merge) earliest() (first *source, missing []*source) {
	for src := range m.live {
		switch {
		case len(src.queue) > 0:
			if first == nil || before(src.queue[0].line, first.queue[0].line) {
				first = src
			}
		case src.ended:
			delete(m.live, src)
		default:
			missing = append(missing, src)
		}
	}
	return first, missing
}

func before(a, b workload.LogLine) bool {
	if !a.Time.Equal(b.Time) {
		return a.Time.Before(b.Time)
	}
	return a.Container < b.Container
}

// giveUp drops the sources of a log with an end that are silent for too long, and
// returns how long the others may be; 0 where one was dropped.
func (m *merge) giveUp(missing []*source, now time.Time) (time.Duration, error) {
	rest := time.Hour
	for _, src := range missing {
		left := silenceOfNode - now.Sub(src.since)
		if left <= 0 {
			delete(m.live, src)
			src.stop()
			return 0, m.reportOnce(src, "nothing came from node "+src.c.NodeName+" for "+silenceOfNode.String()+": lines are missing here")
		}
		rest = min(rest, left)
	}
	return rest, nil
}

// next delivers the first line of a source. What the reader takes for it is not
// the others' silence.
func (m *merge) next(src *source, missing []*source) error {
	it := src.queue[0]
	src.queue = src.queue[1:]
	p := m.past[key(src.c)]
	if p.told {
		if err := m.deliver(notice(src.c, m.s.Now(), "it is reached again: what it wrote meanwhile follows")); err != nil {
			return err
		}
		p.told = false
	}
	switch {
	case it.line.Time.After(p.last):
		p.last, p.same = it.line.Time, 1
	case it.line.Time.Equal(p.last):
		p.same++
	}
	m.past[key(src.c)] = p
	began := time.Now()
	err := m.deliver(it.line)
	src.room.Release(weight(it.line))
	took := time.Since(began)
	for _, other := range missing {
		other.since = other.since.Add(took)
	}
	if len(src.queue) == 0 {
		src.since = time.Now()
	}
	return err
}

// rescan reads the containers of the app that are not read: those that have come,
// those that run again, and those of a node that was lost, whether they run or not.
func (m *merge) rescan(now time.Time) {
	m.again = time.Time{}
	read := map[string]bool{}
	for src := range m.live {
		read[key(src.c)] = true
	}
	for _, c := range m.s.instances(m.r.App, m.r.Service) {
		p, known := m.past[key(c)]
		if read[key(c)] || c.State != "running" && !p.broken || c.AsOf != nil || len(m.live) >= workload.MaxLogSources {
			continue
		}
		if pause := restartPause - now.Sub(p.began); known && pause > 0 {
			m.again = now.Add(pause)
			continue
		}
		r := m.r.LogRequest
		if r.Tail = workload.AllLines; known {
			r = p.rest()
		}
		m.start(c, r, p)
	}
}

// rest asks for what was not read yet of a container that is followed. While no line
// of it has come, that is what was asked for before.
func (p past) rest() workload.LogRequest {
	r, from := p.asked, p.last
	if from.IsZero() && r.Tail == 0 {
		from = p.began // only what is new, also what was written meanwhile
	}
	if !from.IsZero() {
		r.Tail = workload.AllLines
		if r.Since.Before(from) {
			r.Since = from
		}
	}
	return r
}

// reportRemoved tells of containers that were removed before they could be read to their
// end: while their node was lost others have taken their places.
func (m *merge) reportRemoved() error {
	there := map[string]bool{}
	for _, c := range m.s.instances(m.r.App, m.r.Service) {
		there[key(c)] = true
	}
	for src := range m.live {
		there[key(src.c)] = true
	}
	for k, p := range m.past {
		if !p.broken || there[k] {
			continue
		}
		p.broken = false
		m.past[k] = p
		since := p.last
		if since.IsZero() {
			since = p.c.CreatedAt
		}
		if err := m.deliver(notice(p.c, m.s.Now(), "it was removed before it could be read again: what it wrote after %s is missing here", since.UTC().Format(time.RFC3339))); err != nil {
			return err
		}
	}
	return nil
}

// key of a container in the whole cluster.
func key(c workload.Container) string { return c.Node + "/" + c.ID }

// weight of a line that waits.
func weight(l workload.LogLine) int64 { return int64(min(len(l.Text)+lineCost, maxWaiting)) }
