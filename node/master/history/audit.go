package history

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// auditQueue is the capacity of the write queue. Excess entries are dropped and counted.
	auditQueue = 256
	// deniedEvery is the minimum interval between stored denials of one principal; those in between are only counted.
	// It doubles up to deniedMax while denials continue, because a client with a wrong key may retry forever.
	deniedEvery = time.Minute
	deniedMax   = time.Hour
	// maxDenied limits the principals whose denials are tracked. Denials of further principals are only logged.
	maxDenied = 64
	// auditAgain is the retry delay for the entry that reports dropped entries.
	auditAgain = 10 * time.Second
	// auditDrain limits the time spent flushing the queue at shutdown.
	auditDrain = time.Second
)

// Audit is the audit log. An entry for a change is written in the same transaction as the change. Other entries are
// queued, so that callers do not wait for the disk.
type Audit struct {
	*chain
	queue chan auth.AuditEntry
	// lost counts dropped entries that have not been reported in the log yet.
	lost atomic.Int64
	// every is deniedEvery, except in tests.
	every  time.Duration
	now    func() time.Time
	logger *slog.Logger

	mu sync.Mutex
	// denied holds the recently denied principals.
	denied map[string]*refusals
	closed bool
}

// refusals tracks the denials of one principal since its last stored entry.
type refusals struct {
	last   auth.AuditEntry
	count  int
	window backoff.BackOff
	timer  *time.Timer
}

// NewAudit returns an Audit. It starts no goroutines.
func NewAudit(m *store.Member, now func() time.Time, logger *slog.Logger) *Audit {
	return &Audit{
		chain:  newChain(m),
		queue:  make(chan auth.AuditEntry, auditQueue),
		every:  deniedEvery,
		now:    now,
		logger: logger,
		denied: map[string]*refusals{},
	}
}

// Attach returns a context whose first store transaction also writes e. Calling detach disables this and reports
// whether e was written.
func (a *Audit) Attach(ctx context.Context, e auth.AuditEntry) (_ context.Context, detach func() (written bool)) {
	var written, detached atomic.Bool
	ctx = store.WithInterceptor(ctx, func(ctx context.Context, commit func(...store.Op) (int64, error)) (int64, error) {
		if written.Load() || detached.Load() {
			return commit()
		}
		revision, err := a.append(ctx, e, commit)
		if err == nil {
			written.Store(true)
		}
		return revision, err
	})
	return ctx, func() bool {
		detached.Store(true)
		return written.Load()
	}
}

// Record queues an entry that has no associated change. To limit disk wear, it stores at most one denial per principal
// per minute.
func (a *Audit) Record(e auth.AuditEntry) {
	byNode := strings.HasPrefix(e.Principal, string(auth.KindNode)+" ")
	mayRepeat := e.Outcome != auth.OutcomeOK && (e.Outcome == auth.OutcomeDenied || byNode)
	if mayRepeat && !a.first(e) {
		return
	}
	a.put(e)
}

func (a *Audit) put(e auth.AuditEntry) {
	select {
	case a.queue <- e:
	default:
		a.lost.Add(1)
		a.logger.Warn("audit entry dropped: queue is full",
			"principal", e.Principal, "action", e.Action, "resource", e.Resource, "outcome", e.Outcome)
	}
}

// first reports whether e is the principal's first denial in the current window. Later denials are counted.
func (a *Audit) first(e auth.AuditEntry) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r, ok := a.denied[e.Principal]; ok {
		r.last = e
		r.count++
		return false
	}
	if a.closed || len(a.denied) >= maxDenied {
		a.logger.Debug("denial not audited", "principal", e.Principal, "action", e.Action, "resource", e.Resource)
		return false
	}
	window := doubling.New(a.every, deniedMax)
	a.denied[e.Principal] = &refusals{
		window: window,
		timer:  time.AfterFunc(window.NextBackOff(), func() { a.endWindow(e.Principal) }),
	}
	return true
}

// endWindow queues one entry that summarizes a principal's counted denials, and starts the next window.
func (a *Audit) endWindow(principal string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := a.denied[principal]
	if r == nil || a.closed {
		return
	}
	if r.count == 0 {
		delete(a.denied, principal)
		return
	}
	a.put(r.summary())
	r.count = 0
	r.timer.Reset(r.window.NextBackOff())
}

func (r *refusals) summary() auth.AuditEntry {
	e := r.last
	if r.count > 1 {
		e.Resource = fmt.Sprintf("%s (last of %d denied requests)", e.Resource, r.count)
	}
	return e
}

// close queues summaries of the denials counted so far.
func (a *Audit) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for _, r := range a.denied {
		r.timer.Stop()
		if r.count > 0 {
			a.put(r.summary())
		}
	}
}

// Run writes queued entries until ctx is done, then flushes the queue.
func (a *Audit) Run(ctx context.Context) error {
	for {
		var again <-chan time.Time
		if !a.writeLosses(ctx) {
			again = time.After(auditAgain)
		}
		select {
		case e := <-a.queue:
			a.write(ctx, e)
		case <-a.full:
			if err := a.prune(ctx); err != nil && ctx.Err() == nil {
				a.logger.Warn("cannot prune old audit entries", "error", err)
			}
		case <-again:
		case <-ctx.Done():
			a.close()
			a.drain(context.WithoutCancel(ctx))
			return nil
		}
	}
}

func (a *Audit) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, auditDrain)
	defer cancel()
	for len(a.queue) > 0 && ctx.Err() == nil {
		a.write(ctx, <-a.queue)
	}
	a.writeLosses(ctx)
}

func (a *Audit) write(ctx context.Context, e auth.AuditEntry) {
	if err := a.appendAlone(ctx, e); err != nil {
		a.lost.Add(1)
		a.logger.Warn("cannot write audit entry",
			"principal", e.Principal, "action", e.Action, "resource", e.Resource, "error", err)
	}
}

// writeLosses records the number of dropped entries once the queue is empty. It returns false if that write fails.
func (a *Audit) writeLosses(ctx context.Context) bool {
	n := a.lost.Load()
	if n == 0 || len(a.queue) > 0 {
		return true
	}
	e := auth.AuditEntry{
		At:        a.now(),
		Principal: "piccolo",
		Operation: "lose entries",
		Resource:  fmt.Sprintf("%d entries not tied to a change", n),
		Outcome:   "unavailable",
	}
	if a.appendAlone(ctx, e) != nil {
		return false
	}
	a.lost.Add(-n)
	return true
}
