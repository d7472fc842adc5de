package runner

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// scratchPrefix begins the name of a scratch volume. It is followed by the ID of its instance, "_" and Mount.Scratch.
const scratchPrefix = "piccolo_scratch_"

func isScratch(volume string) bool { return strings.HasPrefix(volume, scratchPrefix) }

func hasScratch(s workload.ContainerSpec) bool {
	return slices.ContainsFunc(s.Mounts, func(m workload.Mount) bool { return m.Scratch != "" })
}

// withShared returns i without what only its steps mount, and with the names of the volumes that it shares with other
// containers. Scratch volumes belong to the instance that owns the network. A step also gets its service's
// anonymous ones.
func (w *Runner) withShared(ctx context.Context, i workload.Instance, network string) (_ workload.Instance, err error) {
	i.Spec = i.Spec.Only(0)
	var service, lender podman.Container
	if id := i.Spec.Labels[labelStepOf]; id != "" {
		service, err = w.opts.Podman.Inspect(ctx, id)
	}
	if err == nil && network != "" && hasScratch(i.Spec) {
		lender, err = w.opts.Podman.Inspect(ctx, network)
	}
	owner := cmp.Or(lender.Labels[workload.LabelInstance], service.Labels[workload.LabelInstance], i.ID)
	anonymous := anonymousOf(&service, workload.Instance{})
	volumes := map[string]workload.Volume{}
	for n, m := range i.Spec.Mounts {
		if err != nil || m.Type != workload.MountVolume {
			continue
		}
		name := anonymous[m.Target]
		if m.Scratch != "" {
			name = scratchPrefix + owner + "_" + m.Scratch
			_, err = w.opts.Podman.EnsureVolume(ctx, volumeOf(w.opts.Cluster, i.App, name, workload.Volume{Name: name}))
		}
		if m.Source != "" {
			volumes[m.Source] = i.Volumes[m.Source]
		} else if name != "" {
			i.Spec.Mounts[n].Source = name
			volumes[name] = workload.Volume{Name: name}
		}
	}
	i.Volumes = volumes
	return i, err
}

// sweepScratch deletes the scratch volumes of the instances that have left the node.
func (w *Runner) sweepScratch(volumes []podman.Volume) {
	for _, v := range volumes {
		owns := func(u *unit) bool { return strings.HasPrefix(v.Name, scratchPrefix+u.id+"_") }
		if !isScratch(v.Name) || !w.planned || w.older || slices.ContainsFunc(w.order, owns) {
			continue
		}
		w.operations.Go(func() { // the next survey repeats it
			if err := w.opts.Podman.RemoveVolume(w.ctx, v.Name); err != nil && !errors.Is(err, podman.ErrInUse) {
				w.opts.Logger.Debug("cannot remove volume", "volume", v.Name, "error", err)
			}
		})
	}
}

// initVolumes sets the modes and groups of a container's volumes before its start, and keeps those that steps have set.
func (w *Runner) initVolumes(ctx context.Context, id string, i workload.Instance) error {
	keep := len(i.Spec.PreStart) > 0 || i.Spec.Labels[labelStepOf] != ""
	if !keep && !slices.ContainsFunc(i.Spec.Mounts, workload.Mount.Shared) {
		return nil
	}
	var all []podman.Mount
	for _, m := range i.Spec.Only(0).Mounts {
		if m.Type == workload.MountVolume {
			all = append(all, podman.Mount{
				Source:   i.Homes[m.Source].Dir,
				Target:   m.Target,
				ReadOnly: m.ReadOnly,
				Subpath:  m.Subpath,
				Mode:     m.Mode,
				Group:    m.Group,
			})
		}
	}
	return w.opts.Podman.InitVolumes(ctx, id, all, keep)
}
