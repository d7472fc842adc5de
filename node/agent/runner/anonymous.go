package runner

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Anonymous holds the names of anonymous volumes, including those that images declare, by workload.SlotName and mount
// target. They pass from one container of a slot to the next, and are deleted when the slot leaves the node.
type Anonymous map[string]map[string]string

func slotOf(i workload.Instance) string { return workload.SlotName(i.App, i.Service, i.Slot) }

// anonymousOf returns the anonymous volumes of an instance's container, by target. Podman names them with 64 hex digits.
func anonymousOf(c *podman.Container, i workload.Instance) map[string]string {
	found := maps.Clone(c.VolumeAt)
	maps.DeleteFunc(found, func(target, name string) bool {
		named := func(m workload.Mount) bool { return m.Target == target && m.Source != "" }
		return len(name) != 64 || strings.Trim(name, "0123456789abcdef") != "" || slices.ContainsFunc(i.Spec.Mounts, named)
	})
	return found
}

// anonymousTargets returns the targets of the unit's anonymous volumes, or of those that await its next container.
func (w *Runner) anonymousTargets(u *unit, i workload.Instance) []string {
	volumes := w.anonymous[slotOf(i)]
	if u.ctr != nil {
		volumes = anonymousOf(u.ctr, i)
	}
	targets := slices.Sorted(maps.Keys(volumes))
	return targets[:min(len(targets), workload.MaxAnonymous)]
}

// noteAnonymous records the anonymous volumes of the unit's container once it has run. Until then they hold no data, and
// a power cut may leave them half created.
func (w *Runner) noteAnonymous(u *unit) {
	if u.ctr == nil || len(u.ctr.VolumeAt) == 0 || u.ctr.StartedAt.IsZero() && !u.ctr.CutOff || u.noted == u.ctr.ID {
		return
	}
	u.noted = u.ctr.ID
	i := u.instance()
	before := w.anonymous[slotOf(i)]
	if next := labelled(before, anonymousOf(u.ctr, i)); !maps.Equal(before, next) {
		w.setAnonymous(slotOf(i), next)
	}
}

// setAnonymous replaces a slot's volumes and saves them in the background, so that a slow disk cannot delay the main loop.
func (w *Runner) setAnonymous(slot string, volumes map[string]string) {
	next := Anonymous{}
	maps.Copy(next, w.anonymous)
	if next[slot] = volumes; volumes == nil {
		delete(next, slot)
	}
	w.anonymous = next
	w.unsaved.Store(&next)
	w.operations.Go(w.saveAnonymous)
}

// saveAnonymous returns once the latest volumes are saved. A failure blocks nothing, so that a full disk can be cleared.
func (w *Runner) saveAnonymous() {
	w.saving.Lock()
	defer w.saving.Unlock()
	if next := w.unsaved.Load(); next == nil || w.opts.KeepAnonymous == nil {
		return
	} else if err := w.opts.KeepAnonymous(*next); err != nil {
		w.opts.Logger.Warn("cannot save the names of anonymous volumes", "error", err)
	} else {
		w.unsaved.CompareAndSwap(next, nil)
	}
}

// passesOn reports whether the anonymous volumes of the unit's container must outlive it. If Podman could not inspect the
// container, they are unknown, and are kept too.
func (w *Runner) passesOn(u *unit) bool {
	slot := slotOf(u.instance())
	return (len(w.anonymous[slot]) > 0 || u.refused > 0) &&
		slices.ContainsFunc(w.order, func(o *unit) bool { return o.want != nil && slotOf(*o.want) == slot })
}

// anonymousInUse returns a reason if another planned instance of the unit's slot has the anonymous volumes. Two
// containers must not write to them at once.
func (w *Runner) anonymousInUse(u *unit) string {
	slot := slotOf(*u.want)
	if u.ctr != nil || len(w.anonymous[slot]) == 0 {
		return ""
	}
	for _, o := range w.order {
		if o != u && !o.leaving() && slotOf(*o.want) == slot && (o.busy == opMake || o.ctr != nil && len(anonymousOf(o.ctr, *o.want)) > 0) {
			return "waiting for " + o.id + " to release its anonymous volumes"
		}
	}
	return ""
}

// inherit mounts a slot's volumes wherever the spec would get a new anonymous volume.
func (w *Runner) inherit(ctx context.Context, spec *podman.Spec, kept map[string]string) error {
	if len(kept) == 0 {
		return nil
	}
	image, err := w.opts.Podman.Image(ctx, spec.Image)
	if err != nil {
		return err
	}
	volumes, err := w.opts.Podman.Volumes(ctx)
	for _, target := range slices.Sorted(maps.Keys(kept)) {
		at := slices.IndexFunc(spec.Mounts, func(m podman.Mount) bool { return m.Target == target })
		switch {
		case !slices.ContainsFunc(volumes, func(v podman.Volume) bool { return v.Name == kept[target] }): // the user deleted it
		case at >= 0 && spec.Mounts[at].Type == podman.MountVolume && spec.Mounts[at].Source == "":
			spec.Mounts[at].Source = kept[target]
		case at < 0 && slices.ContainsFunc(image.Volumes, func(declared string) bool { return path.Clean(declared) == target }):
			spec.Mounts = append(spec.Mounts, podman.Mount{Type: podman.MountVolume, Source: kept[target], Target: target})
		}
	}
	return err
}

// sweepAnonymous deletes the remaining anonymous volumes of the slots that have left the node.
func (w *Runner) sweepAnonymous(volumes []podman.Volume) {
	if !w.planned || w.older {
		return
	}
	for slot, kept := range w.anonymous {
		if slices.ContainsFunc(w.order, func(u *unit) bool { return slotOf(u.instance()) == slot }) {
			continue
		}
		w.setAnonymous(slot, nil)
		names := slices.Collect(maps.Values(kept))
		w.operations.Go(func() {
			ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
			defer cancel()
			for _, v := range volumes {
				if !v.Anonymous || !slices.Contains(names, v.Name) {
					continue
				}
				if err := w.opts.Podman.RemoveVolume(ctx, v.Name); err != nil {
					w.opts.Logger.Warn("cannot remove an anonymous volume", "volume", v.Name, "error", err)
				}
			}
		})
	}
}
