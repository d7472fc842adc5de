package daemon

import (
	"context"
	"errors"
	"slices"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/cluster/planrelay"
	"piccolo.io/piccolo/node/network/address"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// buildPlanRelay creates the component that relays plans between nodes when no master is reachable.
func (d *daemon) buildPlanRelay(kept *cache.Cache) {
	o := planrelay.Options{
		Identity:  d.ident,
		Cache:     kept,
		Fetch:     d.fetchPlans,
		Alone:     func() bool { return d.agent.Isolated() },
		Apply:     d.applyRelayedPlan,
		Own:       func() (uint64, int64) { return d.agent.Epoch().Known().Number, d.agent.Status().PlanRevision },
		Known:     d.knows,
		Neighbors: d.neighbors,
		Send:      d.mesh.Tell,
		Logger:    d.opts.Logger,
	}
	if d.failover.UsesStore() {
		o.Written = func(node string) []byte { return d.master.SealedPlan(node) }
	}
	d.planRelay = planrelay.New(o)
}

// onMessage dispatches a message from another node by its first byte:
//
//	a     tunnel endpoint
//	h     cluster address handover
//	l, w  relayed plan, plan request
//	p     message to forward
//	r     daemon is stopping, but its containers keep running
//	s     ready instances
func (d *daemon) onMessage(message []byte) {
	switch {
	case len(message) > 0 && message[0] == returnKind:
		if d.master != nil {
			d.master.Returns(string(message[1:]))
		}
	case d.network != nil && len(message) > 0 && message[0] == address.Kind:
		d.addresses.Receive(message)
	case d.network != nil && d.paths.Receive(message):
	case len(message) == 0 || message[0] != endpoints.Kind:
		d.planRelay.Receive(message)
	case d.network != nil:
		d.endpoints.Receive(message)
	}
}

// fetchPlans fetches the plans of other nodes from the attached master.
func (d *daemon) fetchPlans(ctx context.Context, have map[string]int64) ([][]byte, bool, error) {
	link := d.links.Current()
	if link == nil {
		return nil, false, errors.New("no master is reachable")
	}
	return link.Plans(ctx, d.m.ID, have)
}

func (d *daemon) applyRelayedPlan(epoch workload.Epoch, p workload.Plan, signed time.Time) error {
	if err := d.agent.AcceptFromNeighbour(epoch, p, signed); !errors.Is(err, agent.ErrNotNewer) {
		return err
	}
	return nil
}

// SetNewestPlan passes the latest plan revision of other nodes to a sub's plan relay. A master already has all plans.
func (d *daemon) SetNewestPlan(newest int64) {
	if d.master == nil {
		d.planRelay.Newest(newest)
	}
}

// seal prepares a plan for relaying through other nodes. Only masters call it.
func (d *daemon) seal(key []byte, epoch workload.Epoch, p workload.Plan) ([]byte, error) {
	return planrelay.Write(d.ident, key, epoch, p, d.clock.Now())
}

func (d *daemon) knows(node string) bool {
	return slices.ContainsFunc(d.agent.View().Nodes, func(n topology.Node) bool { return n.ID == node })
}

// neighbors returns the IDs of the live gossip members.
func (d *daemon) neighbors() []string {
	var out []string
	for _, m := range d.mesh.Members() {
		if m.State == gossip.Alive {
			out = append(out, m.ID)
		}
	}
	return out
}
