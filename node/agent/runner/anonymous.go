package runner

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// AnonymousVolume is a volume without a name in the Compose file, which may be one that an image declares. It passes
// from one container of its slot to the next. The Runner never deletes it.
type AnonymousVolume struct {
	// Name is the Podman name, Slot a workload.SlotName, and Target the path in the container.
	Name   string `json:"name"`
	Slot   string `json:"slot"`
	Target string `json:"target"`
	// Left is when it became an old copy, because its slot left the node or got other files.
	Left time.Time `json:"left,omitzero"`
	// Next means that this old copy replaces the slot's volume in the next container.
	Next bool `json:"next,omitempty"`
	// Incoming means that it is a copy from another node that may be incomplete. No container has had it.
	Incoming bool `json:"incoming,omitempty"`
	// Problem is why its files could not be copied into the protected data above Target.
	Problem string `json:"problem,omitempty"`
	// Seed identifies the files that the image gave it, if any. Written means that it has had other files.
	Seed    string `json:"seed,omitempty"`
	Written bool   `json:"written,omitempty"`
	// Saved means that the user has copied, exported or replaced these files, so no alert points to them.
	Saved bool `json:"saved,omitempty"`
	// Unwritten means that it is not Written, and that the Keeper watches it. That ends with the daemon.
	Unwritten bool `json:"-"`
}

// Old reports whether the volume is an old copy.
func (v AnonymousVolume) Old() bool { return !v.Left.IsZero() }

// AnonymousEntry is the entry of a node's cache that holds its Anonymous.
const AnonymousEntry = "anonymous-volumes"

// Anonymous lists a node's anonymous volumes. Old copies are in the order in which they were left.
type Anonymous []AnonymousVolume

// of returns the volumes for a slot's next container, by target.
func (a Anonymous) of(slot string) (volumes map[string]AnonymousVolume) {
	for _, v := range a {
		if v.Slot == slot && (v.Next || !v.Old() && !volumes[v.Target].Next) {
			if volumes == nil {
				volumes = map[string]AnonymousVolume{}
			}
			volumes[v.Target] = v
		}
	}
	return volumes
}

// Index returns the position of the volume with a Podman name, or -1.
func (a Anonymous) Index(name string) int {
	return slices.IndexFunc(a, func(v AnonymousVolume) bool { return v.Name == name })
}

// save marks the current volumes that match as Saved. It modifies a.
func (a Anonymous) save(match func(AnonymousVolume) bool) Anonymous {
	for n, v := range a {
		if !v.Old() && match(v) {
			a[n].Saved = true
		}
	}
	return a
}

// leave turns the current volumes that match into old copies.
func (a Anonymous) leave(now time.Time, match func(AnonymousVolume) bool) Anonymous {
	var stay, left Anonymous
	for _, v := range a {
		if v.Old() || !match(v) {
			stay = append(stay, v)
			continue
		}
		v.Left = now
		v.Problem = ""
		v.Unwritten = false
		left = append(left, v)
	}
	return append(stay, left...)
}

// use makes v the current volume at its target, and the previous one an old copy.
func (a Anonymous) use(now time.Time, v AnonymousVolume) Anonymous {
	v.Left = time.Time{}
	v.Next = false
	v.Saved = false
	superseded := func(o AnonymousVolume) bool { return o.Slot == v.Slot && o.Target == v.Target && o.Name != v.Name }
	a = a.save(superseded).leave(now, superseded)
	if at := a.Index(v.Name); at >= 0 {
		v.Seed = a[at].Seed
		v.Written = a[at].Written
		v.Unwritten = a[at].Unwritten
		a[at] = v
		return a
	}
	return append(a, v)
}

// Anonymous returns the node's anonymous volumes. The result must not be modified.
func (w *Runner) Anonymous() Anonymous { return *w.anonymous.Load() }

// ChangeAnonymous replaces the list with the result of edit, which may modify its argument, and saves it. A container
// whose slot gets a Next volume is recreated.
func (w *Runner) ChangeAnonymous(edit func(Anonymous) Anonymous) error {
	if w.editAnonymous(edit) {
		w.changed(func(in *inbox) { in.volumes = true })
	}
	return w.saveAnonymous()
}

// editAnonymous changes the list in memory, and reports whether it differs.
func (w *Runner) editAnonymous(edit func(Anonymous) Anonymous) bool {
	w.editing.Lock()
	defer w.editing.Unlock()
	next := edit(slices.Clone(w.Anonymous()))
	if slices.Equal(next, w.Anonymous()) {
		return false
	}
	w.anonymous.Store(&next)
	w.unsaved.Store(&next)
	if w.keeper != nil {
		w.keeper.VolumesChanged()
	}
	return true
}

// recordAnonymous is ChangeAnonymous for the main loop. It saves in the background, so that a slow disk
// cannot delay it.
func (w *Runner) recordAnonymous(edit func(Anonymous) Anonymous) {
	if w.editAnonymous(edit) {
		w.operations.Go(func() { _ = w.saveAnonymous() }) // logged, and repeated before a container is removed
	}
}

// saveAnonymous returns once the latest list is saved.
func (w *Runner) saveAnonymous() error {
	w.saving.Lock()
	defer w.saving.Unlock()
	next := w.unsaved.Load()
	if next == nil || w.opts.KeepAnonymous == nil {
		return nil
	}
	if err := w.opts.KeepAnonymous(*next); err != nil {
		w.opts.Logger.Warn("cannot save the names of anonymous volumes", "error", err)
		return err
	}
	w.unsaved.CompareAndSwap(next, nil)
	return nil
}

func slotOf(i workload.Instance) string { return workload.SlotName(i.App, i.Service, i.Slot) }

// anonymousOf returns the anonymous volumes of an instance's container, by target. Podman names them with
// 64 hex digits.
func anonymousOf(c *podman.Container, i workload.Instance) map[string]string {
	found := maps.Clone(c.VolumeAt)
	maps.DeleteFunc(found, func(target, name string) bool {
		named := func(m workload.Mount) bool { return m.Target == target && m.Source != "" && m.Step == 0 }
		return len(name) != 64 ||
			strings.Trim(name, "0123456789abcdef") != "" ||
			slices.ContainsFunc(i.Spec.Mounts, named)
	})
	return found
}

// anonymousTargets returns the targets of the unit's anonymous volumes, or of those that await its next container, and
// those of them that are unwritten.
func (w *Runner) anonymousTargets(u *unit, i workload.Instance) (targets, unwritten []string) {
	recorded := w.Anonymous()
	var names map[string]string
	if u.ctr != nil && u.refused == 0 {
		names = anonymousOf(u.ctr, i)
	} else if kept := recorded.of(slotOf(i)); len(kept) > 0 {
		names = map[string]string{}
		for target, v := range kept {
			names[target] = v.Name
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	for _, target := range slices.Sorted(maps.Keys(names)) {
		at := recorded.Index(names[target])
		neverUsed := at < 0 && u.ctr != nil && neverRan(u.ctr) && u.state != workload.StateStarting
		if neverUsed || at >= 0 && recorded[at].Unwritten {
			unwritten = append(unwritten, target)
		} else {
			targets = append(targets, target)
		}
	}
	// The limit drops the unwritten ones first.
	targets = targets[:min(len(targets), workload.MaxAnonymous)]
	unwritten = unwritten[:min(len(unwritten), workload.MaxAnonymous-len(targets))]
	targets = append(targets, unwritten...)
	slices.Sort(targets)
	return targets, unwritten
}

func neverRan(c *podman.Container) bool { return c.StartedAt.IsZero() && !c.CutOff }

// seedAnonymous lets the Keeper see a container's new anonymous volumes when they have only the image's files. Hooks
// that run before the start may already have written to them.
func (w *Runner) seedAnonymous(ctx context.Context, c *podman.Container, i workload.Instance) error {
	if w.keeper == nil || i.Service == "" || len(i.Spec.PreStart) > 0 || !neverRan(c) {
		return nil
	}
	recorded := func(name string) bool { return w.Anonymous().Index(name) >= 0 }
	fresh := slices.DeleteFunc(slices.Collect(maps.Values(anonymousOf(c, i))), recorded)
	if len(fresh) == 0 {
		return nil
	}
	if err := w.opts.Podman.Init(ctx, c.ID); err != nil {
		return err
	}
	w.keeper.Seeded(ctx, fresh)
	return nil
}

// checkLastWrites makes the report of an instance's stop include what it wrote while it stopped. The masters move it
// on that report.
func (w *Runner) checkLastWrites(ctx context.Context, i workload.Instance) {
	unwritten := func(v AnonymousVolume) bool { return v.Unwritten && v.Slot == slotOf(i) }
	if w.keeper != nil && slices.ContainsFunc(w.Anonymous(), unwritten) {
		w.keeper.CheckWrites(ctx)
	}
}

// Leave returns a with the named volume as an old copy.
func (a Anonymous) Leave(now time.Time, name string) Anonymous {
	return a.leave(now, func(v AnonymousVolume) bool { return v.Name == name })
}

// recordAnonymousOf records the anonymous volumes of the unit's container once it has run. Until then they hold no
// data, and a power cut may leave them half created. Those of a one-off command are deleted with it.
func (w *Runner) recordAnonymousOf(u *unit) {
	if u.ctr == nil || len(u.ctr.VolumeAt) == 0 {
		return
	}
	if neverRan(u.ctr) || u.noted == u.ctr.ID {
		return
	}
	u.noted = u.ctr.ID
	i := u.instance()
	w.recordAnonymous(func(a Anonymous) Anonymous {
		for target, name := range anonymousOf(u.ctr, i) {
			at := a.Index(name)
			unrecorded := at < 0 || a[at].Incoming // the latest list was not saved
			if i.Service != "" && (unrecorded || a[at].Old() && u.runs()) {
				a = a.use(w.opts.Now(), AnonymousVolume{Name: name, Slot: slotOf(i), Target: target})
			}
		}
		return a
	})
}

// keepsVolumes reports whether the anonymous volumes of the unit's container must outlive it. If Podman could not
// inspect the container, they are unknown, and are kept too.
func (w *Runner) keepsVolumes(u *unit) bool {
	a := w.Anonymous()
	recorded := func(name string) bool { return a.Index(name) >= 0 }
	return u.refused > 0 || len(a.of(slotOf(u.instance()))) > 0 || slices.ContainsFunc(u.ctr.Volumes, recorded)
}

// recordUnusedOf lists the new anonymous volumes of a container that has never run as old copies. They outlive it together
// with the slot's other volumes, and the Keeper deletes only what is listed.
func (w *Runner) recordUnusedOf(u *unit) {
	if u.was == nil || u.refused > 0 || !neverRan(u.ctr) {
		return
	}
	w.recordAnonymous(func(a Anonymous) Anonymous {
		for target, name := range anonymousOf(u.ctr, *u.was) {
			if a.Index(name) < 0 {
				a = append(a, AnonymousVolume{Name: name, Slot: slotOf(*u.was), Target: target, Left: w.opts.Now()})
			}
		}
		return a
	})
}

// anonymousInUse returns a reason if another planned instance of the unit's slot has the anonymous volumes. Two
// containers must not write to them at once. That also holds before the slot has recorded any: if each container got
// its own, the next update could inherit those of the one that was discarded.
func (w *Runner) anonymousInUse(u *unit) string {
	slot := slotOf(*u.want)
	oneOff := u.want.Service == ""
	if u.ctr != nil || oneOff {
		return ""
	}
	for _, o := range w.order {
		if o == u || o.leaving() || slotOf(*o.want) != slot {
			continue
		}
		if o.busy == opMake || o.ctr != nil && len(anonymousOf(o.ctr, *o.want)) > 0 {
			return "waiting for " + o.id + " to release its anonymous volumes"
		}
	}
	return ""
}

// compareAnonymous marks a container as outdated if its anonymous volumes are to be replaced or protected.
func (w *Runner) compareAnonymous(u *unit) {
	if !w.mayMarkOutdated(u) {
		return
	}
	has := func(match func(AnonymousVolume) bool) bool {
		matchesInSlot := func(v AnonymousVolume) bool { return match(v) && v.Slot == slotOf(*u.want) }
		return slices.ContainsFunc(w.Anonymous(), matchesInSlot)
	}
	if has(func(v AnonymousVolume) bool { return v.Next }) {
		u.outdated = rehomed
	} else if w.unenclosed(u) && !has(func(v AnonymousVolume) bool { return !v.Old() && v.Problem != "" }) {
		u.outdated = "moving its anonymous volume into the protected one; recreating the container"
	}
}

// inherit mounts a slot's volumes wherever the spec would get a new anonymous volume, except where the data above it
// has those files.
func (w *Runner) inherit(ctx context.Context, i workload.Instance, spec *podman.Spec) error {
	kept := w.Anonymous().of(slotOf(i))
	if len(kept) == 0 && (w.keeper == nil || !slices.ContainsFunc(i.Spec.Mounts, workload.Mount.HoldsData)) {
		return nil
	}
	image, err := w.opts.Podman.Image(ctx, spec.Image)
	if err != nil {
		return err
	}
	fresh := anonymousMounts(*spec, image)
	if len(fresh)+len(kept) == 0 {
		return nil
	}
	volumes, err := w.opts.Podman.Volumes(ctx)
	if err != nil {
		return err
	}
	e := &enclosure{Runner: w, instance: i, spec: *spec, dirs: map[string]string{}, kept: maps.Clone(kept)}
	for _, v := range volumes {
		e.dirs[v.Name] = v.Mountpoint
	}
	// Forget the volumes that the user deleted.
	maps.DeleteFunc(e.kept, func(_ string, v AnonymousVolume) bool {
		_, ok := e.dirs[v.Name]
		return !ok
	})
	fresh = e.withUndeclared(fresh)
	if err := e.run(ctx, fresh); err != nil {
		return err
	}
	if len(kept)+len(e.enclosed) == 0 {
		return nil
	}
	isAnonymous := func(m podman.Mount) bool { return m.Type == podman.MountVolume && m.Source == "" }
	spec.Mounts = slices.DeleteFunc(spec.Mounts, isAnonymous)
	for _, m := range fresh {
		m.Source = e.kept[m.Target].Name
		if !slices.Contains(e.enclosed, m.Target) {
			spec.Mounts = append(spec.Mounts, m)
		}
	}
	spec.NoImageVolumes = len(e.enclosed) > 0
	if w.editAnonymous(func(a Anonymous) Anonymous { return e.record(a, kept) }) {
		return w.saveAnonymous() // or a restart would replace the service's new files again
	}
	return nil
}

// withUndeclared adds mounts for the slot's written volumes that neither the image nor the spec declares any longer.
// The service would otherwise lose those files to an update of its image. Disposable ones are given up instead.
func (e *enclosure) withUndeclared(mounts []podman.Mount) []podman.Mount {
	for _, target := range slices.Sorted(maps.Keys(e.kept)) {
		atTarget := func(m podman.Mount) bool { return m.Target == target }
		switch {
		case slices.ContainsFunc(mounts, atTarget) || slices.ContainsFunc(e.spec.Mounts, atTarget):
		case slices.Contains(e.instance.Disposable, target):
			e.givenUp = append(e.givenUp, target)
		case e.kept[target].Written:
			mounts = append(mounts, podman.Mount{Type: podman.MountVolume, Target: target})
		}
	}
	slices.SortFunc(mounts, func(a, b podman.Mount) int { return strings.Compare(a.Target, b.Target) })
	return mounts
}

// anonymousMounts returns a mount for each anonymous volume that Podman would create for a spec, sorted by target.
func anonymousMounts(spec podman.Spec, image podman.Image) []podman.Mount {
	all := map[string]podman.Mount{}
	for _, declared := range image.Volumes {
		all[path.Clean(declared)] = podman.Mount{Type: podman.MountVolume, Target: path.Clean(declared)}
	}
	for _, m := range spec.Mounts {
		all[m.Target] = m
		if m.Type != podman.MountVolume || m.Source != "" {
			delete(all, m.Target)
		}
	}
	var mounts []podman.Mount
	for _, target := range slices.Sorted(maps.Keys(all)) {
		mounts = append(mounts, all[target])
	}
	return mounts
}

// record returns a with the volumes that the new container gets. planned holds those that it was meant to get.
func (e *enclosure) record(a Anonymous, planned map[string]AnonymousVolume) Anonymous {
	now := e.opts.Now()
	for _, target := range slices.Sorted(maps.Keys(planned)) {
		v := cmp.Or(e.kept[target], planned[target])
		enclosed := slices.Contains(e.enclosed, target)
		switch at := a.Index(v.Name); {
		case at < 0: // deleted meanwhile
		case e.kept[target].Name == "":
			a = slices.Delete(a, at, at+1)
		case enclosed:
			a[at].Next = false
			a[at].Problem = v.Problem
			atTarget := func(o AnonymousVolume) bool { return o.Slot == v.Slot && o.Target == target }
			a = a.save(atTarget).leave(now, atTarget)
		case slices.Contains(e.givenUp, target):
			a = a.Leave(now, v.Name)
		default:
			a = a.use(now, v)
		}
	}
	return a
}

// retireAnonymous turns the volumes of a removed app's container into old copies, before a new app gets its slot.
func (w *Runner) retireAnonymous(u *unit) {
	if slices.ContainsFunc(w.order, func(next *unit) bool { return next.ctr == nil && u.predates(next) }) {
		w.recordAnonymous(func(a Anonymous) Anonymous {
			return a.leave(w.opts.Now(), func(v AnonymousVolume) bool { return v.Slot == slotOf(u.instance()) })
		})
	}
}

// sweepAnonymous turns the volumes of the slots that have left the node into old copies.
func (w *Runner) sweepAnonymous() {
	if !w.planned || w.older {
		return
	}
	w.recordAnonymous(func(a Anonymous) Anonymous {
		return a.leave(w.opts.Now(), func(v AnonymousVolume) bool {
			return !slices.ContainsFunc(w.order, func(u *unit) bool { return slotOf(u.instance()) == v.Slot })
		})
	})
}
