package runner

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// blockedBy says what a unit that is to start has to wait for, "" for nothing.
func (w *Runner) blockedBy(u *unit) string {
	if u.box == nil && u.want.Hold != "" {
		return u.want.Hold
	}
	for _, o := range w.order {
		if o != u && o.leaving() && o.held() {
			if why := collision(u.want, o); why != "" {
				return why
			}
		}
	}
	for _, d := range u.prerequisites() {
		if why := w.unmet(u.want.App, d); why != "" && !w.mayStartDuringHandover(u, d) {
			return why
		}
	}
	if name := u.want.Spec.SharesNetwork(); name != "" && w.networkLender(*u.want) == nil {
		return fmt.Sprintf("waits for %s to run, whose network it uses", name)
	}
	return ""
}

// prerequisites are the dependencies that the unit's next start waits for. They order a
// deploy and a cold start, not a replacement or the restart after a failure.
func (u *unit) prerequisites() []workload.Dependency {
	if u.want.NoWait || u.tended && u.failures > 0 && u.retryAt > 0 {
		return nil
	}
	return u.want.DependsOn
}

// endBackOff lets a failing unit retry at once if one of its dependencies has returned in
// next. The failures still count toward max_attempts.
func (w *Runner) endBackOff(u *unit, next workload.Instance) {
	if u.want != nil && slices.ContainsFunc(u.want.Missing, func(name string) bool { return !slices.Contains(next.Missing, name) }) {
		u.retryAt, u.delays = min(u.retryAt, w.now), nil
	}
}

// collision says why an instance cannot run beside a unit that is to go.
func collision(i *workload.Instance, o *unit) string {
	old := o.instance()
	if old.App == i.App && old.Service == i.Service && old.Slot == i.Slot {
		return fmt.Sprintf("waits for %s to end, which it replaces", o.id)
	}
	if o.outdated == networkChanged && shareNetwork(*i, old) {
		return fmt.Sprintf("waits for %s to end, which holds a network that has changed", o.id)
	}
	if what := sameAddress(*i, old); what != "" {
		return fmt.Sprintf("waits for %s to end, which holds %s", o.id, what)
	}
	if p, ok := samePort(i.Spec.Ports, o); ok {
		return fmt.Sprintf("waits for %s to end, which holds port %d/%s", o.id, p.HostPort, p.Protocol)
	}
	if len(i.Spec.Devices) > 0 && o.was == nil { // what it holds is not known any more
		return fmt.Sprintf("waits for %s to end, which may hold a device", o.id)
	}
	for _, d := range i.Spec.Devices {
		if slices.ContainsFunc(old.Spec.Devices, func(other workload.Device) bool { return other.Source == d.Source }) {
			return fmt.Sprintf("waits for %s to end, which holds %s", o.id, d.Source)
		}
	}
	return ""
}

// sameAddress names what two instances cannot have at the same time: an address, or those of a
// whole network.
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

// samePort finds a published port that the unit's container holds as well.
func samePort(ports []workload.PublishedPort, o *unit) (workload.PublishedPort, bool) {
	var held []workload.PublishedPort
	if o.was != nil {
		held = o.was.Spec.Ports
	}
	if o.box != nil {
		for _, p := range o.box.Ports {
			held = append(held, workload.PublishedPort{HostIP: p.HostIP, HostPort: int(p.HostPort), Protocol: p.Protocol})
		}
	}
	for _, p := range ports {
		for _, h := range held {
			if p.HostPort != 0 && p.HostPort == h.HostPort && p.Protocol == h.Protocol && (anyAddress(p.HostIP) || anyAddress(h.HostIP) || p.HostIP == h.HostIP) {
				return p, true
			}
		}
	}
	return workload.PublishedPort{}, false
}

func anyAddress(ip string) bool { return ip == "" || ip == "0.0.0.0" || ip == "::" }

// unmet says which condition of a dependency does not hold on this node, "" for
// none. One on another node is the scheduler's to hold.
func (w *Runner) unmet(app string, d workload.Dependency) string {
	found, failed := false, true
	for _, o := range w.order {
		if o.want == nil || o.want.App != app || o.want.Service != d.Service {
			continue
		}
		if fulfils(o, d.Condition) {
			return ""
		}
		found = true
		failed = failed && o.state == workload.StateFailed
	}
	if !found || failed && d.Optional {
		return ""
	}
	switch d.Condition {
	case workload.ConditionHealthy:
		return fmt.Sprintf("waits for %s to be healthy", d.Service)
	case workload.ConditionCompleted:
		return fmt.Sprintf("waits for %s to end successfully", d.Service)
	}
	return fmt.Sprintf("waits for %s to run", d.Service)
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

// starting reports whether containers are being started.
func (w *Runner) starting() bool {
	return slices.ContainsFunc(w.order, func(o *unit) bool { return o.busy == opStart })
}

func fulfils(o *unit, c workload.Condition) bool {
	switch c {
	case workload.ConditionHealthy:
		return o.state == workload.StateHealthy
	case workload.ConditionCompleted:
		return o.verdict == verdictDone && o.state == workload.StateStopped && !o.runs()
	}
	return o.state != workload.StateStopping && o.state.Runs() || o.verdict == verdictDone && o.state == workload.StateStopped
}

// dependent finds a unit that is to end as well and depends on u: it ends first.
// Where all wait for each other none does.
func (w *Runner) dependent(u *unit) *unit {
	if w.dependencyCycle() {
		return nil
	}
	return w.before(u, map[*unit]bool{})
}

// before is what dependent says where nothing turns round; through services that
// have ended as well.
func (w *Runner) before(u *unit, seen map[*unit]bool) *unit {
	i := u.instance()
	seen[u] = true
	for _, o := range w.order {
		if seen[o] || o.was == nil || o.was.App != i.App || !slices.ContainsFunc(o.was.DependsOn, func(d workload.Dependency) bool { return d.Service == i.Service }) {
			continue
		}
		if w.ends(o) {
			return o
		}
		if further := w.before(o, seen); further != nil {
			return further
		}
	}
	return nil
}

// ends reports whether the unit is to end by the masters' will and has not yet. One that
// stays and is paused counts as stopped.
func (w *Runner) ends(u *unit) bool {
	return u.want == nil && u.box != nil && !w.outlasts(u) || u.want != nil && w.stoppedLocally(u) && u.runs() && u.box.State != podman.StatePaused
}

// dependencyCycle reports whether every unit that is to end waits for another one, as may be
// where two revisions of an app turned a dependency round.
func (w *Runner) dependencyCycle() bool {
	some := false
	for _, o := range w.order {
		if !w.ends(o) {
			continue
		}
		some = true
		if o.busy != "" || w.before(o, map[*unit]bool{}) == nil {
			return false
		}
	}
	return some
}

// successor is the one that the plan has for the unit's slot in its place, with what it
// lacks to start, else nil: with one that never can start the old instance goes on.
func (w *Runner) successor(u *unit) (next, lacks *unit) {
	i := u.instance()
	for _, o := range w.order {
		if o == u || o.want == nil || o.want.App != i.App || o.want.Service != i.Service || o.want.Slot != i.Slot {
			continue
		}
		lacks = w.lacking(o, map[*unit]bool{})
		if lacks != nil && (!lacks.fetched || !w.contended(u, o)) {
			return o, lacks
		}
	}
	return nil, nil
}

// lacking is the unit without which u cannot start and that has no container, because its
// image is not here yet or it waits for a service on another board: u itself or one of a
// service that it depends on; nil for none.
func (w *Runner) lacking(u *unit, seen map[*unit]bool) *unit {
	if seen[u] || u.want == nil || u.box != nil || w.mayNotRun(u) != "" {
		return nil
	}
	seen[u] = true
	if !u.fetched || u.want.Hold != "" {
		return u
	}
	for _, d := range u.prerequisites() {
		if w.unmet(u.want.App, d) == "" { // one of several is enough
			continue
		}
		for _, o := range w.order {
			if o.want == nil || o.want.App != u.want.App || o.want.Service != d.Service {
				continue
			}
			if found := w.lacking(o, seen); found != nil {
				return found
			}
		}
	}
	return nil
}

// contended reports whether another unit than next needs what u holds, and could start
// without it. What next waits for on another board may wait for that one.
func (w *Runner) contended(u, next *unit) bool {
	return slices.ContainsFunc(w.order, func(o *unit) bool {
		return o != next && o.want != nil && o.fetched && o.want.Hold == "" && !o.settled() && w.mayNotRun(o) == "" && collision(o.want, u) != ""
	})
}

// outlasts reports whether a unit that is to go serves until something has started on
// another board. That may wait for what ends here, which so does not wait for the unit.
func (w *Runner) outlasts(u *unit) bool {
	_, lacks := w.successor(u)
	return lacks != nil && lacks.want.Hold != ""
}

// handOver has the container of a unit that is to go serve until next can start, which
// replaces it and lacks something.
func (w *Runner) handOver(u, next, lacks *unit) {
	why := "until the image is here of what replaces it"
	switch {
	case lacks.want.Hold != "":
		why = "until what replaces it can start: " + lacks.want.Hold
	case lacks.state == workload.StatePending && lacks.reason != "": // such as a disk, which is asked for before the image
		why = "until what replaces it can start: " + lacks.reason
	}
	switch {
	case !u.runs():
		w.pause(u, next.want.Spec.Restart)
		if lacks.want.Hold != "" || lacks.state == workload.StatePulling || lacks.state == workload.StateBackOff { // else the image may be here
			w.resume(u, *next.want)
		}
	case !u.state.Runs():
		w.signal(u, workload.LifeStarted, why)
	case u.state != workload.StateStopping:
		w.setState(u, u.state, why)
	}
}

// interrupted reports whether the unit served until the board or the daemon went down,
// and may again where next cannot yet, which replaces it. Where that waits for another
// board, which can take days, a container that ended by itself may too.
func (u *unit) interrupted(next, lacks *unit) bool {
	r := next.want.Spec.Restart
	if u.exclusive() || r.Policy == workload.RestartNo || !u.box.CutOff && u.box.State != podman.StateExited {
		return false
	}
	return u.excused(r) || lacks.want.Hold != "" && u.ending == endingNone && judgement(r, u.box.ExitCode != 0, 0) == verdictRetry
}

// pause keeps a container that ends again and again from starting all the time.
func (w *Runner) pause(u *unit, r workload.Restart) {
	if u.excused(r) || u.judged.Equal(u.box.StartedAt) {
		return
	}
	u.judged = u.box.StartedAt
	u.failures++
	u.retryAt = w.now + u.nextDelay(r)
}

// mayStartDuringHandover reports whether a container that was there before may start because the old
// one still serves of what it depends on.
func (w *Runner) mayStartDuringHandover(u *unit, d workload.Dependency) bool {
	return u.box != nil && d.Condition != workload.ConditionCompleted && slices.ContainsFunc(w.order, func(o *unit) bool {
		i := o.instance()
		if o.want != nil || !o.runs() || i.App != u.want.App || i.Service != d.Service {
			return false
		}
		next, _ := w.successor(o)
		return next != nil
	})
}

// resume starts the container of a unit that is to go, with its own files. Its
// networks are not known any more: next replaces it and has the same, as a rule.
func (w *Runner) resume(u *unit, next workload.Instance) {
	if w.now < u.retryAt {
		w.deadline(u.retryAt)
		return
	}
	if own := u.instance().Spec; len(own.Secrets)+len(own.Configs) > 0 {
		next.Spec.Secrets, next.Spec.Configs = own.Secrets, own.Configs
	}
	w.containerGone(u, ended(u.box))
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, "")
	id := u.box.ID
	w.operation(u, opStart, w.starts, patience, func(ctx context.Context) func() {
		err := w.launch(ctx, id, next)
		return w.after(ctx, u, id, func() {
			if err != nil {
				u.touched = false // it is tried again
				u.failures++
				w.retry(u, plain(err), u.delayAfter(err, next.Spec))
			}
		})
	})
}

// networkLender is the unit whose container runs and lends its network to an instance; nil
// where there is none, or the instance has its own.
func (w *Runner) networkLender(i workload.Instance) *unit {
	name := i.Spec.SharesNetwork()
	if name == "" {
		return nil
	}
	for _, o := range w.order {
		if o.want != nil && !o.leaving() && o.want.App == i.App && o.want.Service == name && o.runs() && o.state.Runs() && o.state != workload.StateStopping {
			return o
		}
	}
	return nil
}

// networkBorrower is a unit with a container that uses the network of u's, nil for none.
func (w *Runner) networkBorrower(u *unit) *unit {
	for _, o := range w.order {
		if o != u && o.box != nil && o.box.Labels[workload.LabelNetwork] == u.box.ID {
			return o
		}
	}
	return nil
}

// hostMadeAnew is why a container goes whose network is another one's.
func (u *unit) hostMadeAnew() string {
	return fmt.Sprintf("the container of %s, whose network it uses, is recreated, and so is its own", u.want.Spec.SharesNetwork())
}

// followLender sees to a container whose network is another one's: it is recreated when that
// one was, restarts when that one did, and stops while that one does not run. It
// reports whether something of this is under way.
func (w *Runner) followLender(u *unit) bool {
	name := u.want.Spec.SharesNetwork()
	if name == "" {
		return false
	}
	id := u.box.Labels[workload.LabelNetwork]
	var host *unit // the one that it has joined
	for _, o := range w.order {
		if o.box != nil && o.box.ID == id {
			host = o
		}
	}
	switch {
	case host == nil:
		u.outdated = u.hostMadeAnew()
		w.stopAndRemove(u)
		return true
	case !u.runs(), u.joined.IsZero(): // it is about to start, or the daemon has found both running
		u.joined = host.box.StartedAt
		return false
	case host.runs() && u.joined.Equal(host.box.StartedAt):
		return false
	}
	u.stop()
	w.setStopping(u, name+", whose network it uses, has ended: both start again")
	w.stop(u, endingRest, grace(u))
	return true
}
