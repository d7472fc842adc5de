package apps

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// TestLargePlansAreSplitIntoTransactions checks that plans are written even if together they exceed a transaction, and
// that the node that loses an exclusive instance is in the first transaction.
func TestLargePlansAreSplitIntoTransactions(t *testing.T) {
	t.Parallel()
	c := startCluster(t, false)
	runtest.Run(t, "a term without a scheduler", func(ctx context.Context) error {
		return c.opts.Store.Lead(ctx, func(ctx context.Context, term store.Term) error {
			c.term <- term
			<-ctx.Done()
			return nil
		})
	})
	o := c.leading()
	large := json.RawMessage(`"` + strings.Repeat("x", store.MaxTxnBytes/5) + `"`)
	var changes []planChange
	for i := range 5 {
		b := placement.Board{Node: topology.Node{ID: fmt.Sprint("n-", i)}}
		if c.add(b.Node); i == 4 {
			b.Assigned = []workload.Instance{{ID: "motor", Exclusive: true}}
		}
		want := workload.Plan{Node: b.Node.ID, Features: map[string]json.RawMessage{"large": large}}
		change, _ := o.scheduler.planChange(t.Context(), c.Manager, b, want, digest{})
		changes = append(changes, change)
	}
	runtest.OK(t, o.commitPlans(t.Context(), changes))
	last, _ := c.opts.Plans.Get("n-3")
	loser, _ := c.opts.Plans.Get("n-4")
	if loser.Revision == 0 || loser.Revision >= last.Revision {
		t.Errorf("the exclusive instance was removed at revision %d, and the last plan written at %d", loser.Revision, last.Revision)
	}
}

// TestExclusiveLeavesALostNodeWithALeftover checks that an exclusive instance leaves a lost node that was still
// stopping another container. Both facts ask for a check of the node's lease.
func TestExclusiveLeavesALostNodeWithALeftover(t *testing.T) {
	t.Parallel()
	p := newExclusivePair(t)
	o := p.leading()
	leftover := workload.InstanceStatus{ID: "old", App: "old", State: workload.StateStopping}
	putRow(t, p.opts.Reports, p.has.ID, workload.Report{Node: p.has.ID, Instances: []workload.InstanceStatus{leftover}})
	p.silence()
	p.leasedBefore(time.Hour)
	runtest.Eventually(t, "the move", func() string {
		o.scheduler = p.aged()
		if _, err := o.schedule(t.Context()); !p.holds(p.other) {
			return fmt.Sprint(err)
		}
		return ""
	})
}
