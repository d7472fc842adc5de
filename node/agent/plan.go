package agent

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// Names of cache entries.
const (
	planName = "plan"
	viewName = "view"
)

// keptPlan is the on-disk form of a plan.
type keptPlan struct {
	workload.Plan
	// TakenAt is when the plan was received from a master, by the node's clock. For a relayed plan, it is when the
	// master signed it.
	TakenAt time.Time `json:"taken_at,omitzero"`
	// Older is true if the latest plan was corrupt and no master has been reached since. This plan may be outdated, so
	// containers that it does not list are left alone.
	Older bool `json:"older,omitempty"`
}

// appliedPlan returns the applied plan. Its revision is 0 if there is none.
func (a *Agent) appliedPlan() keptPlan {
	a.mu.Lock()
	defer a.mu.Unlock()
	return keptPlan{Plan: a.plan, TakenAt: a.takenAt, Older: a.status.PlanTrouble != ""}
}

// loadPlan loads the saved plan and view. A corrupt plan never prevents startup: loadPlan reports it and continues with
// the previous copy, or with no plan.
func (a *Agent) loadPlan() {
	plan, err := cache.Load[keptPlan](a.opts.Cache, planName)
	if err == nil {
		err = plan.Value.Validate(a.opts.Identity.ID)
	}
	switch {
	case errors.Is(err, cache.ErrNotFound):
	case err != nil:
		a.planTrouble("no usable saved plan: "+
			"containers are left unchanged and none are started until a master sends a plan", err.Error())
	default:
		if plan.Fallback || plan.Value.Older {
			cause := cmp.Or(plan.Reason, "no master has been reached since it was damaged")
			a.planTrouble(olderTrouble(plan.Value.Revision), cause)
		}
		a.plan = plan.Value.Plan
		a.takenAt = plan.Value.TakenAt
	}
	view, err := cache.Load[workload.View](a.opts.Cache, viewName)
	switch {
	case err == nil:
		a.view = view.Value
		a.lastContact = moment{at: view.Value.AsOf}
	case !errors.Is(err, cache.ErrNotFound):
		a.opts.Logger.Warn("cannot read the saved cluster view", "error", err)
	}
}

// planTrouble records a problem with the saved plan. It remains until a master sends or confirms a plan.
func (a *Agent) planTrouble(what, why string) {
	a.status.PlanTrouble = what
	a.opts.Logger.Error("cannot read the saved plan", "consequence", what, "reason", why)
}

func olderTrouble(revision int64) string {
	return fmt.Sprintf("the latest saved plan is damaged: using revision %d, which may be outdated, "+
		"until a master sends the latest; containers not in it are left unchanged", revision)
}

// confirmed handles a master's confirmation that the node has the latest plan. A plan marked Older is saved and applied
// again without the mark.
func (a *Agent) confirmed() {
	a.endLocalStops(true)
	kept := a.appliedPlan()
	if !kept.Older || kept.Revision == 0 {
		return
	}
	kept.Older = false
	_, err := cache.Save(a.opts.Cache, planName, kept)
	if err == nil {
		err = a.applyPlan(kept)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.retryPlan = time.Now().Add(a.refusals.NextBackOff())
		a.opts.Logger.Warn("cannot save the plan", "revision", kept.Revision, "error", err)
		return
	}
	a.status.PlanTrouble = ""
	a.refusals.Reset()
}

func (a *Agent) setPlanConfirmed(confirmed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.status.PlanConfirmed = confirmed
}

// fetchNewerPlan triggers a fetch if the revision announced by the masters is newer than the applied one.
func (a *Agent) fetchNewerPlan(revision int64) {
	a.mu.Lock()
	// Retry a rejected plan, since the cause may have been a full disk. Back off, because each attempt writes to disk.
	retryDue := !time.Now().Before(a.retryPlan)
	unapplied := revision > a.plan.Revision
	unseen := revision > a.newestPlan
	retryRejected := retryDue && a.status.ApplyError != ""
	retryDamaged := retryDue && a.status.PlanTrouble != ""
	fetch := retryDamaged || unapplied && (unseen || retryRejected)
	a.newestPlan = max(a.newestPlan, revision)
	a.mu.Unlock()
	if fetch {
		wake.Up(a.wake.plan)
	}
}

// acceptPlan saves and applies a plan from a master and reports whether it succeeded. On failure, the previous plan
// stays in effect and on disk.
func (a *Agent) acceptPlan(p workload.Plan) bool {
	defer a.publishLease()
	a.replacing.Lock()
	defer a.replacing.Unlock()
	if a.keepsOwnPlan(p) {
		if a.opts.Features != nil {
			a.opts.Features.Contest(p)
		}
		return false
	}
	return a.acceptKnownPlan(keptPlan{Plan: p, TakenAt: a.opts.Now()})
}

// acceptKnownPlan is like acceptPlan, but does not check for a contested plan. The caller must hold replacing.
func (a *Agent) acceptKnownPlan(p keptPlan) (applied bool) {
	defer func() {
		if applied && !p.Older { // an outdated plan may lack instances that the latest one has
			a.endLocalStops(false)
			a.paths.Retain(p.Instances)
		}
	}()
	err := p.Validate(a.opts.Identity.ID)
	if err == nil {
		err = a.saveAndApply(p)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.status.ApplyError = err.Error()
		a.retryPlan = time.Now().Add(a.refusals.NextBackOff())
		a.opts.Logger.Error("cannot apply plan", "revision", p.Revision, "error", err)
		a.event("PlanRefused", workload.SeverityError, fmt.Sprintf("cannot apply plan %d: %v", p.Revision, err))
		return false
	}
	if !reflect.DeepEqual(a.plan.Instances, p.Instances) { // one setting or another node's service changes every plan
		a.event("Plan", workload.SeverityInfo, fmt.Sprintf("plan %d applied", p.Revision))
	}
	// The master is authoritative, even if its revision is lower than before.
	a.plan = p.Plan
	a.newestPlan = p.Revision
	a.status.ApplyError = ""
	a.status.PlanTrouble = ""
	a.status.Contested = 0
	if p.Older {
		a.status.PlanTrouble = olderTrouble(p.Revision)
	}
	a.takenAt = p.TakenAt
	a.refusals.Reset()
	a.opts.Logger.Info("plan applied", "revision", p.Revision)
	wake.Up(a.wake.interval) // the heartbeat interval may have changed
	wake.Up(a.wake.silence)  // so may an instance's StopAfter
	return true
}

func (a *Agent) saveAndApply(p keptPlan) error {
	a.work.Expect(p.Instances)
	if _, err := cache.Save(a.opts.Cache, planName, p); err != nil {
		return fmt.Errorf("save plan %d: %w", p.Revision, err)
	}
	err := a.applyPlan(p)
	if err == nil {
		return nil
	}
	before := a.appliedPlan()
	if before.Revision == 0 && !before.Older {
		return errors.Join(err, a.opts.Cache.Remove(planName))
	}
	// A saved plan with revision 0 marks for the next start that a plan was lost.
	_, saveErr := cache.Save(a.opts.Cache, planName, before)
	return errors.Join(err, saveErr)
}

// applyPlan applies a plan. If the plan may be outdated, containers that it does not list are left alone and the node
// keeps its role.
func (a *Agent) applyPlan(p keptPlan) error {
	if p.Older {
		p.Role = ""
	}
	if a.opts.Features != nil {
		p.Plan = a.opts.Features.Edit(p.Plan)
	}
	instances := p.OnNode()
	err := runner.Validate(instances)
	if err == nil {
		err = a.opts.Node.Apply(p.Plan)
	}
	if err != nil {
		return fmt.Errorf("apply plan %d: %w", p.Revision, err)
	}
	a.work.Apply(instances, p.Older)
	return nil
}

// interval returns the heartbeat interval.
func (a *Agent) interval() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.plan.HeartbeatInterval > 0 {
		return time.Duration(a.plan.HeartbeatInterval)
	}
	return topology.DefaultHeartbeatInterval
}

// setView stores the latest view from the masters. It writes to disk only when the membership changes. Node states
// change too often, so the saved ones are only as recent as the saved AsOf.
func (a *Agent) setView(v workload.View) {
	at := a.moment()
	v.AsOf = at.at
	a.mu.Lock()
	moved := membership(v) != membership(a.view)
	a.view = v
	a.lastContact = at
	a.mu.Unlock()
	if moved {
		a.saveView()
	}
	a.opts.Node.SetView(v)
}

// saveView saves the view with the time of the last message from a master.
func (a *Agent) saveView() {
	v := a.View()
	if v.Revision == 0 {
		return
	}
	if _, err := cache.Save(a.opts.Cache, viewName, v); err != nil {
		a.opts.Logger.Warn("cannot save the cluster view", "error", err)
	}
}

// membership returns a key over the parts of v that are needed without a master: the nodes, their addresses and roles,
// whether they are still joining, which masters hold the data, and the log target.
func membership(v workload.View) string {
	var b strings.Builder
	for _, n := range v.Nodes {
		entering := n.Status == topology.StatusPending || n.Status == topology.StatusInitializing
		fmt.Fprintln(&b, n.ID, n.Name, n.Role, n.Seat, n.IP, n.TunnelIP, n.GossipPort, n.APIPort, entering)
	}
	fmt.Fprintf(&b, "%#v", v.Config.Logs)
	return b.String()
}

// ErrNotNewer is returned if a relayed plan is not newer than the applied one, or the node is not offline.
var ErrNotNewer = errors.New("plan is not newer than the applied plan")

// AcceptFromNeighbour applies a plan that a neighbor relayed to this node. The caller must have verified that a master
// of the given epoch signed it at time signed. A relayed plan grants no lease. It returns ErrNotNewer if there is
// nothing to do, and topology.ErrSuperseded if the plan belongs to a diverged history.
//
// If the node's own latest plan is corrupt, the relayed one may be older. Containers that it does not list are then
// left alone until a master is reached.
//
// A plan from a newer epoch is accepted only if it reverts nothing in the node's plan. Otherwise it must come directly
// from a master, so that the node can contest it.
func (a *Agent) AcceptFromNeighbour(epoch workload.Epoch, p workload.Plan, signed time.Time) error {
	a.replacing.Lock()
	defer a.replacing.Unlock()
	alone := a.Isolated()
	own := a.appliedPlan()
	switch {
	case !alone, p.Revision <= own.Revision:
		return ErrNotNewer
	case own.Contests(p, epoch.Gaps):
		return fmt.Errorf("plan %d from a neighbor: %w: this node has plan %d, which is missing from that history",
			p.Revision, topology.ErrSuperseded, own.Revision)
	}
	if err := a.checkEpoch(epoch); err != nil {
		return fmt.Errorf("plan %d from a neighbor: %w", p.Revision, err)
	}
	if now := a.opts.Now(); signed.After(now) { // this node's clock may be behind
		signed = now
	}
	if !a.acceptKnownPlan(keptPlan{Plan: p, TakenAt: signed, Older: own.Older}) {
		return fmt.Errorf("plan %d from a neighbor: %s", p.Revision, a.Status().ApplyError)
	}
	message := fmt.Sprintf("plan %d applied from a neighbor; no master is reachable", p.Revision)
	a.event("PlanFromNeighbour", workload.SeverityInfo, message)
	return nil
}

// keepsOwnPlan reports whether the node contests p and keeps its own plan. It logs the conflict once. The caller must
// hold replacing.
func (a *Agent) keepsOwnPlan(p workload.Plan) bool {
	a.mu.Lock()
	own := a.plan
	before := a.status.Contested
	contested := own.Contests(p, a.epoch.Gaps)
	a.agreed = contested && own.ExclusiveIn(p)
	if contested {
		a.newestPlan = p.Revision
		a.status.Contested = p.Revision
		a.status.ApplyError = ""
	}
	a.mu.Unlock()
	if contested && before == 0 {
		message := fmt.Sprintf("keeping plan %d: the masters have lost it, "+
			"and their plan %d would change the containers on this node; an administrator must choose one",
			own.Revision, p.Revision)
		a.opts.Logger.Warn("the masters' plan conflicts with this node's plan",
			"consequence", message, "hint", "run `piccolo node plan "+a.opts.Identity.Name+"` on a master")
		a.event("PlanContested", workload.SeverityWarning, message)
	}
	return contested
}

// Isolated reports whether the node is offline and therefore accepts plans from neighbors.
func (a *Agent) Isolated() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.status.Mode.Allows(OperationNeighbour)
}

// Epoch returns the latest epoch known to the node.
func (a *Agent) Epoch() workload.Epoch {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.epoch
}

// checkEpoch rejects a master from an earlier epoch, whose state may have been reverted. A newer epoch is saved and
// then adopted. It is adopted even if saving fails; otherwise no master could reach a node with a full disk.
func (a *Agent) checkEpoch(theirs workload.Epoch) error {
	mine := a.Epoch()
	switch {
	case theirs.Newer(mine):
		if err := a.saveEpoch(theirs); err != nil {
			a.opts.Logger.Warn("cannot save the new epoch; retrying with each heartbeat", "epoch", theirs, "error", err)
		}
		a.opts.Logger.Warn("new cluster epoch", "epoch", theirs.Number, "reason", theirs.Reason)
		a.event("Epoch", workload.SeverityWarning, fmt.Sprintf("switched to epoch %s: %s", theirs, theirs.Reason))
	case mine.Newer(theirs):
		return fmt.Errorf("%w: this node is at epoch %s, but the master is at epoch %s",
			topology.ErrSuperseded, mine, theirs)
	case mine.Rival(theirs):
		return fmt.Errorf("%w: this node and the master have different versions of epoch %s, "+
			"started by two masters that could not reach each other; run `piccolo recover` on the master to keep",
			topology.ErrSuperseded, theirs)
	}
	return nil
}

// saveEpoch saves the epoch and adopts it even if saving fails.
func (a *Agent) saveEpoch(e workload.Epoch) error {
	err := a.opts.Node.SaveEpoch(e)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.epoch.Newer(e) {
		a.epoch = e
		a.epochUnsaved = err != nil
	}
	return err
}

// retryEpoch saves the epoch if the previous attempt failed.
func (a *Agent) retryEpoch() {
	a.mu.Lock()
	epoch := a.epoch
	unsaved := a.epochUnsaved
	a.mu.Unlock()
	if !unsaved {
		return
	}
	if err := a.saveEpoch(epoch); err != nil {
		a.opts.Logger.Debug("still cannot save the new epoch", "epoch", epoch, "error", err)
	}
}
