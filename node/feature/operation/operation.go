package operation

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Format is the format that every master needs before an operation is stored.
const Format = 6

// maxRecords limits the stored operations, including those that have ended.
const maxRecords = 100

// The values of Operation.State.
const (
	Running  = "running"
	Done     = "done"
	Failed   = "failed"
	Canceled = "canceled"
)

// Operation is a restore, move, import, replacement or manual run.
type Operation struct {
	ID string `json:"id"`
	// Kind is restore, move, import, replace or run.
	Kind string `json:"kind"`
	// App is empty if the operation concerns the whole cluster.
	App string `json:"app,omitempty"`
	// Summary is a phrase such as "move shop/db to board-3".
	Summary string `json:"summary"`
	// User has started the operation.
	User string `json:"user"`
	// State is running, done, failed or canceled.
	State     string    `json:"state"`
	StartedAt time.Time `json:"started_at"`
	EndedAt   time.Time `json:"ended_at,omitzero"`
	// Cancelable means that the caller can cancel the operation now.
	Cancelable bool `json:"cancelable,omitempty"`
	// Progress is the current step. Like Result and Problem, only those who may start such an operation see it.
	Progress *op.Progress `json:"progress,omitempty"`
	// Result is the response of the route that has started the operation. After a failure it may be partial.
	Result json.RawMessage `json:"result,omitempty"`
	// Problem is the reason why the operation has failed or was canceled.
	Problem *api.Problem `json:"problem,omitempty"`
}

// Err returns the error of an operation that has failed or was canceled, and otherwise nil.
func (o Operation) Err() error {
	switch {
	case o.Problem != nil:
		return o.Problem.Err()
	case o.State == Failed:
		return api.Conflictf("operation %s has failed", o.ID)
	case o.State == Canceled:
		return api.Conflictf("operation %s was canceled", o.ID)
	}
	return nil
}

// Record is the stored form of an operation. Its Cancelable and Progress are not set.
type Record struct {
	Operation
	// Author is the principal as which the leader works, and TokenID identifies its key.
	Author  auth.Principal `json:"author"`
	TokenID string         `json:"token_id,omitempty"`
	// Epoch and Term are the numbers of the cluster's epoch and of the leader's term at the start.
	Epoch uint64 `json:"epoch"`
	Term  uint64 `json:"term"`
	// Digest identifies the request. Joined lists the IDs of equal requests that wait for this operation.
	Digest string   `json:"digest"`
	Joined []string `json:"joined,omitempty"`
	// Plan is the result of Request.Plan, and Checkpoint the last argument of Commit or Save.
	Plan       json.RawMessage `json:"plan,omitempty"`
	Checkpoint json.RawMessage `json:"checkpoint,omitempty"`
	// Committed means that the operation cannot be canceled now. CancelReason is set once it is to be canceled.
	Committed    bool   `json:"committed,omitempty"`
	CancelReason string `json:"cancel_reason,omitempty"`
}

// Kind is a type of operation.
type Kind struct {
	// Name is stored, and must never change.
	Name string
	// Needs is the permission to start such an operation, to cancel it and to see its details.
	Needs auth.Action
	// Joinable lets a request wait for an equal one of the same user that is in progress, instead of repeating it.
	Joinable bool
	// NeedsNoRecord means that Work recognizes a repeated request by itself. Such a request is also served while no
	// record can be stored, even if it has an ID.
	NeedsNoRecord bool
	// Detached means that the operation outlasts its caller even if the request has no ID.
	Detached bool
	// Work makes one attempt. Its result is kept even if it also returns an error.
	Work Work
	// Abort, if set, follows the last attempt of a canceled operation, and stops what continues without an attempt. It
	// returns ErrCanceled if it has done so, and the result if the work had finished. Other errors fail the operation.
	Abort Work
	// Redact, if set, returns the part of a result that may be stored.
	Redact func(result any) any
}

// Work is an attempt of an operation.
type Work func(ctx context.Context, author auth.Principal, plan json.RawMessage) (any, error)

// WorkOf returns the Work that decodes the plan and calls work.
func WorkOf[Plan, Result any](work func(context.Context, auth.Principal, Plan) (Result, error)) Work {
	return func(ctx context.Context, author auth.Principal, text json.RawMessage) (any, error) {
		var plan Plan
		if err := json.Unmarshal(text, &plan); err != nil {
			return nil, err
		}
		return work(ctx, author, plan)
	}
}

// Service stores and advances the operations of all kinds.
type Service struct {
	h       *feature.Host
	records *records.Set[Record]
	kinds   map[string]Kind
	// leader is nil unless this master leads.
	leader atomic.Pointer[leader]
	// due wakes the leader's loop. changed wakes the requests that wait for a record, its progress or a leader.
	due     chan struct{}
	changed Signal
}

// Of returns the service of a node. The first call adds it, so only a feature's Serve may call Of.
func Of(h *feature.Host) *Service {
	if s, ok := h.Operations.(*Service); ok {
		return s
	}
	s := &Service{h: h, kinds: map[string]Kind{}, due: make(chan struct{}, 1)}
	h.Operations = s
	s.records = feature.Open[Record](h, records.Kind{
		Prefix: "operations", Tag: "operation", Noun: "operation", List: "piccolo operation ls",
		Format: 6, Limit: maxRecords, Unplanned: true,
	})
	op.Handle(h.Router, List, s.list)
	op.Handle(h.Router, Get, s.get)
	op.Handle(h.Router, Wait, s.wait)
	op.HandleAction(h.Router, Cancel, s.cancel)
	notify := func() {
		wake.Up(s.due)
		s.changed.Notify()
	}
	h.Add(master.Controller{
		Lead: s.lead, Wake: notify, WakeOn: master.FeaturesChanged, Inputs: []records.Input{s.records},
	})
	return s
}

// Define adds a kind. It must be called before the master runs.
func (s *Service) Define(k Kind) { s.kinds[k.Name] = k }

// Records returns the stored operations, newest first. They must not be modified.
func (s *Service) Records() []Record {
	all := slices.Clone(s.records.Values())
	lean.SortStableFunc(all, func(a, b Record) int { return b.StartedAt.Compare(a.StartedAt) })
	return all
}

// find returns the operation that has an ID, or that the request with this ID has joined.
func (s *Service) find(id string) (Record, bool) {
	if row, ok := s.records.Get(id); ok {
		return row.Value, true
	}
	for _, r := range s.records.Values() {
		if slices.Contains(r.Joined, id) {
			return r, true
		}
	}
	return Record{}, false
}

// CheckID returns an error unless id is empty or can be the ID of an operation.
func CheckID(id string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	if len(id) > 64 || strings.Trim(id, allowed) != "" {
		return api.Invalidf("invalid id %q: use up to 64 letters, digits, hyphens and underscores", topology.Shorten(id))
	}
	return nil
}

// leading returns the leader's state. It waits briefly, because the term may just have begun.
func (s *Service) leading(ctx context.Context) (*leader, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for {
		changed := s.changed.Next()
		if l := s.leader.Load(); l != nil && l.ctx.Err() == nil {
			return l, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, errDeposed()
		}
	}
}

func errDeposed() error {
	return api.Unavailablef("this master is %w", store.ErrDeposed).WithHint("try again in a few seconds")
}

// Signal wakes any number of goroutines. The zero value is ready for use.
type Signal struct {
	mu   sync.Mutex
	next chan struct{}
}

// Next returns a channel that the next Notify closes. Call it before you read the state that you wait for.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Notify wakes the goroutines that wait. It does not block.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}
