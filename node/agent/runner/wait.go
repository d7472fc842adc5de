package runner

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// blockedBy returns why the unit cannot start yet, or noReason if it can.
func (w *Runner) blockedBy(u *unit) workload.Text {
	if u.ctr == nil && u.want.Hold != "" {
		return workload.Say(u.want.Hold)
	}
	for _, o := range w.order {
		if o == u || !o.leaving() || !o.held() {
			continue
		}
		if u.ctr != nil || !w.mayFinishRun(o) {
			if why := w.conflict(u.want, o); why != noReason {
				return why
			}
		}
	}
	if why := w.anonymousInUse(u); why != "" {
		return workload.Say(why)
	}
	for _, d := range u.prerequisites() {
		if why := w.unmet(u.want.App, d); why != "" && !w.mayStartDuringHandover(u, d) {
			return workload.Say(why)
		}
	}
	if why := w.unmetElsewhere(u); why != noReason {
		return why
	}
	if why := w.missingForRun(u); why != noReason {
		return why
	}
	if name := u.want.Spec.SharesNetwork(); name != "" && w.networkLender(*u.want) == nil {
		return workload.Say("waiting for ", name, " to start (shared network)")
	}
	return workload.Say(w.priorityWait(u))
}

// prerequisites returns the dependencies that the unit's next start waits for. They apply to a deploy and a cold start,
// but not to a replacement or a restart after a failure.
func (u *unit) prerequisites() []workload.Dependency {
	if u.want.NoWait || u.seenRunning && u.failures > 0 && u.retryAt > 0 {
		return nil
	}
	return u.want.DependsOn
}

// endBackOff lets a failing unit retry immediately if the updated instance, next, shows that a missing dependency
// is back. The failures still count toward max_attempts.
func (w *Runner) endBackOff(u *unit, next workload.Instance) {
	noLongerMissing := func(name string) bool { return !slices.Contains(next.Missing, name) }
	if u.want != nil && slices.ContainsFunc(u.want.Missing, noLongerMissing) {
		u.retryAt = min(u.retryAt, w.now)
		u.delays = nil
	}
}

// collision returns why instance i cannot run alongside the leaving unit o, or noReason if it can.
func collision(i *workload.Instance, o *unit) workload.Text {
	old := o.instance()
	waiting := workload.Say("waiting for ", workload.OtherInstance(o.id))
	if old.App == i.App && old.Service == i.Service && old.Slot == i.Slot {
		return workload.Say("waiting for previous instance ", o.id, " to stop")
	}
	if o.outdated == networkChanged && shareNetwork(*i, old) {
		return workload.Say(waiting, " to release a network that has changed")
	}
	if what := sameAddress(*i, old); what != "" {
		return workload.Say(waiting, " to release ", what)
	}
	if p, ok := samePort(i.Spec.Ports, o); ok {
		return workload.Say(waiting, " to release port ", p.HostPort, "/", p.Protocol)
	}
	if len(i.Spec.Devices) > 0 && o.was == nil { // its devices are unknown
		return workload.Say(waiting, " to stop: it may be using a device")
	}
	for _, d := range i.Spec.Devices {
		if slices.ContainsFunc(old.Spec.Devices, func(other workload.Device) bool { return other.Source == d.Source }) {
			return workload.Say(waiting, " to release ", d.Source)
		}
	}
	return noReason
}

// sameAddress describes an address or subnet that both instances need, or returns "".
func sameAddress(i, old workload.Instance) string {
	for _, a := range i.Spec.Networks {
		for _, b := range old.Spec.Networks {
			n, o := i.Networks[a.Name], old.Networks[b.Name]
			switch name := workload.NetworkName(i.App, a.Name, n); {
			case name != workload.NetworkName(old.App, b.Name, o):
				if overlap(n.Subnets, o.Subnets) {
					return "the addresses of network " + name
				}
			case a.IPv4Address != "" && a.IPv4Address == b.IPv4Address:
				return "address " + a.IPv4Address
			}
		}
	}
	return ""
}

func overlap(a, b []string) bool {
	for _, x := range a {
		for _, y := range b {
			p, err := netip.ParsePrefix(x)
			q, wrong := netip.ParsePrefix(y)
			if err == nil && wrong == nil && p.Overlaps(q) {
				return true
			}
		}
	}
	return false
}

// samePort returns the first of ports that conflicts with a port of o.
func samePort(ports []workload.PublishedPort, o *unit) (workload.PublishedPort, bool) {
	var held []workload.PublishedPort
	if o.was != nil {
		held = o.was.Spec.Ports
	}
	if o.ctr != nil {
		for _, p := range o.ctr.Ports {
			held = append(held, workload.PublishedPort{
				HostIP:   p.HostIP,
				HostPort: int(p.HostPort),
				Protocol: p.Protocol,
			})
		}
	}
	for _, p := range ports {
		for _, h := range held {
			if p.HostPort == 0 || p.HostPort != h.HostPort || p.Protocol != h.Protocol {
				continue
			}
			if anyAddress(p.HostIP) || anyAddress(h.HostIP) || p.HostIP == h.HostIP {
				return p, true
			}
		}
	}
	return workload.PublishedPort{}, false
}

func anyAddress(ip string) bool { return ip == "" || ip == "0.0.0.0" || ip == "::" }

// unmet returns why dependency d is not satisfied on this node, or "" if it is. The scheduler handles dependencies on
// other nodes.
func (w *Runner) unmet(app string, d workload.Dependency) string {
	found := false
	failed := true
	for _, o := range w.order {
		if o.want == nil || o.want.App != app || o.want.Service != d.Service {
			continue
		}
		if fulfils(o, d.Condition) {
			return ""
		}
		found = true
		failed = failed && failedToFulfil(o, d.Condition)
	}
	if !found || failed && d.Optional {
		return ""
	}
	switch d.Condition {
	case workload.ConditionHealthy:
		return fmt.Sprintf("waiting for %s to be healthy", d.Service)
	case workload.ConditionCompleted:
		return fmt.Sprintf("waiting for %s to complete", d.Service)
	}
	return fmt.Sprintf("waiting for %s to start", d.Service)
}

// awaited reports whether a unit on this node cannot start before u is healthy.
func (w *Runner) awaited(u *unit) bool {
	i := u.instance()
	return slices.ContainsFunc(w.order, func(o *unit) bool {
		return o.want != nil && o.want.App == i.App && !o.runs() && slices.ContainsFunc(o.want.DependsOn, func(d workload.Dependency) bool {
			return d.Service == i.Service && d.Condition == workload.ConditionHealthy
		})
	})
}

// starting reports whether any container is being started.
func (w *Runner) starting() bool {
	return slices.ContainsFunc(w.order, func(o *unit) bool { return o.busy == opStart })
}

func fulfils(o *unit, c workload.Condition) bool {
	if o.state == workload.StateIdle {
		return o.reason == disabled && c != workload.ConditionCompleted
	}
	switch c {
	case workload.ConditionHealthy:
		return o.state == workload.StateHealthy && (o.ctr == nil || o.ctr.State != podman.StatePaused)
	case workload.ConditionCompleted:
		return o.verdict == verdictDone && o.state == workload.StateStopped && !o.runs()
	}
	return o.state != workload.StateStopping && o.state.Runs() ||
		o.verdict == verdictDone && o.state == workload.StateStopped
}

// failedToFulfil reports whether o has failed to fulfil c. Like Compose, a dependent then skips an optional dependency.
func failedToFulfil(o *unit, c workload.Condition) bool {
	if o.state == workload.StateFailed || c == workload.ConditionCompleted {
		return o.state == workload.StateFailed
	}
	within := o.healthyWithin(o.want.Spec.Readiness())
	overdue := o.state == workload.StateRunning && within != nil && *within == 0
	return o.failures > 0 || o.state == workload.StateUnhealthy || fulfils(o, workload.ConditionCompleted) || overdue
}

// dependent returns a unit that depends on u and must stop first, or nil. It ignores the order if there is a cycle.
func (w *Runner) dependent(u *unit) *unit {
	if w.dependencyCycle() {
		return nil
	}
	return w.before(u, map[*unit]bool{})
}

// before implements dependent without the cycle check. It follows dependencies through services that have already
// stopped.
func (w *Runner) before(u *unit, seen map[*unit]bool) *unit {
	i := u.instance()
	seen[u] = true
	for _, o := range w.order {
		onThisService := func(d workload.Dependency) bool { return d.Service == i.Service }
		if seen[o] || o.was == nil || o.was.App != i.App || !slices.ContainsFunc(o.was.DependsOn, onThisService) {
			continue
		}
		if w.dueToStop(o) {
			return o
		}
		if further := w.before(o, seen); further != nil {
			return further
		}
	}
	return nil
}

// dueToStop reports whether the unit is due to be removed or stopped on request, and has not been yet. A paused unit
// that stays in the plan counts as stopped.
func (w *Runner) dueToStop(u *unit) bool {
	if u.want == nil {
		return u.ctr != nil && !w.outlasts(u) && !w.mayFinishRun(u)
	}
	return w.stoppedLocally(u) && u.runs() && u.ctr.State != podman.StatePaused
}

// dependencyCycle reports whether every stopping unit is waiting for another. That can happen when a new revision of an
// app reverses a dependency.
func (w *Runner) dependencyCycle() bool {
	some := false
	for _, o := range w.order {
		if !w.dueToStop(o) {
			continue
		}
		some = true
		if o.busy != "" || w.before(o, map[*unit]bool{}) == nil {
			return false
		}
	}
	return some
}

// successor returns the planned replacement for u, or the heir of its data, if that cannot start yet, and the unit that
// blocks it. Otherwise both are nil. The old instance keeps running while its replacement is blocked.
func (w *Runner) successor(u *unit) (next, lacks *unit) {
	i := u.instance()
	for _, o := range w.order {
		if o == u || o.want == nil {
			continue
		}
		sameSlot := o.want.App == i.App && o.want.Service == i.Service && o.want.Slot == i.Slot
		replaces := sameSlot && !u.predates(o)
		if !replaces && !w.isHeir(o, u) {
			continue
		}
		lacks = w.startBlocker(o, map[*unit]bool{})
		if lacks != nil && (!lacks.fetched || !w.contended(u, o)) {
			return o, lacks
		}
	}
	return nil, nil
}

// startBlocker returns the unit that keeps u from starting because it is waiting for its image or for a service on
// another node. The result is u itself, one of its dependencies, or nil.
func (w *Runner) startBlocker(u *unit, seen map[*unit]bool) *unit {
	if seen[u] || u.want == nil || u.ctr != nil || w.mayNotRun(u) != noReason {
		return nil
	}
	seen[u] = true
	if !u.fetched || u.want.Hold != "" {
		return u
	}
	for _, d := range u.prerequisites() {
		if w.unmet(u.want.App, d) == "" { // one replica is enough
			continue
		}
		for _, o := range w.order {
			if o.want == nil || o.want.App != u.want.App || o.want.Service != d.Service {
				continue
			}
			if found := w.startBlocker(o, seen); found != nil {
				return found
			}
		}
	}
	return nil
}

// contended reports whether a unit other than next is blocked only by a resource that u holds. The remote service that
// next is waiting for may in turn depend on that unit.
func (w *Runner) contended(u, next *unit) bool {
	return slices.ContainsFunc(w.order, func(o *unit) bool {
		if o == next || o.want == nil {
			return false
		}
		readyToStart := o.fetched && o.want.Hold == "" && !o.settled() && w.mayNotRun(o) == noReason
		return readyToStart && w.conflict(o.want, u) != noReason
	})
}

// outlasts reports whether a leaving unit keeps serving until a service on another node has started. That service may
// be waiting for units here to stop, so those must not wait for u.
func (w *Runner) outlasts(u *unit) bool {
	_, lacks := w.successor(u)
	return lacks != nil && lacks.want.Hold != ""
}

// keepForHandover keeps the container of the leaving unit u serving while its replacement, next, is blocked by lacks.
func (w *Runner) keepForHandover(u, next, lacks *unit) {
	why := workload.Say("kept until the image for its replacement is pulled")
	switch {
	case lacks.want.Hold != "":
		why = workload.Say("kept until its replacement can start: ", lacks.want.Hold)
	case lacks.state == workload.StatePending && lacks.reason != noReason:
		// For example, a disk is missing, which is checked before the pull.
		why = workload.Say("kept until its replacement can start: ", lacks.reason)
	}
	switch {
	case !u.runs():
		w.pause(u, next.want.Spec.Restart)
		// In other states, the image may already be present.
		if lacks.want.Hold != "" || lacks.state == workload.StatePulling || lacks.state == workload.StateBackOff {
			w.resume(u, *next.want)
		}
	case !u.state.Runs():
		w.signal(u, workload.LifeStarted, why)
	case u.state != workload.StateStopping:
		w.setState(u, u.state, why)
	}
}

// interrupted reports whether the unit was serving until the node or the daemon went down, and may resume until next
// can start. If next is waiting for another node, which can take days, a container that exited on its own may resume
// too.
func (u *unit) interrupted(next, lacks *unit) bool {
	r := next.want.Spec.Restart
	gated := next.want.Gate != "" || u.instance().Gate != ""
	if gated || u.exclusive() || r.Policy == workload.RestartNo {
		return false
	}
	if !u.ctr.CutOff && u.ctr.State != podman.StateExited {
		return false
	}
	if u.excused(r) {
		return true
	}
	return lacks.want.Hold != "" && u.ending == endingNone && judgement(r, u.ctr.ExitCode != 0, 0) == verdictRetry
}

// pause applies the restart backoff to a leaving container that keeps exiting.
func (w *Runner) pause(u *unit, r workload.Restart) {
	if u.excused(r) || u.judged.Equal(u.ctr.StartedAt) {
		return
	}
	u.judged = u.ctr.StartedAt
	u.failures++
	u.retryAt = w.now + u.nextDelay(r)
}

// mayStartDuringHandover reports whether an existing container may start because the old instance of its dependency is
// still serving.
func (w *Runner) mayStartDuringHandover(u *unit, d workload.Dependency) bool {
	return u.ctr != nil && d.Condition != workload.ConditionCompleted && slices.ContainsFunc(w.order, func(o *unit) bool {
		i := o.instance()
		if o.want != nil || !o.runs() || i.App != u.want.App || i.Service != d.Service {
			return false
		}
		next, _ := w.successor(o)
		return next != nil
	})
}

// resume starts the container of a leaving unit with its own secrets and configs. Its networks are no longer known, so
// resume uses those of next, which are usually the same.
func (w *Runner) resume(u *unit, next workload.Instance) {
	if w.now < u.retryAt {
		w.deadline(u.retryAt)
		return
	}
	if own := u.instance().Spec; len(own.Secrets)+len(own.Configs) > 0 {
		next.Spec.Secrets = own.Secrets
		next.Spec.Configs = own.Configs
	}
	w.containerGone(u, workload.Say(ended(u.ctr)))
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, noReason)
	c := *u.ctr
	w.operation(u, opStart, w.starts, operationTimeout, func(ctx context.Context) func() {
		err := w.launch(ctx, c, next)
		return w.after(ctx, u, c.ID, func() {
			if err != nil {
				u.touched = false // so that it is retried
				u.failures++
				w.retry(u, failure(err), u.delayAfter(err, next.Spec))
			}
		})
	})
}

// networkLender returns the running unit whose network the instance shares, or nil if there is none.
func (w *Runner) networkLender(i workload.Instance) *unit {
	name := i.Spec.SharesNetwork()
	if name == "" {
		return nil
	}
	for _, o := range w.order {
		if o.want == nil || o.leaving() || o.want.App != i.App || o.want.Service != name {
			continue
		}
		if o.runs() && o.state.Runs() && o.state != workload.StateStopping {
			return o
		}
	}
	return nil
}

// networkBorrower returns a unit whose container shares the network of u's container, or nil.
func (w *Runner) networkBorrower(u *unit) *unit {
	for _, o := range w.order {
		if o != u && o.ctr != nil && o.ctr.Labels[workload.LabelNetwork] == u.ctr.ID {
			return o
		}
	}
	return nil
}

// hostRecreated returns the reason for recreating a container along with the one whose network it shares.
func (u *unit) hostRecreated() string {
	return fmt.Sprintf("recreating the container along with %s (shared network)", u.want.Spec.SharesNetwork())
}

// followLender makes a container follow the one whose network it shares: it is recreated, restarted or stopped when
// that container is. It reports whether it took any action.
func (w *Runner) followLender(u *unit) bool {
	name := u.want.Spec.SharesNetwork()
	if name == "" {
		return false
	}
	id := u.ctr.Labels[workload.LabelNetwork]
	var host *unit // the unit whose network it joined
	for _, o := range w.order {
		if o.ctr != nil && o.ctr.ID == id {
			host = o
		}
	}
	switch {
	case host == nil:
		u.outdated = u.hostRecreated()
		w.stopAndRemove(u)
		return true
	case !u.runs(), u.joined.IsZero(): // about to start, or both were running when the daemon started
		u.joined = host.ctr.StartedAt
		return false
	case host.runs() && u.joined.Equal(host.ctr.StartedAt):
		return false
	}
	u.stop()
	w.setStopping(u, workload.Say(name+" exited; restarting both containers (shared network)"))
	w.stop(u, endingRest, grace(u))
	return true
}
