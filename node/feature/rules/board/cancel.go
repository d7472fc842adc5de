package board

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
)

// CancelFormat is the format that a node needs for Cancel.
const CancelFormat = 6

// cancelTimeout limits the wait for the nodes. It allows for a long stop_grace_period.
const cancelTimeout = 15 * time.Minute

// Cancel stops the runs that the nodes have accepted for a request, and waits for their end. If they had all ended
// before, it returns their result instead, and stopped is false.
func Cancel(
	ctx context.Context, h *feature.Host, r Request, nodes []string,
) (run workload.RuleRun, stopped bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	answers := ask[[]outcome](ctx, h, nodes, cancelCall, func(string) any { return order{Ref: r.Ref, ID: r.ID} })
	var runs []workload.RuleRun
	var unanswered error
	for _, a := range answers {
		n, _ := h.Cluster.Node(a.node) // zero if it was removed
		neverGotOrder := n.Lost() && h.Now().Sub(n.LostAt()) > r.Age
		if !neverGotOrder {
			unanswered = cmp.Or(unanswered, a.problem())
		}
		for _, result := range a.value {
			stopped = stopped || result.Canceled
			if len(result.Served) > 0 {
				runs = append(runs, result.RuleRun)
			}
		}
	}
	if unanswered != nil {
		e := *api.Classify(unanswered)
		e.Message = "cannot stop rule " + r.Ref.String() + ", so it may still be running: " + e.Message
		return run, false, e.WithHint("run `piccolo app stop %s/%s` to stop it when its node is back", r.App, r.Service)
	}
	if stopped || len(runs) == 0 {
		return run, true, nil
	}
	return worst(runs), false, nil
}

// serveCancel stops the runs of a request, and then answers like serveResults.
func (b *board) serveCancel(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
	var o order
	if err := json.Unmarshal(request, &o); err != nil {
		return err
	}
	if err := b.do(ctx, func(context.Context) { b.cancel(o) }); err != nil {
		return err
	}
	return b.serveResults(ctx, request, s)
}

// cancel stops the runs of a request. Its order may still be on the way, so it gets a receipt that keeps it from
// starting.
func (b *board) cancel(o order) {
	if !slices.ContainsFunc(b.receipts, func(r *receipt) bool { return r.isFor(o) }) {
		b.recordOutcome(b.accept(o), outcome{RuleRun: workload.RuleRun{Error: runner.Canceled}, Canceled: true})
	}
	for _, r := range b.receipts {
		if r.isFor(o) {
			r.cancel()
		}
	}
}
