package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

const (
	// makeTime is the timeout for pulling an image or creating a container.
	makeTime = 2 * time.Hour
	// pullStall is how long a pull may run without progress.
	pullStall = 3 * time.Minute
)

// errPermanent marks an error that retrying cannot fix.
var errPermanent = errors.New("manual fix required")

func permanent(i workload.ContainerSpec, err error) bool {
	if errors.Is(err, errPermanent) || errors.Is(err, podman.ErrBadSpec) || errors.Is(err, podman.ErrWrongPlatform) {
		return true
	}
	return i.PullPolicy == workload.PullNever && errors.Is(err, podman.ErrImageNotFound)
}

// make takes the next step toward creating the unit's container. It pulls the image first, even while the unit is
// waiting for others.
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
	if why := w.examined(u); why != noReason {
		u.fetched = false
		w.wait(u, why)
		return
	}
	i := *u.want
	asOf := w.pathChanges
	if !u.fetched {
		suspect := u.suspect
		w.operation(u, opFetch, nil, makeTime, func(ctx context.Context) func() {
			if err := w.checkDataPresent(ctx, i); err != nil { // check first: images may be stored on the missing disk
				return func() {
					if !w.mustWaitForData(u, err, asOf) {
						w.failed(u, err)
					}
				}
			}
			image, pulled, err := w.fetchAll(ctx, u, i, suspect)
			if files, ok := w.opts.Files.(prefetcher); ok && err == nil {
				err = files.Prefetch(ctx, i, func() {
					w.post(ctx, func() { w.setState(u, u.state, workload.Say("unpacking project files")) })
				})
			}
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
				u.recordImageCheck(image)
			}
		})
		return
	}
	if why := w.blockedBy(u); why != noReason {
		w.wait(u, why)
		return
	}
	w.signalOrExplain(u, workload.StateStarting, workload.LifeStart, noReason)
	network := ""
	if host := w.networkLender(i); host != nil {
		network = host.ctr.ID
	}
	w.operation(u, opMake, nil, makeTime, func(ctx context.Context) func() {
		id, err := w.create(ctx, i, network)
		if err != nil {
			return func() {
				if !w.mustWaitForData(u, err, asOf) {
					w.createFailed(u, err)
				}
			}
		}
		if err := w.opts.Paths.Check(i, nil); err != nil { // records the paths created with the container
			w.opts.Logger.Warn("instance data may be missing right after container creation",
				"instance", u.id, "error", err)
		}
		return w.after(ctx, u, id, func() {
			u.fetched = false
			w.unsettled = true
			if u.refused > 0 {
				w.unreadable(u, id)
			}
			w.survey()
		})
	})
}

// unreadable handles a new container that Podman cannot inspect, as happens when its image is damaged.
func (w *Runner) unreadable(u *unit, id string) {
	u.ctr = &podman.Container{ID: id, Name: u.id, State: podman.StateCreated}
	u.uncertain = false
	u.notBefore = 0
	w.startFailed(u, fmt.Errorf("create container %s: %w: Podman cannot inspect the new container",
		u.id, podman.ErrContainerDamaged))
}

// createFailed handles a failure to create a container.
func (w *Runner) createFailed(u *unit, err error) {
	// The container may exist despite the error.
	u.touched = true
	u.uncertain = true
	u.fetched = false
	w.suspectImage(u, err.Error())
	w.failed(u, err)
}

// fetch gets the instance's image according to its pull policy, and rejects an image for another platform. pulled is
// true if the image may have been downloaded.
func (w *Runner) fetch(
	ctx context.Context, u *unit, i workload.Instance, suspect bool,
) (image podman.Image, pulled bool, err error) {
	o := podman.PullOptions{Policy: podman.PullPolicy(i.Spec.PullPolicy), Platform: i.Spec.Platform, Suspect: suspect}
	// The masters pin a pushed image.
	o.FromCluster = o.Policy == podman.PullNever && strings.Contains(i.Spec.Image, "@")
	if !suspect && o.Policy != podman.PullAlways {
		localOnly := podman.PullOptions{Policy: podman.PullNever, Platform: o.Platform}
		image, err = w.opts.Podman.Pull(ctx, i.Spec.Image, localOnly, func(string) {})
		mayNotPull := o.Policy == podman.PullNever && !o.FromCluster
		imageMissing := errors.Is(err, podman.ErrImageNotFound) || errors.Is(err, podman.ErrWrongPlatform)
		if mayNotPull || !imageMissing {
			return image, false, err
		}
	}
	w.post(ctx, func() {
		w.signalOrExplain(u, workload.StatePulling, workload.LifePull, noReason)
		if suspect {
			why := workload.Say("image may be damaged on this node's disk; verifying it and pulling it again if needed")
			w.setState(u, u.state, why)
		}
	})
	if err := w.pulls.Acquire(ctx, 1); err != nil {
		return image, false, err
	}
	defer w.pulls.Release(1)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(pullStall, func() { cancel(errStalled) })
	defer stall.Stop()
	image, err = w.opts.Podman.Pull(ctx, i.Spec.Image, o, func(string) { stall.Reset(pullStall) })
	if errors.Is(context.Cause(ctx), errStalled) && !errors.Is(err, podman.ErrPullLimit) {
		err = fmt.Errorf("pull image %s: %w", i.Spec.Image, errStalled)
	}
	return image, true, err
}

var errStalled = fmt.Errorf("no progress for %s", span(pullStall))

// create creates the container and its networks, volumes and files. network is the ID of the container whose network it
// shares, or empty.
func (w *Runner) create(ctx context.Context, i workload.Instance, network string) (string, error) {
	if err := w.checkDataPresent(ctx, i); err != nil {
		return "", err
	}
	if err := w.opts.Files.Provide(ctx, i); err != nil {
		return "", err
	}
	if len(i.Homes) > 0 {
		w.homing.RLock()
		defer w.homing.RUnlock()
	}
	homed, err := w.withHomes(ctx, i)
	if err != nil {
		return "", err
	}
	for name, v := range usedVolumes(homed) {
		wanted := volumeOf(w.opts.Cluster, i.App, name, v)
		wanted.KeepOwner = w.emptyForRoot(ctx, homed.Spec, name)
		found, err := w.opts.Podman.EnsureVolume(ctx, wanted)
		if err != nil {
			return "", err
		}
		if v.Name == "" && ofAnotherApp(found.Labels, i.App) {
			return "", fmt.Errorf("volume %s on this node belongs to another app; rename %s in the Compose file",
				found.Name, name)
		}
	}
	if homed, err = w.withShared(ctx, homed, network); err != nil {
		return "", err
	}
	spec, err := specOf(w.opts.Cluster, homed, w.opts.Files)
	if err == nil {
		err = w.inherit(ctx, i, &spec)
	}
	if err != nil {
		return "", err
	}
	spec.Labels[workload.LabelHash] = i.Spec.Hash()
	spec.Labels[workload.LabelWrites] = i.Writes().Label()
	if i.Service == "" {
		spec.Labels[labelOneOff] = w.id
	}
	if i.HostAccess() {
		spec.Labels[workload.LabelHostAccess] = "true"
	}
	if network != "" {
		spec.NetworkMode = podman.NetworkOf + network
		spec.Labels[workload.LabelNetwork] = network
	}
	for try := 0; ; try++ {
		servers, err := w.networks(ctx, i)
		if err != nil {
			return "", err
		}
		spec.NameServer = nameServer(i, servers)
		id, err := w.opts.Podman.Create(ctx, spec)
		switch {
		case errors.Is(err, podman.ErrNetworkNotFound) && try == 0: // removed concurrently with the app's last instance
			continue
		case errors.Is(err, podman.ErrConflict):
			return w.made(ctx, i, err)
		}
		return id, err
	}
}

// ofAnotherApp reports whether the labels of a volume or network name another app. Generated names can collide, such as
// "db-data" in app "shop" and "data" in app "shop-db".
func ofAnotherApp(labels map[string]string, app string) bool {
	owner := labels[workload.LabelApp]
	return owner != "" && owner != app
}

// made resolves a name conflict by returning the container that an earlier attempt created.
func (w *Runner) made(ctx context.Context, i workload.Instance, conflict error) (string, error) {
	c, err := w.opts.Podman.Inspect(ctx, i.ID)
	switch {
	case err != nil:
		return "", conflict
	case !w.belongsToCluster(c):
		return "", fmt.Errorf("name %s is in use by a container that this cluster does not manage: %w",
			i.ID, errPermanent)
	}
	return c.ID, nil
}

// recordImageCheck records the image's health check.
func (u *unit) recordImageCheck(image podman.Image) {
	u.imageKnown = true
	u.image = nil
	if c := image.HealthCheck; c != nil {
		u.image = &workload.HealthCheck{
			Test:          c.Test,
			Interval:      topology.Duration(c.Interval),
			Timeout:       topology.Duration(c.Timeout),
			Retries:       c.Retries,
			StartPeriod:   topology.Duration(c.StartPeriod),
			StartInterval: topology.Duration(c.StartInterval),
		}
	}
}

// ErrNoMaster means that an instance needs something from the masters, which they cannot provide right now. The
// instance is retried, but has not failed.
var ErrNoMaster = errors.New("no master is reachable")

// Files stores the contents of secrets and configs in RAM on the node.
type Files interface {
	// Provide writes an instance's files, if it has any. It is called before every create and start, because the files
	// do not survive a reboot.
	Provide(ctx context.Context, i workload.Instance) error
	// Path returns the path of the file for use. The file has the owner and mode that use specifies.
	Path(kind workload.FileKind, use workload.SecretUse) (string, error)
}

// prefetcher is a Files with downloads that must finish before an instance's predecessor stops.
type prefetcher interface {
	Prefetch(ctx context.Context, i workload.Instance, begin func()) error
}

// checkDataPresent checks that the host paths and volumes are available for an instance that has no container yet.
func (w *Runner) checkDataPresent(ctx context.Context, i workload.Instance) error {
	dirs := map[string]string{}
	if w.opts.Paths != nil && len(i.Volumes) > 0 {
		volumes, err := w.opts.Podman.Volumes(ctx)
		if err != nil {
			return err
		}
		for _, v := range volumes {
			dirs[v.Name] = ""
			if v.Driver == "local" { // other drivers create the directory at mount time
				dirs[v.Name] = v.Mountpoint
			}
		}
	}
	return w.opts.Paths.Check(i, dirs)
}

// mustWaitForData records the result of a path check made when pathChanges was asOf, and reports whether the unit must
// wait for its data.
func (w *Runner) mustWaitForData(u *unit, err error, asOf int) bool {
	u.missing = ""
	u.missingAt = asOf
	if gone, ok := errors.AsType[*hostpath.MissingError](err); ok {
		u.missing = gone.Error()
	}
	return u.missing != ""
}

// awaitData keeps a unit pending while its data is missing, and checks again when the paths change. It reports whether
// the unit is waiting.
func (w *Runner) awaitData(u *unit) bool {
	if u.missing == "" {
		return false
	}
	w.wait(u, workload.Say(u.missing))
	if u.missingAt == w.pathChanges {
		return true
	}
	i := *u.want
	asOf := w.pathChanges
	w.operation(u, opInspect, w.inspects, operationTimeout, func(ctx context.Context) func() {
		err := w.checkDataPresent(ctx, i)
		return func() { w.mustWaitForData(u, err, asOf) }
	})
	return true
}

// checkAgain is the minimum interval between verifications of an image. Each one reads the whole image and may lead to
// a full pull.
const checkAgain = time.Hour

// suspectImage marks the unit's image for verification if the messages or a power cut suggest corruption. The image is
// verified, and pulled again if damaged, before the next container is created, at most once per checkAgain.
func (w *Runner) suspectImage(u *unit, messages ...string) {
	if u.want == nil || u.suspect {
		return
	}
	image := u.want.Spec.Image
	if !slices.ContainsFunc(messages, podman.Suspicious) && (w.opts.Unverified == nil || !w.opts.Unverified(image)) {
		return
	}
	if slices.ContainsFunc(w.order, func(o *unit) bool { return w.dueToVerify(o, image) }) {
		w.removeBroken(image)
		return
	}
	if at, checked := w.imagesChecked[image]; checked && w.now-at < checkAgain {
		return
	}
	maps.DeleteFunc(w.imagesChecked, func(_ string, at time.Duration) bool { return w.now-at >= checkAgain })
	w.imagesChecked[image] = w.now
	w.opts.Logger.Warn("image may be damaged on disk; verifying it", "instance", u.id, "image", image, "says", messages)
	u.suspect = true
	w.removeBroken(image)
}

// dueToVerify reports whether u is due to verify image.
func (w *Runner) dueToVerify(u *unit, image string) bool {
	return u.suspect && u.want != nil && u.want.Spec.Image == image && w.mayNotRun(u) == noReason
}

// removeBroken marks the image's failing containers for removal, because the image cannot be replaced while they exist.
func (w *Runner) removeBroken(image string) {
	for _, u := range w.order {
		if u.want != nil && u.want.Spec.Image == image && u.failsToRun() {
			u.failedStarts = maxFailedStarts
		}
	}
}

// failsToRun reports whether the unit has a container that should be running but is not.
func (u *unit) failsToRun() bool {
	return u.ctr != nil && !u.runs() && u.state != workload.StateStopped && u.state != workload.StateFailed
}

// examined returns why u must wait for another unit with the same image before it verifies the image or creates a
// container. It returns noReason if u need not wait.
func (w *Runner) examined(u *unit) workload.Text {
	for _, o := range w.order {
		switch {
		case o == u || o.want == nil || o.want.Spec.Image != u.want.Spec.Image:
		case u.suspect && (o.failsToRun() || o.busy == opMake):
			return workload.Say("image may be damaged on this node's disk; waiting for ",
				workload.OtherInstance(o.id), " to release it for verification")
		case !u.suspect && w.dueToVerify(o, o.want.Spec.Image):
			return workload.Say("image may be damaged on this node's disk; verifying it")
		}
	}
	return noReason
}

// emptyForRoot reports whether a container that runs as root mounts a volume with nocopy. Podman would give a new
// volume the owner of the image's directory, where root cannot write once it has dropped its capabilities.
func (w *Runner) emptyForRoot(ctx context.Context, s workload.ContainerSpec, volume string) bool {
	if !slices.ContainsFunc(s.Mounts, func(m workload.Mount) bool { return m.NoCopy && m.Source == volume }) {
		return false
	}
	image, err := w.opts.Podman.Image(ctx, s.Image)
	user, _, _ := strings.Cut(cmp.Or(s.User, image.User), ":")
	return err == nil && (user == "" || user == "0" || user == "root")
}
