package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// silentPause before the leader listens again to a member of the store that it
// does not hear and that is not lost: its return is told to nobody.
const silentPause = 10 * time.Second

// repairAlert is the kind of the alert that self-repair needs a person.
const repairAlert = "SelfRepair"

// errOvertaken: what a step was decided on is not so any more.
var errOvertaken = errors.New("it has changed meanwhile")

// repair does the next step of self-repair, if the cluster wants it, and returns
// when to look again although nobody asks for it; 0 for never.
func (o *leaderTerm) repair(ctx context.Context, peers []store.Peer) (again time.Duration, err error) {
	config, ok := o.m.opts.Config()
	if !ok {
		return 0, nil
	}
	facts, silent := o.repairFacts(config, peers)
	late, joinAgain := o.joiners.Look(facts.Nodes, time.Since(o.began), o.m.opts.SeatLimit)
	if late.ID != "" {
		return 0, o.abandonPromotion(ctx, late)
	}
	defer func() { again = loop.Earlier(again, joinAgain) }()
	step := topology.Repair(facts)
	o.reportRepair(ctx, step)
	switch step.Kind {
	case topology.RepairReplace:
		err = o.replaceMaster(ctx, step)
	case topology.RepairPromote:
		err = o.giveRole(ctx, step.Node.ID, topology.RoleMaster, step.Reason, func(n topology.Node) bool {
			return n.Role == topology.RoleSub && n.Status == topology.StatusReady
		})
	}
	again = step.Again
	if silent && step.Kind != topology.RepairNothing {
		again = loop.Earlier(again, silentPause)
	}
	return again, err
}

// repairFacts are what the leader knows; silent says whether it does not hear a
// member of the store.
func (o *leaderTerm) repairFacts(c topology.Config, peers []store.Peer) (f topology.RepairFacts, silent bool) {
	f = topology.RepairFacts{Masters: c.Masters, After: cmp.Or(o.m.opts.ReplaceAfter, c.ReplacesAfter())}
	nodes := o.m.opts.Nodes.Values()
	lost := o.losses.Look(nodes, o.m.opts.Now(), time.Since(o.began), f.After)
	for _, n := range nodes {
		s := topology.Standing{Node: n.Clone(), LostFor: lost[n.ID]}
		s.Seat = seatOf(n, peers)
		for _, p := range peers {
			if p.Name == n.ID && p.Started && !p.Health.Reachable {
				s.Silent, silent = true, true
			}
		}
		s.Degraded = o.m.opts.Cluster.HasBadLinks(n.ID)
		s.Failed = o.joiners.HasFailed(n.ID)
		s.Outdated = n.Role == topology.RoleSub && o.m.opts.Cluster.MayHold(n) != nil
		f.Nodes = append(f.Nodes, s)
	}
	return f, silent
}

// reportRepair tells people what is done, and calls for one where nothing can be.
func (o *leaderTerm) reportRepair(ctx context.Context, step topology.RepairStep) {
	if step.Kind == topology.RepairStuck {
		o.m.opts.Cluster.Raise(ctx, workload.Alert{
			Kind: repairAlert, Severity: workload.SeverityWarning, Message: step.Reason,
			Hint: "`piccolo status` says how many more losses the cluster survives, and what to do",
		})
	} else {
		o.m.opts.Cluster.Clear(ctx, repairAlert, "")
	}
	switch step.Kind {
	case topology.RepairReplace, topology.RepairPromote:
		o.m.opts.Logger.Info("self-repair", "step", step.Kind, "node", step.Node.Name, "reason", step.Reason)
	}
}

// demoteOutdated makes a master a sub whose piccolo is older than before, and too old for what masters hold: if it led, it
// would drop that. One that the others cannot do without stays.
func (o *leaderTerm) demoteOutdated(ctx context.Context) (did bool, err error) {
	outdated := func(n topology.Node) error {
		if !staysMaster(n) || n.Lost() {
			return nil
		}
		return o.m.opts.Cluster.MayHold(n)
	}
	for _, n := range o.m.opts.Nodes.Masters() {
		why := outdated(n)
		if why == nil {
			continue
		}
		if _, err := o.m.MayRemove(ctx, n); err != nil {
			continue
		}
		return true, o.giveRole(ctx, n.ID, topology.RoleSub, why.Error(), func(n topology.Node) bool { return outdated(n) != nil })
	}
	return false, nil
}

// replaceMaster takes a lost master's place in the store first, which is refused
// where it costs the quorum. If this leader is lost in between, the next one finds
// a lost master without a place, and ends it.
func (o *leaderTerm) replaceMaster(ctx context.Context, step topology.RepairStep) error {
	if err := o.m.opts.Store.Remove(ctx, step.Node.ID); err != nil {
		return fmt.Errorf("take the seat of master %s: %w", step.Node.Name, err)
	}
	return o.giveRole(ctx, step.Node.ID, topology.RoleSub, step.Reason, func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.Lost() // one that is back takes a seat again
	})
}

// abandonPromotion waits no longer for a master that does not take its seat: it is to be a
// sub again. Nothing is lost with it, because it never had a vote.
func (o *leaderTerm) abandonPromotion(ctx context.Context, n topology.Node) error {
	o.m.opts.Logger.Warn("a master has not taken its seat", "node", n.Name, "waited", o.m.opts.SeatLimit)
	if err := o.m.opts.Store.Remove(ctx, n.ID); err != nil {
		return fmt.Errorf("wait no longer for master %s: %w", n.Name, err)
	}
	o.joiners.Failed(n.ID)
	reason := fmt.Sprintf("it has not taken its seat among the masters for %s; its log says why (journalctl --namespace +piccolo -u piccolo)", topology.Roughly(o.m.opts.SeatLimit))
	err := o.giveRole(ctx, n.ID, topology.RoleSub, reason, func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.Seat == topology.SeatJoining
	})
	wake.Up(o.m.wake)
	return err
}

// giveRole writes a node's role. If it is overtaken, all is looked at again.
func (o *leaderTerm) giveRole(ctx context.Context, id string, role topology.Role, reason string, still func(topology.Node) bool) error {
	_, err := o.m.opts.Cluster.ChangeNode(ctx, id, func(n *topology.Node) error {
		if !still(*n) {
			return fmt.Errorf("make node %s a %s: %w", n.Name, role, errOvertaken)
		}
		withRole(n, role, reason)
		if role == topology.RoleSub {
			n.Seat = topology.SeatNone
		}
		return nil
	}, store.WithTerm(o.term))
	if errors.Is(err, errOvertaken) || errors.Is(err, store.ErrNotFound) {
		wake.Up(o.m.wake)
		return nil
	}
	return err
}
