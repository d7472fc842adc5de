package operation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// maxJoined limits the requests that join one operation.
	maxJoined = 16
	// maxPlan limits a stored plan, in bytes.
	maxPlan = 32 << 10
	// cancelTimeout limits a cancellation whose caller has left.
	cancelTimeout = 5 * time.Second
)

// Request asks for an operation.
type Request struct {
	// ID is the caller's choice. If it is empty, the operation is canceled when the caller disconnects.
	ID   string
	Kind string
	// App and Summary are those of the Operation.
	App, Summary string
	// Options has what distinguishes the request from others with its Summary. Only a digest of its JSON is stored.
	Options any
	// Plan checks the request, and returns what the attempts need to know. It is called only for a new operation.
	Plan func() (any, error)
	// Secret and Upload are optional, and never stored. An attempt gets them from the functions of the same names.
	Secret string
	Upload io.Reader
}

func (r Request) digest() string {
	text, _ := json.Marshal([]any{r.Kind, r.Summary, r.Options}) // the options were decoded from a request
	return fmt.Sprintf("%.16x", sha256.Sum256(text))
}

func (r Request) encodedPlan() (json.RawMessage, error) {
	plan, err := r.Plan()
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(plan)
	if len(text) > maxPlan {
		return nil, api.Invalidf("cannot %s: the request has more than %s", r.Summary, op.Bytes(maxPlan))
	}
	return text, err
}

// Do starts an operation unless it exists, reports its progress, and waits for its end. It decodes the result into the
// value that result points to, also if the operation has failed. Its route must be served by the leader.
func (s *Service) Do(ctx context.Context, p auth.Principal, r Request, result any) error {
	l, err := s.leading(ctx)
	if err != nil {
		return err
	}
	needsNoRecord := s.kinds[r.Kind].NeedsNoRecord
	_, stored := s.find(r.ID)
	if tooOld := topology.Understood(s.h.Masters(), Format, "a request with an id"); tooOld != nil && !stored {
		if r.ID != "" && !needsNoRecord { // the caller may repeat the request, and it would take effect twice
			return tooOld
		}
		return s.doUnrecorded(ctx, p, r, result)
	}
	id, created, err := l.admit(ctx, p, r)
	if needsNoRecord && (errors.Is(err, store.ErrDiskFull) || errors.Is(err, store.ErrFull)) {
		return s.doUnrecorded(ctx, p, r, result) // the job may be the one that frees up space
	}
	if err != nil {
		return err
	}

	var archive *upload
	if r.Upload != nil {
		var reject context.CancelCauseFunc
		ctx, reject = context.WithCancelCause(ctx)
		defer reject(nil)
		archive = newUpload(r.Upload, reject)
		defer archive.release()
	}
	l.supply(id, r.Secret, archive)

	ended, err := l.await(ctx, id, func(Record) bool { return false })
	if err != nil {
		callerLeft := !errors.Is(context.Cause(ctx), op.ErrInterrupted) && l.ctx.Err() == nil
		endsWithCaller := created && r.ID == "" && !s.kinds[r.Kind].Detached
		if callerLeft && endsWithCaller {
			ctx, cancel := context.WithTimeout(l.ctx, cancelTimeout)
			defer cancel()
			_ = s.requestCancel(ctx, l.writer, id, "canceled because its caller disconnected") // or it is too late
		}
		return err
	}
	if text := l.collect(ended); text != nil {
		return cmp.Or(ended.Err(), json.Unmarshal(text, result))
	}
	return ended.Err()
}

// doUnrecorded makes one attempt within the request, for a cluster in which the next leader might ignore a record, or
// whose store has no room for one.
func (s *Service) doUnrecorded(ctx context.Context, p auth.Principal, r Request, result any) error {
	plan, err := r.encodedPlan()
	if err != nil {
		return err
	}
	out, failure := s.kinds[r.Kind].Work(context.WithValue(ctx, requestKey{}, r), p, plan)
	text, err := json.Marshal(out)
	return cmp.Or(failure, err, json.Unmarshal(text, result))
}

// Start is like Do, but only starts the operation, and returns its ID. It fails while a master is too old.
func (s *Service) Start(ctx context.Context, p auth.Principal, r Request) (id string, err error) {
	l, err := s.leading(ctx)
	if err != nil {
		return "", err
	}
	id, _, err = l.admit(ctx, p, r)
	return id, err
}

// Await reports the progress of an operation, and returns it when it has ended or reached returns true.
func (s *Service) Await(ctx context.Context, id string, reached func(Record) bool) (Record, error) {
	l, err := s.leading(ctx)
	if err != nil {
		return Record{}, err
	}
	return l.await(ctx, id, reached)
}

// admit returns the ID of the request's operation, which it creates if necessary.
func (l *leader) admit(ctx context.Context, p auth.Principal, r Request) (id string, created bool, err error) {
	if id, err := l.existing(ctx, p, r); id != "" || err != nil {
		return id, false, err
	}
	plan, err := r.encodedPlan() // it may ask the nodes, so it must not hold up other requests
	if err != nil {
		return "", false, err
	}

	l.admitting.Lock()
	defer l.admitting.Unlock()
	if id, err := l.existing(ctx, p, r); id != "" || err != nil {
		return id, false, err
	}
	record := Record{Author: p, TokenID: p.TokenID, Epoch: l.h.Epoch().Number, Digest: r.digest(), Plan: plan}
	record.Term = l.writer.Term.Number
	record.Operation = Operation{
		ID: cmp.Or(r.ID, newID()), Kind: r.Kind, App: r.App, Summary: fmt.Sprintf("%.200s", r.Summary), User: p.User(),
		State: Running, StartedAt: l.h.Now().UTC(),
	}
	writes := []records.Write{l.records.Put(record.ID, 0, record)}
	if rows := l.records.All(); len(rows) >= maxRecords {
		if old, ok := displaced(rows); ok {
			writes = append(writes, l.records.Delete(old.Key, old.Revision))
		}
	}
	l.mu.Lock()
	delete(l.runs, record.ID) // a record that was just displaced may have had this ID
	l.mu.Unlock()
	return record.ID, true, l.writer.Commit(ctx, writes...)
}

// existing returns the ID of the operation that the request has started before or joins now, or "".
func (l *leader) existing(ctx context.Context, p auth.Principal, r Request) (string, error) {
	digest := r.digest()
	equal := func(o Record) bool { return o.Digest == digest && o.User == p.User() }
	if earlier, ok := l.find(r.ID); ok && equal(earlier) {
		return earlier.ID, nil
	} else if ok {
		return "", api.Conflictf("the id %s belongs to another request", r.ID).WithHint("choose a new, random id")
	}
	if !l.kinds[r.Kind].Joinable {
		return "", nil
	}

	for _, other := range l.records.Values() {
		inProgress := other.State == Running && other.CancelReason == ""
		// A caller without an ID can repeat a request whose answer it has lost only by sending an equal one.
		answerLost := r.ID == "" && l.unclaimed(other)
		if !equal(other) || !inProgress && !answerLost {
			continue
		}
		op.Report(ctx, op.Progress{Text: "continuing operation " + other.ID})
		if r.ID == "" {
			return other.ID, nil
		}
		join := func(o *Record) error {
			if len(o.Joined) >= maxJoined {
				return api.Conflictf("operation %s is in progress", o.ID).
					WithHint("run `piccolo operation watch %s`", o.ID)
			}
			o.Joined = append(o.Joined, r.ID)
			return nil
		}
		_, err := l.records.Update(ctx, l.writer, other.ID, join)
		return other.ID, err
	}
	return "", nil
}

// displaced returns the record that makes room for a new one: the oldest ended one of the app that has the most.
func displaced(rows []store.Record[Record]) (old store.Record[Record], ok bool) {
	ended := slices.DeleteFunc(slices.Clone(rows), func(r store.Record[Record]) bool { return r.Value.State == Running })
	count := map[string]int{}
	for _, r := range ended {
		count[r.Value.App]++
	}
	for _, r := range ended {
		surplus := count[r.Value.App] - count[old.Value.App]
		if !ok || surplus > 0 || surplus == 0 && r.Revision < old.Revision {
			old, ok = r, true
		}
	}
	return old, ok
}

// await serves Service.Await.
func (l *leader) await(ctx context.Context, id string, reached func(Record) bool) (Record, error) {
	var shown step
	for {
		changed := l.changed.Next()
		row, ok := l.records.Get(id)
		if !ok {
			return Record{}, l.records.NotFound(id)
		}
		for _, s := range l.stepsSince(id, shown) {
			op.Report(ctx, s.Progress)
			shown = s
		}
		if row.Value.State != Running || reached(row.Value) {
			return row.Value, nil
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return Record{}, errDeposed()
		case <-ctx.Done():
			return Record{}, context.Cause(ctx)
		}
	}
}
