package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// silentPause is the polling interval for a store member that is unreachable but not lost. No event signals its return.
const silentPause = 10 * time.Second

// repairAlert is the kind of alert raised when self-repair needs manual intervention.
const repairAlert = "SelfRepair"

// errOvertaken means that the precondition of a step no longer holds.
var errOvertaken = errors.New("the node changed concurrently")

// repair performs the next self-repair step, if self-repair is enabled. It returns the delay until the next check, or 0
// to wait for an event.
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
		err = o.assignRole(ctx, step.Node.ID, topology.RoleMaster, step.Reason, func(n topology.Node) bool {
			return n.Role == topology.RoleSub && n.Status == topology.StatusReady
		})
	}
	again = step.Again
	if silent && step.Kind != topology.RepairNothing {
		again = loop.Earlier(again, silentPause)
	}
	return again, err
}

// repairFacts collects the input for topology.Repair. silent reports whether any store member is unreachable.
func (o *leaderTerm) repairFacts(c topology.Config, peers []store.Peer) (f topology.RepairFacts, silent bool) {
	f = topology.RepairFacts{Masters: c.Masters, After: cmp.Or(o.m.opts.ReplaceAfter, c.ReplacesAfter())}
	nodes := o.m.opts.Nodes.Values()
	lost := o.losses.Look(nodes, o.m.opts.Now(), time.Since(o.began), f.After)
	if o.m.opts.Suspended != nil && o.m.opts.Suspended() {
		clear(lost)
	}
	for _, n := range nodes {
		s := topology.Standing{Node: n.Clone(), LostFor: lost[n.ID]}
		s.Seat = seatOf(n, peers)
		for _, p := range peers {
			if p.Name == n.ID && p.Started && !p.Health.Reachable {
				s.Silent = true
				silent = true
			}
			if p.Name == n.ID && p.Leader { // even if its agent is silent, it must not remove itself from the store
				s.LostFor = 0
			}
		}
		s.Degraded = o.m.opts.Cluster.HasBadLinks(n.ID)
		s.Failed = o.joiners.HasFailed(n.ID)
		s.Outdated = n.Role == topology.RoleSub && o.m.opts.Cluster.CheckMasterFormat(n) != nil
		f.Nodes = append(f.Nodes, s)
	}
	return f, silent
}

// reportRepair logs the step, and raises an alert if self-repair is stuck.
func (o *leaderTerm) reportRepair(ctx context.Context, step topology.RepairStep) {
	if step.Kind == topology.RepairStuck {
		o.m.opts.Cluster.Raise(ctx, workload.Alert{
			Kind: repairAlert, Severity: workload.SeverityWarning, Message: step.Reason,
			Hint: "run `piccolo status` to see how many more failures the cluster can tolerate and what to do",
		})
	} else {
		o.m.opts.Cluster.Clear(ctx, repairAlert, "")
	}
	switch step.Kind {
	case topology.RepairReplace, topology.RepairPromote:
		o.m.opts.Logger.Info("self-repair", "step", step.Kind, "node", step.Node.Name, "reason", step.Reason)
	}
}

// demoteOutdated demotes a master that was downgraded to a version too old for the stored data, which it would drop if
// it became leader. A master that cannot be removed safely keeps its role.
func (o *leaderTerm) demoteOutdated(ctx context.Context) (did bool, err error) {
	outdated := func(n topology.Node) error {
		if !staysMaster(n) || n.Lost() {
			return nil
		}
		attached := o.m.opts.Cluster.Attached(n.ID)
		return cmp.Or(tooOld(n, attached, o.m.opts.Nodes.Masters()), o.m.opts.Cluster.CheckMasterFormat(n))
	}
	for _, n := range o.m.opts.Nodes.Masters() {
		why := outdated(n)
		if why == nil {
			continue
		}
		if _, err := o.m.MayRemove(ctx, n); err != nil {
			continue
		}
		stillOutdated := func(n topology.Node) bool { return outdated(n) != nil }
		return true, o.assignRole(ctx, n.ID, topology.RoleSub, why.Error(), stillOutdated)
	}
	return false, nil
}

// tooOld returns an error if a master runs a release below topology.OldestFormat, and most masters do not.
//
// The record alone does not show that: after a new release was installed on a stopped cluster, it keeps the old format
// until the master attaches. And a single new master must not take a cluster away from masters that serve its nodes.
func tooOld(n topology.Node, attached bool, masters []topology.Node) error {
	current := slices.DeleteFunc(slices.Clone(masters), recordedTooOld)
	if !attached || 2*len(current) <= len(masters) {
		return nil
	}
	return topology.Compatible(n.Name, n.Format)
}

func recordedTooOld(n topology.Node) bool { return n.Format < topology.OldestFormat }

// awaitsVersion reports whether a master may yet turn out to be too old. No event signals its session.
func (m *Manager) awaitsVersion() bool {
	return slices.ContainsFunc(m.opts.Nodes.Masters(), func(n topology.Node) bool {
		return recordedTooOld(n) && !n.Lost() && !m.opts.Cluster.Attached(n.ID)
	})
}

// replaceMaster demotes a lost master. It removes the store member first, which fails if quorum would be lost. If the
// leader fails between the two steps, the next leader completes the demotion.
func (o *leaderTerm) replaceMaster(ctx context.Context, step topology.RepairStep) error {
	if err := o.m.opts.Store.Remove(ctx, step.Node.ID); err != nil {
		return fmt.Errorf("remove master %s from the store: %w", step.Node.Name, err)
	}
	return o.assignRole(ctx, step.Node.ID, topology.RoleSub, step.Reason, func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.Lost() // a master that has returned rejoins the store
	})
}

// abandonPromotion demotes a master that has not joined the store in time. This is safe because it never had a vote.
func (o *leaderTerm) abandonPromotion(ctx context.Context, n topology.Node) error {
	o.m.opts.Logger.Warn("new master did not join the store in time", "node", n.Name, "waited", o.m.opts.SeatLimit)
	if err := o.m.opts.Store.Remove(ctx, n.ID); err != nil {
		return fmt.Errorf("cancel promotion of master %s: %w", n.Name, err)
	}
	o.joiners.Failed(n.ID)
	reason := fmt.Sprintf(
		"the node did not join the masters within %s; check its log (journalctl --namespace +piccolo -u piccolo)",
		topology.Roughly(o.m.opts.SeatLimit))
	err := o.assignRole(ctx, n.ID, topology.RoleSub, reason, func(n topology.Node) bool {
		return n.Role == topology.RoleMaster && n.Seat == topology.SeatJoining
	})
	wake.Up(o.m.wake)
	return err
}

// assignRole sets a node's role if still holds for the node. Otherwise it triggers another reconciliation.
func (o *leaderTerm) assignRole(
	ctx context.Context,
	id string,
	role topology.Role,
	reason string,
	still func(topology.Node) bool,
) error {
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
