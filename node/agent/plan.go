package agent

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// Names of what the node keeps.
const (
	planName = "plan"
	viewName = "view"
)

// keptPlan is a plan as it lies on the disk.
type keptPlan struct {
	workload.Plan
	// TakenAt is when a master gave it, by the node's clock, or signed it for a
	// neighbour to carry.
	TakenAt time.Time `json:"taken_at,omitzero"`
	// Older: the newest plan was damaged, and no master has spoken since. This one may
	// be older, so what it does not have is left as it is.
	Older bool `json:"older,omitempty"`
}

// inForce is the plan that the node obeys; of revision 0 where there is none.
func (a *Agent) inForce() keptPlan {
	a.mu.Lock()
	defer a.mu.Unlock()
	return keptPlan{a.plan, a.takenAt, a.status.PlanTrouble != ""}
}

// loadPlan loads what the node kept. A damaged copy never keeps a node from
// starting: it says so and goes on with the older copy, or with none.
func (a *Agent) loadPlan() {
	plan, err := cache.Load[keptPlan](a.opts.Cache, planName)
	if err == nil {
		err = plan.Value.Validate(a.opts.Identity.ID)
	}
	switch {
	case errors.Is(err, cache.ErrNotFound):
	case err != nil:
		a.planTrouble("no kept plan can be used: containers are left as they are, and none is started, until a master gives a plan", err.Error())
	default:
		if plan.Fallback || plan.Value.Older {
			a.planTrouble(olderTrouble(plan.Value.Revision), cmp.Or(plan.Reason, "no master has been reached since it was damaged"))
		}
		a.plan, a.takenAt = plan.Value.Plan, plan.Value.TakenAt
	}
	view, err := cache.Load[workload.View](a.opts.Cache, viewName)
	if err != nil {
		if !errors.Is(err, cache.ErrNotFound) {
			a.opts.Logger.Warn("the kept view of the cluster cannot be read", "error", err)
		}
		return
	}
	a.view, a.heardLast = view.Value, moment{at: view.Value.AsOf}
}

// planTrouble notes what is wrong with the kept plan; it stands until a master has
// given one.
func (a *Agent) planTrouble(what, why string) {
	a.status.PlanTrouble = what
	a.opts.Logger.Error("the kept plan cannot be read", "consequence", what, "reason", why)
}

func olderTrouble(revision int64) string {
	return fmt.Sprintf("the newest kept plan is damaged: revision %d, which may be older, is obeyed until a master gives the newest, and what it does not have is left as it is", revision)
}

// confirmed: a master holds no newer plan than this node's, which is kept again where
// it might have been an older one.
func (a *Agent) confirmed() {
	a.endLocalStops(true)
	kept := a.inForce()
	if !kept.Older || kept.Revision == 0 {
		return
	}
	kept.Older = false
	_, err := cache.Save(a.opts.Cache, planName, kept)
	if err == nil {
		err = a.obey(kept)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.retryPlan = time.Now().Add(a.refusals.NextBackOff())
		a.opts.Logger.Warn("the plan is not kept", "revision", kept.Revision, "error", err)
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

// fetchNewerPlan has the plan of this revision fetched, which the masters hold, if it is newer.
func (a *Agent) fetchNewerPlan(revision int64) {
	a.mu.Lock()
	// One that was refused, for a full disk perhaps, is tried again, but not
	// with every heartbeat: each attempt writes to the card.
	again := !time.Now().Before(a.retryPlan)
	fetch := revision > a.plan.Revision && (revision > a.newestPlan || again && a.status.ApplyError != "") || again && a.status.PlanTrouble != ""
	a.newestPlan = max(a.newestPlan, revision)
	a.mu.Unlock()
	if fetch {
		wake.Up(a.wake.plan)
	}
}

// acceptPlan keeps a master's plan on disk, then obeys it, and reports whether it did.
// A plan that cannot be obeyed leaves the one before in force, and on the disk.
func (a *Agent) acceptPlan(p workload.Plan) bool {
	defer a.publishLease()
	a.taking.Lock()
	defer a.taking.Unlock()
	if a.keepsOwnPlan(p) {
		return false
	}
	return a.acceptKnownPlan(keptPlan{Plan: p, TakenAt: a.opts.Now()})
}

// acceptKnownPlan is acceptPlan without a question. The caller holds taking.
func (a *Agent) acceptKnownPlan(p keptPlan) (obeyed bool) {
	defer func() {
		if obeyed && !p.Older { // the newest may have what an older one does not
			a.endLocalStops(false)
			a.paths.Retain(p.Instances)
		}
	}()
	err := p.Validate(a.opts.Identity.ID)
	if err == nil {
		err = a.keepAndObey(p)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.status.ApplyError = err.Error()
		a.retryPlan = time.Now().Add(a.refusals.NextBackOff())
		a.opts.Logger.Error("plan not obeyed", "revision", p.Revision, "error", err)
		a.event("PlanRefused", workload.SeverityError, fmt.Sprintf("revision %d is not obeyed: %v", p.Revision, err))
		return false
	}
	// A master's word counts, also where it knows less than before.
	a.plan, a.newestPlan, a.status.ApplyError, a.status.PlanTrouble, a.status.Contested = p.Plan, p.Revision, "", "", 0
	if p.Older {
		a.status.PlanTrouble = olderTrouble(p.Revision)
	}
	a.takenAt = p.TakenAt
	a.refusals.Reset()
	a.opts.Logger.Info("plan obeyed", "revision", p.Revision)
	a.event("Plan", workload.SeverityInfo, fmt.Sprintf("revision %d is obeyed", p.Revision))
	wake.Up(a.wake.interval) // a changed interval counts from now on
	wake.Up(a.wake.silence)  // and so does how long an instance may run without a master
	return true
}

func (a *Agent) keepAndObey(p keptPlan) error {
	if _, err := cache.Save(a.opts.Cache, planName, p); err != nil {
		return fmt.Errorf("keep plan %d: %w", p.Revision, err)
	}
	err := a.obey(p)
	if err == nil {
		return nil
	}
	before := a.inForce()
	if before.Revision == 0 && !before.Older {
		return errors.Join(err, a.opts.Cache.Remove(planName))
	}
	// One of revision 0 is no plan, and says to the next start that there was one.
	_, saveErr := cache.Save(a.opts.Cache, planName, before)
	return errors.Join(err, saveErr)
}

// obey has a plan obeyed. Where that may be older than the newest, what only the newest
// had is left alone, and the node keeps the role that it has.
func (a *Agent) obey(p keptPlan) error {
	if p.Older {
		p.Role = ""
	}
	instances := p.OnNode()
	err := runner.Validate(instances)
	if err == nil {
		err = a.opts.Node.Apply(p.Plan)
	}
	if err != nil {
		return fmt.Errorf("obey plan %d: %w", p.Revision, err)
	}
	a.work.Obey(instances, p.Older)
	return nil
}

// interval between two heartbeats.
func (a *Agent) interval() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.plan.HeartbeatInterval > 0 {
		return time.Duration(a.plan.HeartbeatInterval)
	}
	return topology.DefaultHeartbeatInterval
}

// setView takes the masters' newest view. It goes to disk when somebody came, went
// or moved; states change all the time, and those that are kept are as old as
// the file says.
func (a *Agent) setView(v workload.View) {
	at := a.moment()
	v.AsOf = at.at
	a.mu.Lock()
	moved := membership(v) != membership(a.view)
	a.view, a.heardLast = v, at
	a.mu.Unlock()
	if moved {
		a.keepView()
	}
	a.opts.Node.SetView(v)
}

// keepView puts the view on disk, with the time of the masters' last word.
func (a *Agent) keepView() {
	v := a.View()
	if v.Revision == 0 {
		return
	}
	if _, err := cache.Save(a.opts.Cache, viewName, v); err != nil {
		a.opts.Logger.Warn("the view of the cluster is not kept", "error", err)
	}
}

// membership names who is in the cluster, wholly or not yet, and where, and which
// masters have the data; and where logs go, which needs no master either.
func membership(v workload.View) string {
	var b strings.Builder
	for _, n := range v.Nodes {
		entering := n.Status == topology.StatusPending || n.Status == topology.StatusInitializing
		fmt.Fprintln(&b, n.ID, n.Name, n.Role, n.Seat, n.IP, n.TunnelIP, n.GossipPort, n.APIPort, entering)
	}
	fmt.Fprintf(&b, "%#v", v.Config.Logs)
	return b.String()
}

// ErrNotNewer: this node obeys a plan that is as new, or a master is there to ask.
var ErrNotNewer = errors.New("nothing newer than what this node obeys")

// AcceptFromNeighbour obeys a plan that a neighbour has kept for this node: of the epoch, and
// genuine, as the caller has found; a master signed it at signed. It gives no lease. ErrNotNewer where there is
// nothing to do; topology.ErrSuperseded for a plan of another history.
//
// Where the node's own newest plan is damaged, the neighbour's may be older than that:
// what it does not have is left as it is until a master has spoken.
//
// A plan of a newer epoch is taken only where it undoes nothing that this node
// knows: otherwise a master must say it, to whom the node can answer.
func (a *Agent) AcceptFromNeighbour(epoch workload.Epoch, p workload.Plan, signed time.Time) error {
	a.taking.Lock()
	defer a.taking.Unlock()
	alone, own := a.Isolated(), a.inForce()
	switch {
	case !alone, p.Revision <= own.Revision:
		return ErrNotNewer
	case own.Contests(p, epoch.Gaps):
		return fmt.Errorf("plan %d from a neighbour: %w: this node knows plan %d of a part of the history that it does not have", p.Revision, topology.ErrSuperseded, own.Revision)
	}
	if err := a.checkEpoch(epoch); err != nil {
		return fmt.Errorf("plan %d from a neighbour: %w", p.Revision, err)
	}
	if now := a.opts.Now(); signed.After(now) { // this node's clock may be behind
		signed = now
	}
	if !a.acceptKnownPlan(keptPlan{Plan: p, TakenAt: signed, Older: own.Older}) {
		return fmt.Errorf("plan %d from a neighbour: %s", p.Revision, a.Status().ApplyError)
	}
	a.event("PlanFromNeighbour", workload.SeverityInfo, fmt.Sprintf("obeys plan %d, which a neighbour had for it; no master is reached", p.Revision))
	return nil
}

// keepsOwnPlan reports whether this node keeps its own plan, and says so once. The
// caller holds taking.
func (a *Agent) keepsOwnPlan(p workload.Plan) bool {
	a.mu.Lock()
	own, before := a.plan, a.status.Contested
	contested := own.Contests(p, a.epoch.Gaps)
	a.agreed = contested && own.ExclusiveIn(p)
	if contested {
		a.newestPlan, a.status.Contested, a.status.ApplyError = p.Revision, p.Revision, ""
	}
	a.mu.Unlock()
	if contested && before == 0 {
		message := fmt.Sprintf("keeps plan %d: the masters do not know it any more, and by theirs (%d) other containers would run here; an administrator chooses", own.Revision, p.Revision)
		a.opts.Logger.Warn("the masters' plan contests this node's", "consequence", message, "hint", "`piccolo node plan "+a.opts.Identity.Name+"` on a master")
		a.event("PlanContested", workload.SeverityWarning, message)
	}
	return contested
}

// Isolated reports whether no master is reached, so that a neighbour's word counts.
func (a *Agent) Isolated() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.status.Mode.Allows(OperationNeighbour)
}

// Epoch is the newest part of the cluster's history that the node has heard of.
func (a *Agent) Epoch() workload.Epoch {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.epoch
}

// checkEpoch refuses a master of an earlier epoch than the node has heard of: what
// it says may have been undone. A newer one is kept before it counts; on a disk that
// does not take it the node follows it anyway, or no master could reach a node
// whose disk is full.
func (a *Agent) checkEpoch(theirs workload.Epoch) error {
	mine := a.Epoch()
	switch {
	case theirs.Newer(mine):
		if err := a.keepEpoch(theirs); err != nil {
			a.opts.Logger.Warn("it is not written down yet that a newer epoch has begun; each heartbeat tries it again", "epoch", theirs, "error", err)
		}
		a.opts.Logger.Warn("a new epoch of the cluster's history has begun", "epoch", theirs.Number, "reason", theirs.Reason)
		a.event("Epoch", workload.SeverityWarning, fmt.Sprintf("follows epoch %s of the cluster's history: %s", theirs, theirs.Reason))
	case mine.Newer(theirs):
		return fmt.Errorf("%w: this node has heard of epoch %s, the master is of epoch %s", topology.ErrSuperseded, mine, theirs)
	case mine.Rival(theirs):
		return fmt.Errorf("%w: this node follows another epoch %s than the master: they were begun by two masters that did not hear each other; `piccolo recover` on the one to keep decides", topology.ErrSuperseded, theirs)
	}
	return nil
}

// keepEpoch has the epoch written down, and follows it then even if that has failed.
func (a *Agent) keepEpoch(e workload.Epoch) error {
	err := a.opts.Node.SaveEpoch(e)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.epoch.Newer(e) {
		a.epoch, a.epochUnkept = e, err != nil
	}
	return err
}

// retryEpoch has the epoch written down if that has failed before.
func (a *Agent) retryEpoch() {
	a.mu.Lock()
	epoch, unkept := a.epoch, a.epochUnkept
	a.mu.Unlock()
	if !unkept {
		return
	}
	if err := a.keepEpoch(epoch); err != nil {
		a.opts.Logger.Debug("it is still not written down that a newer epoch has begun", "epoch", epoch, "error", err)
	}
}
