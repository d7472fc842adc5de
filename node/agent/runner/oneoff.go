package runner

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
)

// labelOneOff marks a one-off container with the ID of the Runner that created it. To the next Runner it is an
// unplanned container, which is removed.
const labelOneOff = "io.piccolo.one-off"

// removeAgain is the delay between attempts to remove a one-off container.
const removeAgain = 5 * time.Second

// settleTimeout limits how long a command waits for a service that is starting, stopping or crashing.
const settleTimeout = time.Minute

// oneOff is a command that runs in a temporary copy of a unit's container.
type oneOff struct {
	unit *unit
	// of and barred are the unit's instance and the result of mayNotRun when the command began.
	of     workload.Instance
	barred workload.Text
	// network is the ID of the container whose network it shares, if any.
	network string
	// instead means that it has the place and addresses of the unit's container, which must not start meanwhile.
	instead bool
	// isolated means that it has a copy of the data and no network, so it and the unit need not wait for each other.
	isolated bool
	cancel   context.CancelCauseFunc
}

// queuedOneOff is a command that waits to be admitted.
type queuedOneOff struct {
	*oneOff
	ctx       context.Context
	container string
	until     time.Duration
	admitted  chan<- error
}

// refusal is a reason why a one-off command cannot run or continue.
type refusal string

func (r refusal) Error() string { return string(r) }
func (refusal) Unwrap() error   { return podman.ErrConflict }

// Attach connects to a new container, calls start, and returns the container's exit code.
type Attach func(ctx context.Context, id string, start func() error) (int, error)

// RunOnce runs a command in a new container like the one with the ID r.Container, and then removes it. The command is
// stopped before that instance is stopped, replaced or moved, unless it uses a copy of the data.
func (w *Runner) RunOnce(ctx context.Context, r streamproto.ExecRequest, attach Attach) (code int, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o := &oneOff{cancel: cancel, isolated: r.DataCopy != ""}
	var data DataCopy
	if o.isolated {
		claimed := false
		if w.claimData != nil {
			data, claimed = w.claimData(r.DataCopy, r.Container)
		}
		if !claimed {
			return 0, refusal("the copy of the data has expired: try again")
		}
		defer data.Delete()
	}
	admitted := make(chan error, 1)
	enqueue := func() {
		w.queued = append(w.queued, queuedOneOff{
			oneOff:    o,
			ctx:       ctx,
			container: r.Container,
			until:     w.now + settleTimeout,
			admitted:  admitted,
		})
	}
	defer context.AfterFunc(ctx, func() { wake.Up(w.wake) })()
	select {
	case w.news <- enqueue:
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	select {
	case err = <-admitted:
	case <-w.ctx.Done():
		err = w.ctx.Err()
	}
	if err != nil {
		return 0, err
	}
	i := o.instance(r)
	if o.isolated {
		if i, err = data.isolate(i); err != nil {
			return 0, err
		}
	}
	defer w.release(o, i.ID)
	id, err := w.create(w.ctx, i, o.network) // if it were canceled, the container could appear after its removal
	if err == nil {
		created := &podman.Container{ID: id, Labels: map[string]string{labelNames: namesMark(i)}}
		code, err = attach(ctx, id, func() error { return w.startRouted(ctx, created, i) })
	}
	if err != nil {
		err = cmp.Or(context.Cause(ctx), err)
	}
	return code, err
}

// admitQueued admits or refuses the queued commands that need not wait any longer.
func (w *Runner) admitQueued() {
	w.queued = slices.DeleteFunc(w.queued, func(q queuedOneOff) bool {
		at := slices.IndexFunc(w.order, func(u *unit) bool {
			return u.ctr != nil && u.ctr.ID == q.container && !u.leaving()
		})
		switch {
		case q.ctx.Err() != nil:
			q.admitted <- q.ctx.Err()
		case at < 0:
			q.admitted <- refusal("the container is being replaced, or does not belong to a service")
		case !q.isolated && w.now < q.until && w.order[at].unsettled():
			w.deadline(q.until)
			return false
		default:
			q.admitted <- w.admit(q.oneOff, w.order[at])
		}
		return true
	})
}

// unsettled reports whether it is too early to choose between running a command beside the container and in its place.
// A command beside it would lose its network in the next crash.
func (u *unit) unsettled() bool {
	mayCrashAgain := u.runs() && u.failures > 0
	exitUnreported := !u.runs() && u.state.Runs()
	return u.startsOrStops() || mayCrashAgain || exitUnreported
}

func (u *unit) startsOrStops() bool {
	switch u.busy {
	case opStart, opStop, opRemove, opStep:
		return true
	}
	return u.busy == opHook && !u.runs()
}

// admit adds o to a unit.
func (w *Runner) admit(o *oneOff, u *unit) error {
	o.unit = u
	o.of = *u.want
	if o.isolated {
		return nil
	}
	o.barred = w.mayNotRun(u)
	o.instead = !u.runs()
	switch lender := w.networkLender(o.of); {
	case o.of.Exclusive:
		return refusal("an exclusive service cannot have a second container: use `piccolo exec`")
	case o.of.Wait != "":
		return refusal("the service is waiting: " + o.of.Wait)
	case u.startsOrStops():
		return refusal("the service is starting or stopping: try again")
	case u.replaced():
		return refusal("a service that is not running can have only one such command at a time")
	case lender != nil:
		o.network = lender.ctr.ID
	case o.of.Spec.SharesNetwork() != "":
		return refusal("the service uses the network of " + o.of.Spec.SharesNetwork() + ", which is not running")
	case u.runs() && o.of.Spec.NetworkMode == "": // only the masters assign addresses
		o.network = u.ctr.ID
	}
	u.oneOffs = append(u.oneOffs, o)
	return nil
}

// instance describes the command's container. It has no service, so that nothing takes it for a replica.
func (o *oneOff) instance(r streamproto.ExecRequest) workload.Instance {
	i := o.of
	i.ID = fmt.Sprintf("%s-%s-run-%.8s", i.App, i.Service, strings.ToLower(rand.Text()))
	i.Service = ""
	i.Slot = ""
	s := &i.Spec
	s.User = cmp.Or(r.User, s.User)
	s.WorkingDir = cmp.Or(r.WorkDir, s.WorkingDir)
	s.TTY = r.TTY
	s.StdinOpen = r.Stdin
	if r.NoEntrypoint {
		s.Entrypoint = r.Command
		s.Command = nil
	} else if len(r.Command) > 0 {
		s.Command = r.Command
	}
	s.Env = labelled(s.Env, r.Variables())
	s.Labels = nil
	s.Ports = nil
	s.Expose = nil
	s.Logging = &workload.Logging{Driver: "none"}
	if o.network != "" || o.isolated { // these settings come with the network
		s.Networks = nil
		s.Egress = nil
		s.ExtraHosts = nil
		s.DNS = nil
		s.DNSSearch = nil
		s.DNSOptions = nil
		s.Sysctls = maps.Clone(s.Sysctls)
		maps.DeleteFunc(s.Sysctls, func(name, _ string) bool { return strings.HasPrefix(name, "net.") })
	}
	if o.of.Spec.Egress != nil { // see specOf
		s.CapDrop = append(slices.Clone(s.CapDrop), "NET_RAW")
	}
	return i
}

// release removes the command's container, and only then lets its unit continue.
func (w *Runner) release(o *oneOff, name string) {
	ctx := context.WithoutCancel(w.ctx)
	_ = w.opts.Podman.Stop(w.ctx, name, min(time.Duration(o.of.Spec.StopGrace), unknownGrace)) // Remove kills it
	for {
		err := w.opts.Podman.Remove(ctx, name, true, true)
		if err == nil || !wake.Sleep(w.ctx, removeAgain) {
			break
		}
		w.opts.Logger.Warn("cannot remove a one-off container", "container", name, "error", err)
	}
	w.post(w.ctx, func() {
		o.unit.oneOffs = slices.DeleteFunc(o.unit.oneOffs, func(other *oneOff) bool { return other == o })
	})
}

// replaced reports whether a one-off command runs instead of the unit's container.
func (u *unit) replaced() bool {
	return slices.ContainsFunc(u.oneOffs, func(o *oneOff) bool { return o.instead })
}

// blocksChange reports whether the command o is in the way of its unit's removal, move or stop.
func (w *Runner) blocksChange(o *oneOff, u *unit) bool {
	if u.leaving() || u.want.Wait != "" || !maps.Equal(u.want.Homes, o.of.Homes) {
		return true
	}
	if w.mayNotRun(u) == noReason {
		return false
	}
	// A command that began while its unit was stopped may continue until the next stop.
	return o.barred == noReason || u.want.StopMark != o.of.StopMark
}

// awaitOneOffs stops the commands that are in the way of a change to their unit, and reports whether the
// unit must wait.
func (w *Runner) awaitOneOffs(u *unit) (waits bool) {
	for _, o := range u.oneOffs {
		if w.blocksChange(o, u) {
			o.cancel(refusal("the command was stopped, because its service is being stopped, updated or moved"))
			waits = true
		}
	}
	return waits || u.replaced()
}
