package history

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
)

const (
	// auditQueue bounds the entries that wait for the disk. More are counted.
	auditQueue = 256
	// deniedEvery is how often what one principal was refused is kept; what comes between is counted. The time doubles
	// up to deniedMax while the refusals go on: a program with the wrong key never gives up.
	deniedEvery = time.Minute
	deniedMax   = time.Hour
	// maxDenied principals are counted; what one more is refused goes to the log only.
	maxDenied = 64
	// auditAgain is the pause before another attempt to say that entries are missing.
	auditAgain = 10 * time.Second
	// auditDrain is how long the end may take to keep what waits.
	auditDrain = time.Second
)

// Audit keeps who did what. An entry of a change is written with the change; the others wait in a queue, so that
// nobody waits for the disk.
type Audit struct {
	*chain
	queue chan auth.AuditEntry
	// lost counts the entries that were not kept, until one says so.
	lost atomic.Int64
	// every is deniedEvery, shorter in tests.
	every  time.Duration
	now    func() time.Time
	logger *slog.Logger

	mu sync.Mutex
	// denied holds who was refused lately.
	denied map[string]*refusals
	closed bool
}

// refusals are what one principal was refused since the last entry.
type refusals struct {
	last   auth.AuditEntry
	count  int
	window time.Duration
	timer  *time.Timer
}

// NewAudit starts nothing.
func NewAudit(m *store.Member, now func() time.Time, logger *slog.Logger) *Audit {
	return &Audit{
		chain: newChain(m), queue: make(chan auth.AuditEntry, auditQueue), every: deniedEvery, now: now, logger: logger, denied: map[string]*refusals{},
	}
}

// Attach has e written in the same transaction as the first change that is made with the returned context. detach ends
// that, and reports whether e was written.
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

// Record keeps an entry that comes with no change. Of what one principal is refused it keeps one entry a minute at
// most: strangers to an operation must not wear out the disk.
func (a *Audit) Record(e auth.AuditEntry) {
	if e.Outcome != auth.OutcomeOK && (e.Outcome == auth.OutcomeDenied || strings.HasPrefix(e.Principal, string(auth.KindNode)+" ")) && !a.first(e) {
		return
	}
	a.put(e)
}

func (a *Audit) put(e auth.AuditEntry) {
	select {
	case a.queue <- e:
	default:
		a.lost.Add(1)
		a.logger.Warn("audit entry not kept: too many wait", "principal", e.Principal, "action", e.Action, "resource", e.Resource, "outcome", e.Outcome)
	}
}

// first reports whether e is the principal's first refusal of late; it counts the others.
func (a *Audit) first(e auth.AuditEntry) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if r, ok := a.denied[e.Principal]; ok {
		r.last, r.count = e, r.count+1
		return false
	}
	if a.closed || len(a.denied) >= maxDenied {
		a.logger.Debug("refusal not kept", "principal", e.Principal, "action", e.Action, "resource", e.Resource)
		return false
	}
	a.denied[e.Principal] = &refusals{window: a.every, timer: time.AfterFunc(a.every, func() { a.endWindow(e.Principal) })}
	return true
}

// endWindow makes one entry of what was counted of a principal, and begins another window.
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
	r.count, r.window = 0, min(2*r.window, deniedMax)
	r.timer.Reset(r.window)
}

func (r *refusals) summary() auth.AuditEntry {
	e := r.last
	if r.count > 1 {
		e.Resource = fmt.Sprintf("%s (%d refused, this is the last)", e.Resource, r.count)
	}
	return e
}

// close queues what is counted.
func (a *Audit) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	for _, r := range a.denied {
		if r.timer.Stop(); r.count > 0 {
			a.put(r.summary())
		}
	}
}

// Run writes until ctx ends, and then what waits still.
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
				a.logger.Warn("old audit entries not removed", "error", err)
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
		a.logger.Warn("audit entry not kept", "principal", e.Principal, "action", e.Action, "resource", e.Resource, "error", err)
	}
}

// writeLosses says in an entry how many were not kept, once the queue is empty. It is false if that has failed.
func (a *Audit) writeLosses(ctx context.Context) bool {
	n := a.lost.Load()
	if n == 0 || len(a.queue) > 0 {
		return true
	}
	e := auth.AuditEntry{At: a.now(), Principal: "piccolo", Operation: "lose entries", Resource: fmt.Sprintf("%d that came with no change", n), Outcome: "unavailable"}
	if a.appendAlone(ctx, e) != nil {
		return false
	}
	a.lost.Add(-n)
	return true
}
