package container

import (
	"cmp"
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// findMount sets Source and Target for a copy if the container is not running, or is about to stop. It follows the
// plan, because such a container may still name an earlier location of its data.
func (j *job) findMount(
	ctx context.Context, engine *podman.Engine, plan []workload.Instance, c podman.Container,
) error {
	at := slices.IndexFunc(plan, func(i workload.Instance) bool { return i.ID == c.Labels[workload.LabelInstance] })
	j.Source = ""
	j.Target = ""
	plannedToStop := at >= 0 && plan[at].Stopped
	running := c.PID != 0 && !plannedToStop
	if j.Port != 0 || running {
		return nil
	}
	if at < 0 {
		return api.Conflictf("the container is being removed")
	}
	i := plan[at]
	file := cmp.Or(j.Read, j.Write)
	m, volume := mountOf(i, c, path.Clean(file))
	switch {
	case i.Wait != "":
		return api.Conflictf("the service is waiting: %s", i.Wait).WithHint("try again later")
	case m.Target == "" || m.Type == workload.MountTmpfs:
		return api.Conflictf("the container is not running, and %s is not in one of its volumes or bind mounts", file).
			WithHint("run `piccolo app start %s` first", i.App)
	case m.ReadOnly && j.Write != "":
		return api.Conflictf("cannot write %s: %s is mounted read-only", file, m.Target)
	}
	dir := cmp.Or(i.Homes[m.Source].Dir, m.Source)
	if m.Type == workload.MountVolume && i.Homes[m.Source].Dir == "" {
		all, err := engine.Volumes(ctx)
		if err != nil {
			return err
		}
		n := slices.IndexFunc(all, func(v podman.Volume) bool { return v.Name == volume })
		if n < 0 || all[n].Driver != "local" || all[n].Options["device"]+all[n].Options["type"] != "" {
			return api.Conflictf("the volume at %s is mounted only while the service runs", m.Target).
				WithHint("run `piccolo app start %s` first", i.App)
		}
		dir = all[n].Mountpoint
	}
	dir, err := filepath.EvalSymlinks(dir)
	if err == nil && m.Subpath != "" {
		dir, err = securejoin.SecureJoin(dir, m.Subpath)
	}
	clean := path.Clean(file)
	if last := file[strings.LastIndex(file, "/"):]; last == "/" || last == "/." { // these have a meaning for a copy
		clean += last
	}
	if j.Read != "" {
		j.Read = clean
	} else {
		j.Write = clean
	}
	j.Source = dir
	j.Target = m.Target
	return explain("open", m.Target, err)
}

// mountOf returns the innermost mount that contains a file, and the name of its Podman volume.
func mountOf(i workload.Instance, c podman.Container, file string) (found workload.Mount, volume string) {
	mounts := slices.Clone(i.Spec.Mounts)
	for target := range c.VolumeAt { // includes those of the image
		mounts = append(mounts, workload.Mount{Type: workload.MountVolume, Target: target})
	}
	for _, u := range slices.Concat(i.Spec.Secrets, i.Spec.Configs) { // they hide what is below them
		mounts = append(mounts, workload.Mount{Type: workload.MountTmpfs, Target: u.Target})
	}
	for _, m := range mounts {
		if m.Step == 0 && len(m.Target) > len(found.Target) && workload.PathWithin(file, m.Target) {
			found = m
		}
	}
	if found.Source == "" {
		return found, c.VolumeAt[found.Target]
	}
	return found, workload.VolumeName(i.App, found.Source, i.Volumes[found.Source])
}

// mounted returns the files that a container has at target. source has no symlinks. New files get its owner.
func mounted(source, target string) (tree, error) {
	t := tree{top: source, at: target}
	info, err := os.Lstat(source)
	if err != nil {
		return t, err
	}
	if !info.IsDir() {
		t.top = filepath.Dir(source)
		t.as = filepath.Base(source)
	}
	dir, err := os.Open(t.top)
	if err != nil {
		return t, err
	}
	defer dir.Close()
	pinned := "/proc/self/fd/" + strconv.Itoa(int(dir.Fd()))
	if actual, _ := os.Readlink(pinned); actual != t.top || info.Mode()&os.ModeSymlink != 0 {
		return t, api.Conflictf("%s has just been moved, or replaced by a symbolic link", target)
	}
	root, err := os.OpenRoot(pinned)
	t.open = func(dir string) (*os.Root, error) { return root.OpenRoot("." + dir) }
	owner := info.Sys().(*syscall.Stat_t)
	t.uid, t.gid = int(owner.Uid), int(owner.Gid)
	return t, err
}
