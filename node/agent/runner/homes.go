package runner

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// rehomed is the reason for recreating a container whose data was moved or replaced.
const rehomed = "its data has changed; recreating the container"

// homePrefix begins the names of the volumes that bind the directory of a home.
const homePrefix = "piccolo_home_"

func isHome(volume string) bool { return strings.HasPrefix(volume, homePrefix) }

// mayMarkOutdated reports whether the unit has a container whose mounts should be compared with the plan: the plan is
// the latest and wants the unit to run, and the container is not outdated already.
func (w *Runner) mayMarkOutdated(u *unit) bool {
	if u.want == nil || u.ctr == nil {
		return false
	}
	return !u.want.Stopped && !w.older && u.outdated == ""
}

// compareHomes marks a container as outdated if it mounts other directories than the plan says. A stale plan may name
// an earlier location of the data, so it changes nothing. A stopped unit keeps its container until it may run again.
func (w *Runner) compareHomes(u *unit) {
	if !w.mayMarkOutdated(u) || u.ctr.Labels == nil {
		return
	}
	if u.ctr.Labels[workload.LabelHomes] != u.want.HomesMark() {
		u.outdated = rehomed
	}
}

// withHomes returns i with the directories of its Homes in place of the volumes and host paths that they override.
//
// A volume becomes a bind mount, because Podman resets the owner of a volume on its first use on each node. Only an
// empty directory, which gets the image's files, and a subpath, which Podman must resolve, need a volume that binds it.
func (w *Runner) withHomes(ctx context.Context, i workload.Instance) (workload.Instance, error) {
	if len(i.Homes) == 0 {
		return i, nil
	}
	volumes := map[string]workload.Volume{}
	maps.Copy(volumes, i.Volumes)
	i.Spec.Mounts = slices.Clone(i.Spec.Mounts)
	i.Volumes = volumes
	for n, m := range i.Spec.Mounts {
		h := i.Homes[m.Source]
		if h.Dir == "" {
			continue
		}
		empty, err := w.isEmpty(h.Dir)
		switch {
		case m.Type == workload.MountBind:
			m.Source = h.Dir
			m.CreatePath = false
		case err != nil:
			return i, err
		case empty || m.Subpath != "":
			name, err := w.homeVolume(ctx, h)
			if err != nil {
				return i, err
			}
			i.Volumes[m.Source] = workload.Volume{Name: name, External: true}
		default:
			m = workload.Mount{
				Type:     workload.MountBind,
				Source:   h.Dir,
				Target:   m.Target,
				ReadOnly: m.ReadOnly,
				SELinux:  "z",
			}
		}
		i.Spec.Mounts[n] = m
	}
	return i, nil
}

// homeVolume returns the name of a volume that binds a home. It passes over those that were unmounted outside Podman.
func (w *Runner) homeVolume(ctx context.Context, h workload.MountHome) (name string, err error) {
	const attempts = 8
	name = fmt.Sprintf("%s%.8x", homePrefix, sha256.Sum256(fmt.Append(nil, h)))
	for range attempts {
		v := podman.Volume{Name: name, Options: map[string]string{"type": "none", "o": "bind", "device": h.Dir}}
		if _, err := w.opts.Podman.EnsureVolume(ctx, v); err != nil {
			return "", err
		}
		if err = w.checkHomeVolumes(ctx, []string{name}); err == nil {
			return name, nil
		}
		name += "_"
	}
	return "", err
}

// checkHomeVolumes returns an error if Podman counts one of a container's home volumes as mounted although it is not.
// Podman would not mount it again, and would start the container on the empty directory below.
func (w *Runner) checkHomeVolumes(ctx context.Context, mounted []string) error {
	if !slices.ContainsFunc(mounted, isHome) {
		return nil
	}
	volumes, err := w.opts.Podman.Volumes(ctx)
	for _, v := range volumes {
		if err == nil && isHome(v.Name) && v.MountCount > 0 && slices.Contains(mounted, v.Name) {
			err = w.opts.Paths.CheckBound(v.Options["device"], v.Mountpoint)
		}
	}
	return err
}

// sweepHomeVolumes removes the home volumes that no container uses; Podman refuses to remove the others. It skips a
// volume whose mount point has files, because Podman would delete them.
func (w *Runner) sweepHomeVolumes(ctx context.Context, volumes []podman.Volume) {
	if !w.homing.TryLock() { // another survey follows the creation
		return
	}
	defer w.homing.Unlock()
	for _, v := range volumes {
		if !isHome(v.Name) {
			continue
		}
		if empty, _ := w.isEmpty(v.Mountpoint); !empty {
			continue
		}
		if err := w.opts.Podman.RemoveVolume(ctx, v.Name); err != nil && !errors.Is(err, podman.ErrInUse) {
			w.opts.Logger.Debug("cannot remove volume", "volume", v.Name, "error", err)
		}
	}
}

func (w *Runner) isEmpty(dir string) (bool, error) {
	return hostpath.Call(w.opts.Paths.Guard(), dir, func() (bool, error) { return isEmpty(dir) })
}

func isEmpty(dir string) (bool, error) {
	f, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer f.Close()
	if _, err = f.Readdirnames(1); errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}
