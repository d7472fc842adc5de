package runner

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

const (
	// makeTime bounds all that comes before a start, the pull among it.
	makeTime = 2 * time.Hour
	// pullStall is how long a pull may make no progress.
	pullStall = 3 * time.Minute
)

// errLasting: trying again mends nothing by itself.
var errLasting = errors.New("a person must mend it")

func lasting(i workload.ContainerSpec, err error) bool {
	for _, l := range []error{errLasting, podman.ErrBadSpec, podman.ErrWrongPlatform} {
		if errors.Is(err, l) {
			return true
		}
	}
	return i.PullPolicy == workload.PullNever && errors.Is(err, podman.ErrImageNotFound)
}

// plain is an error as a reason in words.
func plain(err error) string {
	return clip(strings.ReplaceAll(podman.Cause(err), "\n", " "), maxReason)
}

// startFailure is why a container could not be started, as a reason.
func startFailure(err error, s workload.ContainerSpec) string {
	if address := missingAddress(err, s); address != "" {
		return fmt.Sprintf("this board does not have the address %s; try: change or remove it in `ports`, or pin the service to a board that has it", address)
	}
	return plain(err)
}

// missingAddress is the one of a published port at which Podman could not listen, "" for any other error.
func missingAddress(err error, s workload.ContainerSpec) string {
	missing := podman.MissingAddress(err)
	for _, p := range s.Ports {
		if ip, err := netip.ParseAddr(p.HostIP); err == nil && ip.Unmap() == missing {
			return p.HostIP
		}
	}
	return ""
}

// maxReason bounds a reason in bytes.
const maxReason = 500

// make brings a unit that has no container nearer to one: its image first, which
// may come while it still waits for others, then the container.
func (w *Runner) make(u *unit) {
	if u.restart {
		u.fetched = false // the image may have been removed with the container
		u.resetBackoff()
	}
	if w.now < u.retryAt {
		w.deadline(u.retryAt)
		return
	}
	if w.awaitData(u) {
		return
	}
	if why := w.examined(u); why != "" {
		u.fetched = false
		w.wait(u, why)
		return
	}
	i, asOf := *u.want, w.pathChanges
	if !u.fetched {
		suspect := u.suspect
		w.operation(u, opFetch, nil, makeTime, func(ctx context.Context) func() {
			if err := w.present(ctx, i); err != nil { // images may belong on the same disk
				return func() {
					if !w.lacks(u, err, asOf) {
						w.failed(u, err)
					}
				}
			}
			image, pulled, err := w.fetch(ctx, u, i, suspect)
			return func() {
				w.unsettled = w.unsettled || pulled
				if suspect {
					u.suspect = false
				}
				if err != nil {
					w.suspectImage(u, err.Error())
					w.failed(u, err)
					return
				}
				u.fetched = true
				u.knows(image)
			}
		})
		return
	}
	if why := w.blockedBy(u); why != "" {
		w.wait(u, why)
		return
	}
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, "")
	network := ""
	if host := w.networkLender(i); host != nil {
		network = host.box.ID
	}
	w.operation(u, opMake, nil, makeTime, func(ctx context.Context) func() {
		id, err := w.create(ctx, i, network)
		if err != nil {
			return func() {
				if !w.lacks(u, err, asOf) {
					w.unmade(u, err)
				}
			}
		}
		if err := w.opts.Paths.Check(i, nil); err != nil { // what was made with it is remembered
			w.opts.Logger.Warn("an instance may have lost its data at once", "instance", u.id, "error", err)
		}
		return w.after(ctx, u, id, func() {
			u.fetched, w.unsettled = false, true
			if u.refused > 0 {
				w.unreadable(u, id)
			}
			w.survey()
		})
	})
}

// unreadable takes note that Podman cannot tell of the container that it has just
// made, as where its image is damaged.
func (w *Runner) unreadable(u *unit, id string) {
	u.box = &podman.Container{ID: id, Name: u.id, State: podman.StateCreated}
	u.doubt, u.notBefore = false, 0
	w.unstarted(u, fmt.Errorf("make container %s: %w: podman cannot read what it has just made", u.id, podman.ErrContainerDamaged))
}

// unmade takes note that a container could not be made.
func (w *Runner) unmade(u *unit, err error) {
	u.touched, u.doubt = true, true // it may have been made nonetheless
	u.fetched = false
	w.suspectImage(u, err.Error())
	w.failed(u, err)
}

// fetch gets the instance's image as its policy says, and refuses one for another
// kind of machine before anything is made of it. pulled: it may have been brought.
func (w *Runner) fetch(ctx context.Context, u *unit, i workload.Instance, suspect bool) (image podman.Image, pulled bool, err error) {
	o := podman.PullOptions{Policy: podman.PullPolicy(i.Spec.PullPolicy), Platform: i.Spec.Platform, Suspect: suspect}
	if pulled, err = w.pulling(ctx, i.Spec.Image, o); err != nil {
		return image, false, err
	}
	if pulled {
		w.post(ctx, func() {
			w.signalOrExplain(u, workload.StatePulling, workload.LifePull, "")
			if suspect {
				w.setState(u, u.state, "its image may be damaged on this node's disk: it is looked at, and fetched again if it is")
			}
		})
		if err := w.pulls.Acquire(ctx, 1); err != nil {
			return image, false, err
		}
		defer w.pulls.Release(1)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(pullStall, func() { cancel(errStalled) })
	defer stall.Stop()
	image, err = w.opts.Podman.Pull(ctx, i.Spec.Image, o, func(string) { stall.Reset(pullStall) })
	if errors.Is(context.Cause(ctx), errStalled) {
		err = fmt.Errorf("pull image %s: %w", i.Spec.Image, errStalled)
	}
	return image, pulled, err
}

// errStalled ends a pull that makes no progress.
var errStalled = fmt.Errorf("no progress for %s", span(pullStall))

// create makes the container, with its networks, volumes and files. network is the id of
// the container whose network it uses, empty for none.
func (w *Runner) create(ctx context.Context, i workload.Instance, network string) (string, error) {
	if err := w.present(ctx, i); err != nil {
		return "", err
	}
	if err := w.opts.Files.Provide(ctx, i); err != nil {
		return "", err
	}
	for name, v := range usedVolumes(i) {
		found, err := w.opts.Podman.EnsureVolume(ctx, volumeOf(w.opts.Cluster, i.App, name, v))
		if err != nil {
			return "", err
		}
		if v.Name == "" && ofAnotherApp(found.Labels, i.App) {
			return "", fmt.Errorf("volume %s on this board belongs to another app; rename %s in the Compose file", found.Name, name)
		}
	}
	spec, err := specOf(w.opts.Cluster, i, w.opts.Files)
	if err != nil {
		return "", err
	}
	if i.HostAccess() {
		spec.Labels[workload.LabelHostAccess] = "true"
	}
	if network != "" {
		spec.NetworkMode, spec.Labels[workload.LabelNetwork] = podman.NetworkOf+network, network
	}
	for try := 0; ; try++ {
		if err := w.networks(ctx, i); err != nil {
			return "", err
		}
		id, err := w.opts.Podman.Create(ctx, spec)
		switch {
		case errors.Is(err, podman.ErrNetworkNotFound) && try == 0: // the app's last instance has just taken it along
			continue
		case errors.Is(err, podman.ErrConflict):
			return w.made(ctx, i, err)
		}
		return id, err
	}
}

// ofAnotherApp reports whether the labels of a volume or network name another app. Generated names can collide:
// db-data of app shop has the same one as data of app shop-db.
func ofAnotherApp(labels map[string]string, app string) bool {
	owner := labels[workload.LabelApp]
	return owner != "" && owner != app
}

// made finds the container that an earlier attempt has made.
func (w *Runner) made(ctx context.Context, i workload.Instance, conflict error) (string, error) {
	c, err := w.opts.Podman.Inspect(ctx, i.ID)
	switch {
	case err != nil:
		return "", conflict
	case !w.belongsToCluster(c):
		return "", fmt.Errorf("a container that is not piccolo's has the name %s: %w", i.ID, errLasting)
	}
	return c.ID, nil
}

// knows takes note of the image's own health check.
func (u *unit) knows(image podman.Image) {
	u.imageKnown, u.image = true, nil
	if c := image.HealthCheck; c != nil {
		u.image = &workload.HealthCheck{
			Test: c.Test, Interval: topology.Duration(c.Interval), Timeout: topology.Duration(c.Timeout), Retries: c.Retries,
			StartPeriod: topology.Duration(c.StartPeriod), StartInterval: topology.Duration(c.StartInterval),
		}
	}
}

// Files keeps the content of secrets and configs on the node, in RAM.
type Files interface {
	// Provide puts the files of an instance in place before its container is made
	// or started: after a reboot they are gone. Without any it does nothing.
	Provide(ctx context.Context, i workload.Instance) error
	// Path is where the file of a use lies; its owner and mode are the use's.
	Path(kind workload.FileKind, use workload.SecretUse) (string, error)
}

// present reports what of its board an instance that has no container yet would miss.
func (w *Runner) present(ctx context.Context, i workload.Instance) error {
	dirs := map[string]string{}
	if w.opts.Paths != nil && len(i.Volumes) > 0 {
		volumes, err := w.opts.Podman.Volumes(ctx)
		if err != nil {
			return err
		}
		for _, v := range volumes {
			dirs[v.Name] = ""
			if v.Driver == "local" { // others make theirs when it is mounted
				dirs[v.Name] = v.Mountpoint
			}
		}
	}
	return w.opts.Paths.Check(i, dirs)
}

// lacks takes note of the outcome of a check that was made as of a number of changes, and
// reports whether the unit has to wait for its data.
func (w *Runner) lacks(u *unit, err error, asOf int) bool {
	var gone *hostpath.MissingError
	u.missing, u.missingAt = "", asOf
	if errors.As(err, &gone) {
		u.missing = gone.Error()
	}
	return u.missing != ""
}

// awaitData keeps a unit waiting that misses its data, and looks again when they may have
// come. It reports whether there is nothing else to do.
func (w *Runner) awaitData(u *unit) bool {
	if u.missing == "" {
		return false
	}
	w.wait(u, u.missing)
	if u.missingAt == w.pathChanges {
		return true
	}
	i, asOf := *u.want, w.pathChanges
	w.operation(u, opInspect, w.looks, patience, func(ctx context.Context) func() {
		err := w.present(ctx, i)
		return func() { w.lacks(u, err, asOf) }
	})
	return true
}

// checkAgain is how long after an image was looked at it is not looked at again:
// that reads all of it, and what it may lead to brings all of it again.
const checkAgain = time.Hour

// suspectImage has a unit's image looked at, and fetched again where it is damaged,
// before its next container is made, if what went wrong may be the fault of the
// disk. At most once per image in checkAgain.
func (w *Runner) suspectImage(u *unit, says ...string) {
	if u.want == nil || u.suspect || !slices.ContainsFunc(says, podman.Suspicious) {
		return
	}
	image := u.want.Spec.Image
	if slices.ContainsFunc(w.order, func(o *unit) bool { return w.examines(o, image) }) {
		w.removeBroken(image)
		return
	}
	if at, looked := w.imagesChecked[image]; looked && w.now-at < checkAgain {
		return
	}
	for i, at := range w.imagesChecked {
		if w.now-at >= checkAgain {
			delete(w.imagesChecked, i)
		}
	}
	w.imagesChecked[image] = w.now
	w.opts.Logger.Warn("an image may be damaged on the disk, and is looked at", "instance", u.id, "image", image, "says", says)
	u.suspect = true
	w.removeBroken(image)
}

// examines reports whether a unit is to have an image looked at.
func (w *Runner) examines(u *unit, image string) bool {
	return u.suspect && u.want != nil && u.want.Spec.Image == image && w.mayNotRun(u) == ""
}

// removeBroken has the containers of an image removed that do not come to run: while there
// is one the image cannot be fetched again.
func (w *Runner) removeBroken(image string) {
	for _, u := range w.order {
		if u.want != nil && u.want.Spec.Image == image && u.failsToRun() {
			u.stillborn = maxStillborn
		}
	}
}

// failsToRun reports whether a unit has a container that should run and does not.
func (u *unit) failsToRun() bool {
	return u.box != nil && !u.runs() && u.state != workload.StateStopped && u.state != workload.StateFailed
}

// examined says why a unit has to wait for others of its image before that is looked
// at, or before a container is made of it; "" for no reason.
func (w *Runner) examined(u *unit) string {
	for _, o := range w.order {
		switch {
		case o == u || o.want == nil || o.want.Spec.Image != u.want.Spec.Image:
		case u.suspect && (o.failsToRun() || o.busy == opMake):
			return "its image may be damaged on this node's disk, and is looked at when " + o.id + " has let go of it"
		case !u.suspect && w.examines(o, o.want.Spec.Image):
			return "its image may be damaged on this node's disk, and is being looked at"
		}
	}
	return ""
}

// pulling reports whether an instance's image is to be asked for, rather than only
// looked up.
func (w *Runner) pulling(ctx context.Context, image string, o podman.PullOptions) (bool, error) {
	if o.Suspect || o.Policy == podman.PullAlways {
		return true, nil
	}
	_, err := w.opts.Podman.Image(ctx, image)
	if errors.Is(err, podman.ErrImageNotFound) {
		return o.Policy != podman.PullNever, nil
	}
	return false, err
}
