package podman

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"time"
)

// access is the owner and mode of a directory.
type access struct {
	uid, gid int
	mode     int64
}

func accessOf(dir string) (access, error) {
	info, err := os.Lstat(dir)
	if err != nil {
		return access{}, err
	}
	h, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return access{}, err
	}
	return access{uid: h.Uid, gid: h.Gid, mode: h.Mode & 0o7777}, nil
}

// with returns a with the Mode and Group of a volume's mount.
func (a access) with(m Mount) access {
	return access{uid: a.uid, gid: cmp.Or(m.Group, a.gid), mode: a.mode | int64(m.Mode)}
}

// InitVolumes is like Init, and then applies the Mode and Group of the given mounts to the roots of their volumes. A
// mount's Source, if set, is the directory that the container has at its Target. Read-only mounts, subpaths and volumes
// on file servers are skipped.
//
// Podman resets the owner and mode of an empty volume when it initializes a container. With keep, they are restored.
func (e *Engine) InitVolumes(ctx context.Context, id string, mounts []Mount, keep bool) error {
	c, err := e.Inspect(ctx, id)
	if err != nil {
		return err
	}
	dirs := map[string]string{}
	given := map[string]Mount{}
	before := map[string]access{}
	for target, name := range c.VolumeAt {
		v, err := fetch(ctx, e, request{
			op:      "inspect volume " + name,
			path:    "/volumes/%s/json",
			values:  []string{name},
			missing: ErrVolumeNotFound,
		}, decodeVolume)
		if err != nil {
			return err
		}
		dirs[target] = v.localDir()
	}
	for _, m := range mounts {
		given[m.Target] = m
		dirs[m.Target] = cmp.Or(m.Source, dirs[m.Target])
		if m.ReadOnly || m.Subpath != "" {
			delete(dirs, m.Target)
		}
	}
	for target, dir := range dirs {
		if a, err := accessOf(dir); err == nil && keep {
			before[target] = a
		}
	}
	if err := e.Init(ctx, id); err != nil {
		return err
	}
	for target, dir := range dirs {
		now, unknown := accessOf(dir)
		want, kept := before[target]
		if !kept {
			want = now
		}
		if want = want.with(given[target]); unknown == nil && want != now {
			err = errors.Join(err, e.setAccess(ctx, id, target, want))
		}
	}
	return err
}

// setAccess changes a directory in a container by copying an archive over it. This process may lack the
// rights to do so itself.
func (e *Engine) setAccess(ctx context.Context, id, dir string, a access) error {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	header := &tar.Header{Typeflag: tar.TypeDir, Name: "./", Uid: a.uid, Gid: a.gid, Mode: a.mode, ModTime: time.Now()}
	if err := errors.Join(w.WriteHeader(header), w.Close()); err != nil {
		return fmt.Errorf("set the owner and mode of %s: %w", dir, err)
	}
	return e.ask(ctx, request{
		op:      "set the owner and mode of " + dir,
		method:  http.MethodPut,
		path:    "/containers/%s/archive",
		values:  []string{id},
		query:   url.Values{"path": {dir}, "copyUIDGID": {"false"}},
		archive: archive.Bytes(),
	})
}

// localDir returns the directory with the volume's files, or "" if it is on another device. A dead file server would
// block the caller.
func (v Volume) localDir() string {
	switch {
	case v.Options["o"] == "bind":
		return v.Options["device"]
	case v.Options["device"] != "":
		return ""
	}
	return v.Mountpoint
}
