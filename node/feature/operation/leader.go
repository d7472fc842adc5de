package operation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

const (
	// recheckInterval is how often the leader checks the rights of an operation's author. Credentials have no mirror,
	// so no event signals a revocation.
	recheckInterval = 15 * time.Second
	// keptSteps limits the steps that a slow client can still receive.
	keptSteps = 64
	// maxResult limits a stored result, in bytes, and maxProblem the text of a stored error, in characters.
	maxResult  = 32 << 10
	maxProblem = 4000
)

// leader advances the operations during one term.
type leader struct {
	*Service
	// ctx ends with the term.
	ctx     context.Context
	writer  records.Writer
	working sync.WaitGroup
	// admitting serializes the creation of records.
	admitting sync.Mutex

	mu sync.Mutex
	// runs has an entry for each record that this leader has worked on. The entries are guarded by mu too.
	runs map[string]*run
}

// run is the state of an operation that is not stored.
type run struct {
	// stop ends the attempts. It is nil until they have begun.
	stop context.CancelCauseFunc
	// inherited means that an earlier leader has admitted the operation.
	inherited bool
	steps     []step
	secret    string
	// offered is the upload for the next attempt, and taken that of the latest one.
	offered, taken *upload
	// result is the whole result, and ended the time of the end. collected means that a request has received it.
	result    json.RawMessage
	ended     time.Time
	collected bool
}

// step is the latest progress with one text. The steps of an operation are numbered from 1.
type step struct {
	op.Progress
	number int
}

func (s *Service) lead(ctx context.Context, term store.Term) error {
	for s.h.Fresh(ctx) != nil { // a new leader's mirrors may lag
		if !wake.Sleep(ctx, time.Second) {
			return nil
		}
	}
	l := &leader{Service: s, ctx: ctx, writer: records.Writer{Term: term}, runs: map[string]*run{}}
	defer l.working.Wait()
	for _, r := range s.records.Values() {
		if r.State == Running {
			l.runs[r.ID] = &run{inherited: true}
		}
	}
	s.leader.Store(l)
	defer s.leader.CompareAndSwap(l, nil)
	s.changed.Notify()
	for loop.Wait(ctx, s.due, l.pass()) {
	}
	return nil
}

// pass starts and cancels attempts as the records demand. It returns the delay until the next pass, or 0.
func (l *leader) pass() (again time.Duration) {
	running := slices.DeleteFunc(slices.Clone(l.records.Values()), func(r Record) bool { return r.State != Running })
	l.mu.Lock()
	maps.DeleteFunc(l.runs, func(id string, _ *run) bool { return !l.records.Has(id) })
	for _, r := range running {
		x := l.runOf(r.ID)
		if x.stop == nil {
			ctx, stop := context.WithCancelCause(l.ctx)
			x.stop = stop
			l.working.Go(func() {
				defer stop(nil)
				l.advance(ctx, r)
			})
		}
		if r.CancelReason != "" {
			x.stop(ErrCanceled)
		}
	}
	l.mu.Unlock()

	for _, r := range running {
		if !r.Committed && r.CancelReason == "" {
			l.cancelIfRevoked(r)
			again = recheckInterval
		}
	}
	return again
}

// ErrCanceled is the cause with which a cancellation ends an attempt.
var ErrCanceled = api.Conflictf("the operation was canceled")

// runOf returns the run of an operation. The caller must hold l.mu.
func (l *leader) runOf(id string) *run {
	if l.runs[id] == nil {
		l.runs[id] = &run{}
	}
	return l.runs[id]
}

// cancelIfRevoked cancels an operation that its author could no longer start.
func (l *leader) cancelIfRevoked(r Record) {
	author := r.Author
	author.TokenID = r.TokenID
	author, err := l.h.Reauthenticate(l.ctx, author)
	if err == nil {
		err = l.authorize(author, r)
	}
	if err == nil {
		return
	}
	if kind := api.Classify(err).Kind; kind == api.KindDenied || kind == api.KindUnauthenticated {
		reason := "canceled because " + r.User + " has lost the key or the permission"
		_ = l.requestCancel(l.ctx, l.writer, r.ID, reason) // otherwise it is too late, or the next pass tries again
	}
}

// advance makes attempts until the operation or the term ends.
func (l *leader) advance(ctx context.Context, r Record) {
	kind, known := l.kinds[r.Kind]
	var result any
	var err error
	switch {
	case !known:
		err = api.Conflictf("the leader's version of piccolo cannot continue the operation")
	case r.Epoch != l.h.Epoch().Number:
		err = api.Conflictf("the masters were restored or recovered during the operation").
			WithHint("check its effect with `piccolo status` before you run the command again")
	case r.Term < l.writer.Term.Since: // that leader has ignored the record, perhaps for weeks
		err = api.Conflictf("a master with version 1.0 has led during the operation").
			WithHint("check its effect with `piccolo status` before you run the command again")
	default:
		result, err = l.makeAttempts(ctx, r, kind.Work)
	}

	abortFailed := false
	if now, _ := l.records.Get(r.ID); err != nil && now.Value.CancelReason != "" && kind.Abort != nil {
		result, err = l.makeAttempts(l.ctx, r, kind.Abort)
		abortFailed = err != nil && !errors.Is(err, ErrCanceled)
	}
	if l.ctx.Err() == nil { // otherwise the next leader continues
		l.end(r, result, err, abortFailed)
	}
}

// makeAttempts calls work, and again after each interruption.
func (l *leader) makeAttempts(ctx context.Context, r Record, work Work) (result any, _ error) {
	ctx = context.WithValue(ctx, attemptKey{}, attempt{l, r.ID})
	ctx = op.WithProgress(ctx, func(p op.Progress) { l.report(r.ID, p) })
	try := func() (err error) {
		// The checkpoint must include a write whose answer the previous attempt has lost.
		if err = l.h.Fresh(l.ctx); err == nil {
			result, err = work(ctx, r.Author, r.Plan)
		}
		if err != nil {
			return api.Classify(err) // only then is a change among the masters an interruption
		}
		return nil
	}
	err := api.Resume(ctx, try(), try)
	return result, err
}

// end stores the outcome of an operation. abortFailed means that a cancellation has not stopped its work.
func (l *leader) end(r Record, result any, failure error, abortFailed bool) {
	whole := encodeResult(result)
	stored := whole
	if redact := l.kinds[r.Kind].Redact; redact != nil && result != nil {
		stored = encodeResult(redact(result))
	}
	if len(stored) > maxResult {
		stored = nil
	}
	l.mu.Lock()
	x := l.runOf(r.ID)
	x.result = whole
	x.ended = time.Now()
	x.secret = ""
	x.offered, x.taken = nil, nil
	l.mu.Unlock()

	finish := func(now *Record) error {
		now.EndedAt = l.h.Now().UTC()
		now.Result = stored
		if abortFailed {
			now.CancelReason = ""
		}
		now.State, now.Problem = outcome(*now, failure)
		r = *now
		return nil
	}
	for {
		_, err := l.records.Update(l.ctx, l.writer, r.ID, finish, store.ForRemoval())
		if err == nil {
			break
		}
		if errors.Is(err, store.ErrNotFound) || !wake.Sleep(l.ctx, time.Second) {
			return
		}
	}
	if r.State == Failed { // its client may have left
		l.h.Event(workload.Event{
			Kind: "Operation", App: r.App, Severity: workload.SeverityWarning,
			Message: fmt.Sprintf("operation %s failed: %s", r.ID, r.Summary),
		})
	}
}

func encodeResult(result any) json.RawMessage {
	text, err := json.Marshal(result)
	if err != nil || string(text) == "null" {
		return nil
	}
	return text
}

// outcome returns the final state of an operation whose last attempt has ended with failure, which may be nil.
func outcome(r Record, failure error) (state string, _ *api.Problem) {
	if failure == nil {
		return Done, nil
	}
	state = Failed
	if r.CancelReason != "" {
		state = Canceled
		failure = api.Conflictf("%s: %s", r.Summary, r.CancelReason)
	}
	return state, FinalProblem(failure)
}

// FinalProblem returns the stored form of an error. It no longer invites a client to repeat the request, which would
// only return the same error.
func FinalProblem(err error) *api.Problem {
	p := api.ProblemOf(api.Classify(err), 0, "")
	p.Detail = fmt.Sprintf("%.*s", maxProblem, p.Detail)
	p.Interrupted = false
	p.NotStarted = false
	return &p
}

// report records the progress of an operation. It never waits for a client.
func (l *leader) report(id string, p op.Progress) {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.runOf(id)
	var last step
	if len(x.steps) > 0 {
		last = x.steps[len(x.steps)-1]
	}
	switch {
	case last.Progress == p:
		return
	case last.number > 0 && last.Text == p.Text:
		x.steps[len(x.steps)-1].Progress = p
	default:
		x.steps = append(x.steps[max(0, len(x.steps)-keptSteps+1):], step{p, last.number + 1})
	}
	l.changed.Notify()
}

// stepsSince returns the progress that follows shown. Every client gets the earlier steps too, because some are warnings.
func (l *leader) stepsSince(id string, shown step) (steps []step) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.runOf(id).steps {
		if s.number >= shown.number && s != shown {
			steps = append(steps, s)
		}
	}
	return steps
}

// currentStep returns the latest progress of an operation, or nil.
func (l *leader) currentStep(id string) *op.Progress {
	steps := l.stepsSince(id, step{})
	if len(steps) == 0 {
		return nil
	}
	return &steps[len(steps)-1].Progress
}

// collect returns the result of an ended operation for the request that has started it.
func (l *leader) collect(r Record) json.RawMessage {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.runOf(r.ID)
	x.collected = true
	if x.result != nil {
		return x.result
	}
	return r.Result
}

// unclaimed reports whether an operation has just succeeded, and has lost its caller to a change of the leader.
func (l *leader) unclaimed(r Record) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.runOf(r.ID)
	return r.State == Done && x.inherited && !x.collected && time.Since(x.ended) < inputTimeout
}
