package board

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

const (
	// receiptsName names the receipts on the node's disk.
	receiptsName = "rule-receipts"
	// keptReceipts limits the receipts, except for those of runs in progress.
	keptReceipts = 32
)

// order asks a node for a manual run. RunHere sets only Ref.
type order struct {
	Ref
	// ID identifies the user's request.
	ID string `json:"id,omitempty"`
	// Slots selects the replicas. The default is all that the node has.
	Slots []string `json:"slots,omitempty"`
}

// outcome is a node's answer to an order.
type outcome struct {
	workload.RuleRun
	// Served lists the slots that the result is for. Unstarted lists those that were stopped or left the node first,
	// so that another node may run them.
	Served    []string `json:"served,omitempty"`
	Unstarted []string `json:"unstarted,omitempty"`
	// Busy means that the node has refused an order with an ID, because it is running the rule. Error is the refusal.
	Busy bool `json:"busy,omitempty"`
	// Canceled means that a cancellation has ended the run of at least one slot.
	Canceled bool `json:"canceled,omitempty"`
}

// receipt records that the node has accepted an order. It outlasts the connection, the daemon and the job's stay on the
// node, so that a master can collect the result instead of running the job again.
type receipt struct {
	Order order `json:"order"`
	// Outcome is nil until done is closed.
	Outcome *outcome `json:"outcome,omitempty"`
	done    chan struct{}
	// supervised means that this daemon has started or taken over the run.
	supervised bool
	// wanted ends when cancel is called. That is not stored: the leader repeats its request until the run has ended.
	wanted context.Context
	cancel context.CancelFunc
}

// open initializes the fields that are not stored.
func (r *receipt) open() {
	r.done = make(chan struct{})
	r.wanted, r.cancel = context.WithCancel(context.Background())
}

func (r *receipt) ended() bool { return r.Outcome != nil }

func (r *receipt) isFor(o order) bool { return r.Order.ID == o.ID && r.Order.Ref == o.Ref }

// wait returns the outcome once the run has ended.
func (r *receipt) wait(ctx context.Context) (outcome, error) {
	select {
	case <-r.done:
		return *r.Outcome, nil
	case <-ctx.Done():
		return outcome{}, ctx.Err()
	}
}

func (b *board) loadReceipts() {
	stored, err := cache.Load[[]*receipt](b.Cache, receiptsName)
	if err != nil {
		if !errors.Is(err, cache.ErrNotFound) {
			b.Logger.Warn("cannot read the results of manual runs", "error", err)
		}
		return
	}
	b.receipts = stored.Value
	for _, r := range b.receipts {
		r.open()
		if r.ended() {
			close(r.done)
		}
	}
}

// saveReceipts stores the receipts without the runs' output, which may be large or confidential.
func (b *board) saveReceipts() {
	var list []*receipt
	for _, r := range b.receipts {
		stored := &receipt{Order: r.Order}
		if r.ended() {
			stored.Outcome = new(*r.Outcome)
			stored.Outcome.Output = nil
		}
		list = append(list, stored)
	}
	if _, err := cache.Save(b.Cache, receiptsName, list); err != nil {
		b.Logger.Warn("cannot store the results of manual runs", "error", err)
	}
}

// accept returns a new receipt, which the node keeps if the order has an ID.
func (b *board) accept(o order) *receipt {
	r := &receipt{Order: o}
	r.open()
	if o.ID == "" {
		return r
	}
	oldest := slices.IndexFunc(b.receipts, (*receipt).ended)
	if len(b.receipts) >= keptReceipts && oldest >= 0 {
		b.receipts = slices.Delete(b.receipts, oldest, oldest+1)
	}
	b.receipts = append(b.receipts, r)
	b.saveReceipts()
	return r
}

// recordOutcome stores the outcome, and passes it to the callers that wait for it.
func (b *board) recordOutcome(r *receipt, result outcome) {
	r.Outcome = &result
	if r.Order.ID != "" {
		b.saveReceipts()
	}
	close(r.done)
}

// inherited returns the receipt of a run that an earlier daemon left in progress, or nil.
func (b *board) inherited(ref Ref) *receipt {
	for _, r := range b.receipts {
		if r.Order.Ref == ref && !r.ended() && !r.supervised {
			return r
		}
	}
	return nil
}

// failAbandonedRuns fails the runs of an earlier daemon that this one has not taken over: the commands of exec rules,
// and jobs that have left the plan.
func (b *board) failAbandonedRuns() {
	for _, r := range b.receipts {
		if !r.ended() && !r.supervised {
			run := workload.RuleRun{Error: "interrupted when the node or its daemon went down"}
			b.recordOutcome(r, outcome{RuleRun: run, Served: r.Order.Slots})
		}
	}
}

// serveResults waits for the runs that the node has accepted for a request, and writes their outcomes.
func (b *board) serveResults(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
	var o order
	if err := json.Unmarshal(request, &o); err != nil {
		return err
	}
	var receipts []*receipt
	if err := b.do(ctx, func(context.Context) { receipts = slices.Clone(b.receipts) }); err != nil {
		return err
	}
	var outcomes []outcome
	for _, r := range receipts {
		if !r.isFor(o) {
			continue
		}
		result, err := r.wait(ctx)
		if err != nil {
			return err
		}
		outcomes = append(outcomes, result)
	}
	return json.NewEncoder(s).Encode(outcomes)
}
