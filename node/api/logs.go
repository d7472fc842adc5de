package api

import (
	"cmp"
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
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// AppLogRequest is a request for the logs of an app's containers.
type AppLogRequest struct {
	App string
	// Service selects one service, or all services if empty.
	Service string
	// LogRequest.Container is ignored, and Tail applies to each container.
	streamproto.LogRequest
	// Changed signals that containers may have been added or removed. It is used only with Follow.
	Changed <-chan struct{}
}

// AppLogs is like Logs for all containers of an app, merged in time order. With Follow, it also picks up new containers
// until ctx is done. An unreadable node is reported in a streamproto.FromPiccolo line and does not block the others.
func (s *Service) AppLogs(
	ctx context.Context,
	p auth.Principal,
	r AppLogRequest,
	deliver func(streamproto.LogLine) error,
) error {
	if err := auth.Authorize(p, auth.LogsRead, auth.OfApp(r.App)); err != nil {
		return Classify(err)
	}
	if r.App == "" {
		return Invalidf("read logs: an app name is required")
	}
	probe := r.LogRequest
	probe.Container = r.App
	if err := (streamproto.StreamRequest{Logs: &probe}).Validate(); err != nil {
		return Invalidf("read logs: %w", err)
	}
	list := s.instances(r.App, r.Service)
	what := strings.TrimSuffix(r.App+"/"+r.Service, "/")
	switch {
	case len(list) == 0:
		return NotFoundf("read logs of %s: no containers found", topology.Shorten(what)).
			WithHint("run `piccolo ps -a` to list the containers; " +
				"for a container outside any app, use `piccolo logs --node NODE CONTAINER`")
	case len(list) > streamproto.MaxLogSources:
		return Invalidf("read logs of %s: too many containers (%d): the limit is %d",
			what, len(list), streamproto.MaxLogSources).
			WithHint("specify a service: %s/SERVICE", r.App)
	}
	ctx, cancel := context.WithCancel(ctx)
	m := &merge{
		s:        s,
		r:        r,
		deliver:  deliver,
		items:    make(chan item),
		live:     map[*source]bool{},
		progress: map[string]*progress{},
	}
	defer m.readers.Wait()
	defer cancel()
	for _, c := range list {
		m.start(ctx, c, r.LogRequest)
	}
	return m.run(ctx)
}

// instances returns an app's containers, sorted by name.
func (s *Service) instances(app, service string) []workload.Container {
	list := slices.DeleteFunc(s.Knowledge.Containers(""), func(c workload.Container) bool {
		return c.Labels[workload.LabelApp] != app || service != "" && c.Labels[workload.LabelService] != service
	})
	lean.SortFunc(list, func(a, b workload.Container) int { return strings.Compare(a.Name, b.Name) })
	return list
}

func instanceOf(c workload.Container) (app, service string, slot int) {
	slot, err := strconv.Atoi(c.Labels[workload.LabelSlot])
	if err != nil {
		slot = 0
	}
	return c.Labels[workload.LabelApp], c.Labels[workload.LabelService], slot
}

// notice returns a log line from piccolo itself about a container.
func notice(c workload.Container, at time.Time, format string, args ...any) streamproto.LogLine {
	l := streamproto.LogLine{
		Node:      c.Node,
		NodeName:  c.NodeName,
		Container: c.Name,
		Time:      at,
		Stream:    streamproto.FromPiccolo,
		Text:      fmt.Sprintf(format, args...),
	}
	l.App, l.Service, l.Slot = instanceOf(c)
	return l
}

const (
	// reorderWindow is how long a followed line waits for earlier lines from other containers.
	reorderWindow = 200 * time.Millisecond
	// nodeTimeout is the timeout for a node's next line when not following.
	nodeTimeout = 10 * time.Second
	// restartPause is the minimum interval between attempts to read a container.
	restartPause = 2 * time.Second
	// maxWaiting limits the queued lines of one container, in bytes. Each line counts as its length plus lineCost.
	maxWaiting = 128 << 10
	lineCost   = 128
)

// merge interleaves the logs of several containers in time order.
type merge struct {
	s       *Service
	r       AppLogRequest
	deliver func(streamproto.LogLine) error
	items   chan item
	readers sync.WaitGroup

	live     map[*source]bool
	progress map[string]*progress // by key
	// again is the time of the next rescan, or zero if none is scheduled.
	again time.Time
}

// source is a container whose log is being read.
type source struct {
	c        workload.Container
	read     *progress
	stop     context.CancelFunc
	queue    []item
	capacity *semaphore.Weighted
	ended    bool
	// since is when the merge started waiting for this source.
	since time.Time
}

// item is a line, or the end of a source.
type item struct {
	from *source
	line streamproto.LogLine
	at   time.Time
	end  bool
	err  error
}

// progress is how far a container's log has been read.
type progress struct {
	c        workload.Container
	began    time.Time
	last     time.Time // timestamp of the newest line
	same     int       // number of lines with that timestamp
	reported bool      // a read failure has been reported
	// request is what the last read asked the node for.
	request streamproto.LogRequest
	// broken is set if the node was lost during the read, so lines may be missing.
	broken bool
}

// start reads a container's log, skipping the lines already read.
func (m *merge) start(parent context.Context, c workload.Container, r streamproto.LogRequest) {
	p := cmp.Or(m.progress[key(c)], &progress{})
	m.progress[key(c)] = p
	read := *p // the reader's own copy
	ctx, cancel := context.WithCancel(parent)
	src := &source{c: c, read: p, stop: cancel, capacity: semaphore.NewWeighted(maxWaiting), since: time.Now()}
	m.live[src] = true
	p.c = c
	p.began = src.since
	p.request = r
	n := topology.Node{ID: c.Node, Name: c.NodeName}
	m.readers.Go(func() {
		defer cancel()
		put := func(l streamproto.LogLine) error {
			if err := src.capacity.Acquire(ctx, weight(l)); err != nil {
				return err
			}
			return m.put(ctx, item{from: src, line: l})
		}
		resumed := read.broken && !read.last.IsZero()
		err := m.s.readLog(ctx, n, c, r, func(l streamproto.LogLine) error {
			if resumed && l.Time.After(read.last) { // the log no longer has the last line that was read
				gap := notice(c, read.last, "gap: lines may be missing: the node no longer has those before %s",
					l.Time.UTC().Format(time.RFC3339))
				if err := put(gap); err != nil {
					return err
				}
			}
			resumed = false
			switch {
			case l.Time.Before(read.last):
				return nil
			case l.Time.Equal(read.last) && read.same > 0:
				read.same--
				return nil
			}
			return put(l)
		})
		_ = m.put(parent, item{from: src, end: true, err: err})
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

// run delivers lines until all sources end, ctx is done, or deliver fails.
func (m *merge) run(ctx context.Context) error {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		wait, err := m.emit(ctx)
		if err != nil {
			return err
		}
		if len(m.live) == 0 && !m.r.Follow {
			return nil
		}
		timer.Reset(wait)
		select {
		case it := <-m.items:
			if err := m.enqueue(it); err != nil {
				return err
			}
		case <-m.r.Changed:
			m.again = time.Now()
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (m *merge) enqueue(it item) error {
	src := it.from
	it.at = time.Now()
	for other := range m.live { // a slow node that is still sending other logs has not timed out
		if other.c.Node == src.c.Node {
			other.since = it.at
		}
	}
	if !it.end {
		src.queue = append(src.queue, it)
		return nil
	}
	if !m.live[src] {
		return nil // dropped by giveUp
	}
	src.ended = true
	if m.r.Follow {
		m.again = it.at.Add(restartPause)
	}
	problem := Classify(it.err)
	p := src.read
	p.broken = problem != nil && (p.broken || problem.Kind == KindUnavailable)
	if problem == nil && p.request.Tail > 0 {
		p.request.Tail = streamproto.AllLines // the tail was read, so all further lines are new
	}
	if problem == nil {
		return nil
	}
	return m.reportOnce(src, problem.Error())
}

// reportOnce reports why a container cannot be read, unless that was already reported.
func (m *merge) reportOnce(src *source, why string) error {
	if src.read.reported {
		return nil
	}
	src.read.reported = true
	return m.deliver(notice(src.c, m.s.Now(), "%s", why))
}

// emit delivers all lines that are ready, and returns how long to wait if no new item arrives.
func (m *merge) emit(ctx context.Context) (time.Duration, error) {
	for {
		now := time.Now()
		wait := time.Hour
		if m.r.Follow && !m.again.IsZero() && !now.Before(m.again) {
			m.rescan(ctx, now)
			if err := m.reportRemoved(); err != nil {
				return 0, err
			}
		}
		if m.r.Follow && !m.again.IsZero() { // rescan may have scheduled another rescan
			wait = m.again.Sub(now)
		}
		first, missing := m.earliest()
		if !m.r.Follow {
			rest, err := m.giveUp(missing, now)
			if err != nil {
				return 0, err
			}
			if rest == 0 {
				continue
			}
			wait = min(wait, rest)
		}
		if first == nil || len(missing) > 0 && !m.r.Follow {
			return wait, nil
		}
		if rest := reorderWindow - now.Sub(first.queue[0].at); len(missing) > 0 && rest > 0 {
			return min(wait, rest), nil
		}
		if err := m.next(first, missing); err != nil {
			return 0, err
		}
	}
}

// earliest returns the source with the earliest queued line, and the sources that may still produce an earlier one. It
// drops finished sources.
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

func before(a, b streamproto.LogLine) bool {
	return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.Container, b.Container)) < 0
}

// giveUp drops a source that has timed out and returns 0. Otherwise it returns the time until the next timeout. It is
// used only when not following.
func (m *merge) giveUp(missing []*source, now time.Time) (time.Duration, error) {
	rest := time.Hour
	for _, src := range missing {
		left := nodeTimeout - now.Sub(src.since)
		if left <= 0 {
			delete(m.live, src)
			src.stop()
			message := "no response from node " + src.c.NodeName + " for " + nodeTimeout.String()
			return 0, m.reportOnce(src, message+": some lines are missing")
		}
		rest = min(rest, left)
	}
	return rest, nil
}

// next delivers a source's first line. Time spent in deliver does not count toward the other sources' timeouts.
func (m *merge) next(src *source, missing []*source) error {
	it := src.queue[0]
	src.queue = src.queue[1:]
	p := src.read
	if p.reported {
		if err := m.deliver(notice(src.c, m.s.Now(), "reconnected: the missed lines follow")); err != nil {
			return err
		}
		p.reported = false
	}
	switch {
	case it.line.Time.After(p.last):
		p.last = it.line.Time
		p.same = 1
	case it.line.Time.Equal(p.last):
		p.same++
	}
	began := time.Now()
	err := m.deliver(it.line)
	src.capacity.Release(weight(it.line))
	took := time.Since(began)
	for _, other := range missing {
		other.since = other.since.Add(took)
	}
	if len(src.queue) == 0 {
		src.since = time.Now()
	}
	return err
}

// rescan starts reading the app's containers that have no reader: new ones, restarted ones, and those on a previously
// lost node, even if they are not running.
func (m *merge) rescan(ctx context.Context, now time.Time) {
	m.again = time.Time{}
	read := map[string]bool{}
	for src := range m.live {
		read[key(src.c)] = true
	}
	for _, c := range m.s.instances(m.r.App, m.r.Service) {
		p, known := m.progress[key(c)]
		p = cmp.Or(p, &progress{})
		if read[key(c)] || (c.State != "running" && !p.broken) {
			continue
		}
		if c.AsOf != nil || len(m.live) >= streamproto.MaxLogSources {
			continue
		}
		if pause := restartPause - now.Sub(p.began); known && pause > 0 {
			m.again = now.Add(pause)
			continue
		}
		r := m.r.LogRequest
		r.Tail = streamproto.AllLines
		if known {
			r = p.rest()
		}
		m.start(ctx, c, r)
	}
}

// rest returns the request that resumes a followed log. If no line has arrived yet, it repeats the previous request.
func (p *progress) rest() streamproto.LogRequest {
	r := p.request
	from := p.last
	if !from.IsZero() {
		// Podman excludes the time itself, and the last line shows that none is missing
		from = from.Add(-time.Microsecond)
	}
	if from.IsZero() && r.Tail == 0 {
		from = p.began // only new lines, including those written since the first attempt
	}
	if !from.IsZero() {
		r.Tail = streamproto.AllLines
		if r.Since.Before(from) {
			r.Since = from
		}
	}
	return r
}

// reportRemoved reports containers that were replaced while their node was lost, before their logs were fully read.
func (m *merge) reportRemoved() error {
	there := map[string]bool{}
	for _, c := range m.s.instances(m.r.App, m.r.Service) {
		there[key(c)] = true
	}
	for src := range m.live {
		there[key(src.c)] = true
	}
	for k, p := range m.progress {
		if !p.broken || there[k] {
			continue
		}
		p.broken = false
		since := p.last
		if since.IsZero() {
			since = p.c.CreatedAt
		}
		gap := notice(p.c, m.s.Now(), "container was removed before its log could be read: lines after %s are missing",
			since.UTC().Format(time.RFC3339))
		if err := m.deliver(gap); err != nil {
			return err
		}
	}
	return nil
}

// key identifies a container across the cluster.
func key(c workload.Container) string { return c.Node + "/" + c.ID }

// weight returns how much a queued line counts toward maxWaiting.
func weight(l streamproto.LogLine) int64 { return int64(min(len(l.Text)+lineCost, maxWaiting)) }
