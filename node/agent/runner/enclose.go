package runner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// Keeper looks after anonymous volumes beyond their containers.
//
// An anonymous volume below protected data is enclosed in it: its files become a directory of that data, and containers
// get no volume there. The directory is marked, so that it also stays visible when the protection ends.
type Keeper interface {
	// Protected returns the targets of the mounts that enclose an instance's anonymous volumes.
	Protected(instance string) []string
	// Enclosed reports whether the directory sub of dir is marked.
	Enclosed(dir, sub string) bool
	// Enclose copies a volume to the directory sub of dir, and marks that. Without replace, it copies
	// nothing if there are files.
	Enclose(ctx context.Context, volume, dir, sub string, replace bool) error
	// Seeded is called when new volumes have the image's files, before their container first starts.
	Seeded(ctx context.Context, volumes []string)
	// CheckWrites returns when AnonymousVolume.Written and Unwritten reflect all earlier writes.
	CheckWrites(ctx context.Context)
	// VolumesChanged is called when Podman's volumes or the result of Anonymous change. It must not block.
	VolumesChanged()
}

// SetKeeper sets the Keeper. It must be called before Run.
func (w *Runner) SetKeeper(k Keeper) { w.keeper = k }

// protects reports whether the mount above a target is one that encloses it.
func (w *Runner) protects(i workload.Instance, target string) bool {
	above, ok := i.Spec.DataAbove(target)
	adopted := above.Target == target && i.Volumes[above.Source].Adopted
	return ok && (adopted || slices.Contains(w.keeper.Protected(i.ID), above.Target))
}

// unenclosed reports whether the unit's container has an anonymous volume that should be enclosed.
func (w *Runner) unenclosed(u *unit) bool {
	return w.keeper != nil && len(w.keeper.Protected(u.id)) > 0 &&
		slices.ContainsFunc(slices.Collect(maps.Keys(anonymousOf(u.ctr, *u.want))), func(target string) bool {
			return w.protects(*u.want, target)
		})
}

// enclosure prepares the anonymous volumes of one new container.
type enclosure struct {
	*Runner
	instance workload.Instance
	spec     podman.Spec
	// dirs holds the directories of Podman's volumes by name, and kept the slot's volumes by target.
	dirs map[string]string
	kept map[string]AnonymousVolume
	// seeds holds new volumes with the image's files, by target.
	seeds map[string]string
	// enclosed lists the targets that get no volume, and givenUp those whose volume is no longer needed.
	enclosed, givenUp []string
}

// run encloses what is due among the anonymous mounts. If the slot's own volume cannot be copied, it gets a Problem and
// stays in use, so that the service still starts with its files.
func (e *enclosure) run(ctx context.Context, mounts []podman.Mount) error {
	if e.keeper == nil {
		return nil
	}
	defer e.removeSeeds(ctx)
	for target, v := range e.kept {
		v.Problem = ""
		e.kept[target] = v
		dir, sub, above := e.locate(target)
		if above.Target != target || !e.protects(e.instance, target) || e.keeper.Enclosed(dir, sub) {
			continue
		}
		// Protected data has taken the volume's own place. The volume stays with the slot, for a rollback.
		if err := e.keeper.Enclose(ctx, v.Name, dir, sub, false); err != nil {
			return fmt.Errorf("copy the anonymous volume at %s: %w", target, err)
		}
	}
	var failure error
	for _, m := range mounts {
		dir, sub, _ := e.locate(m.Target)
		v := e.kept[m.Target]
		marked := dir != "" && e.keeper.Enclosed(dir, sub)
		refill := marked && v.Next
		newlyProtected := !marked && dir != "" && e.protects(e.instance, m.Target)
		if refill || newlyProtected {
			if failure == nil { // or a volume that stays would hide the directories below it
				failure = e.enclose(ctx, v, m.Target, dir, sub)
				if failure != nil && (v.Name == "" || ctx.Err() != nil) {
					return fmt.Errorf("set up %s in the protected data: %w", m.Target, failure)
				}
			}
			if failure == nil {
				marked = true
			} else if v.Name != "" {
				v.Problem = clip(failure.Error(), workload.MaxFailureLine)
				e.kept[m.Target] = v
			}
		}
		if !marked && v.Name == "" {
			var err error
			if marked, err = e.keepVisible(ctx, m.Target); err != nil {
				return fmt.Errorf("keep the files in %s: %w", m.Target, err)
			}
		}
		if marked {
			e.enclosed = append(e.enclosed, m.Target)
		}
	}
	return nil
}

// keepVisible reports whether a target must get no new volume, because that would hide files which the service has
// written to a volume above it. That happens when an update of the image adds a VOLUME. Data above it is marked, so that
// the files stay visible in later apps too.
func (e *enclosure) keepVisible(ctx context.Context, target string) (bool, error) {
	declaredInFile := slices.ContainsFunc(e.spec.Mounts, func(m podman.Mount) bool { return m.Target == target })
	isUpdate := e.instance.Revision > max(e.instance.FirstRevision, 1)
	if declaredInFile || !isUpdate {
		return false, nil
	}
	hasFiles := func(dir string) bool {
		empty, err := e.isEmpty(dir)
		return err == nil && !empty
	}

	dir, sub, above := e.locate(target)
	parent := ""
	for other := range e.kept {
		if workload.PathWithin(target, other) && len(other) > max(len(parent), len(above.Target)) {
			parent = other
		}
	}
	if v := e.kept[parent]; parent != "" {
		return v.Written && hasFiles(path.Join(e.dirs[v.Name], strings.TrimPrefix(target, parent))), nil
	}
	if dir == "" || !hasFiles(path.Join(dir, sub)) {
		return false, nil
	}
	return true, e.keeper.Enclose(ctx, "", dir, sub, false)
}

// locate returns where the data above a target has that path on the node. dir is empty if there is no such data.
func (e *enclosure) locate(target string) (dir, sub string, above workload.Mount) {
	i := e.instance
	above, ok := i.Spec.DataAbove(target)
	if !ok {
		return "", "", above
	}
	dir = above.Source
	if above.Type == workload.MountVolume {
		v := i.Volumes[above.Source]
		dir = cmp.Or(v.Bound(), e.dirs[workload.VolumeName(i.App, above.Source, v)])
	}
	subpath := path.Join(above.Subpath, strings.TrimPrefix(target, above.Target))
	return cmp.Or(i.Homes[above.Source].Dir, dir), subpath, above
}

// enclose copies the slot's volume, or else the image's files.
func (e *enclosure) enclose(ctx context.Context, v AnonymousVolume, target, dir, sub string) error {
	if err := e.seed(ctx); err != nil {
		return err
	}
	volume := cmp.Or(v.Name, e.seeds[target])
	if volume == "" {
		return fmt.Errorf("no volume was created for %s", target)
	}
	return e.keeper.Enclose(ctx, volume, dir, sub, v.Name != "")
}

// seed initializes a container that never starts. Podman then gives new volumes, also the one above, the
// image's files and owners.
func (e *enclosure) seed(ctx context.Context) error {
	if e.seeds != nil {
		return nil
	}
	e.seeds = map[string]string{}
	s := e.spec
	id, err := e.opts.Podman.Create(ctx, podman.Spec{
		Name:        e.seedName(),
		Image:       s.Image,
		Command:     s.Command,
		Entrypoint:  s.Entrypoint,
		Env:         s.Env,
		User:        s.User,
		WorkDir:     s.WorkDir,
		Mounts:      s.Mounts,
		NetworkMode: "none",
		LogDriver:   "none",
		Labels:      map[string]string{workload.LabelCluster: e.opts.Cluster, workload.LabelApp: e.instance.App, labelOneOff: e.id},
	})
	if err != nil {
		return err
	}
	if err := e.opts.Podman.Init(ctx, id); err != nil {
		return err
	}
	c, err := e.opts.Podman.Inspect(ctx, id)
	maps.Copy(e.seeds, c.VolumeAt)
	return err
}

func (e *enclosure) seedName() string { return e.instance.ID + "-seed" }

func (e *enclosure) removeSeeds(ctx context.Context) {
	if e.seeds == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), operationTimeout)
	defer cancel()
	// If this fails, the next attempt or daemon tries again.
	if err := e.opts.Podman.Remove(ctx, e.seedName(), true, true); err != nil {
		e.opts.Logger.Warn("cannot remove a temporary container", "container", e.seedName(), "error", err)
	}
}
