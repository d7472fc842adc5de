package podman

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
)

// provideSubpath creates the directory that m mounts, unless it exists. It belongs to the container's user.
//
// The volume may be on a file server, or not writable for this process. So Podman creates the directory, by copying an
// empty archive into a container that mounts the whole volume and never starts.
func (e *Engine) provideSubpath(ctx context.Context, s Spec, m Mount) error {
	helper := s.Name + "-subpath"
	remove := func() error { return unless(e.Remove(context.WithoutCancel(ctx), helper, true, true), ErrNotFound) }
	if err := remove(); err != nil { // a power cut may have left it
		return err
	}
	v, err := fetch(ctx, e, request{
		op:      "inspect the volume",
		path:    "/volumes/%s/json",
		values:  []string{m.Source},
		missing: ErrVolumeNotFound,
	}, decodeVolume)
	if err != nil {
		return unless(err, ErrVolumeNotFound) // Podman decides about a missing volume
	}
	if found, err := v.contains(m.Subpath); found || err != nil {
		return err
	}
	const target = "/.piccolo-volume"
	id, err := e.Create(ctx, Spec{
		Name: helper, Image: s.Image, User: s.User, Entrypoint: []string{"none"}, NetworkMode: "none",
		Mounts: []Mount{{Type: MountVolume, Source: m.Source, Target: target, NoCopy: true}},
	})
	if err == nil {
		err = e.ask(ctx, request{
			op: "create the directory", method: http.MethodPut, path: "/containers/%s/archive", values: []string{id},
			query: url.Values{"path": {path.Join(target, m.Subpath)}},
		})
	}
	if err != nil && strings.Contains(err.Error(), "exists but is not a directory") { // Podman has no code for this
		err = nil
	} else if err == nil && v.localDir() != "" {
		if a, unknown := accessOf(path.Join(v.localDir(), m.Subpath)); unknown == nil && a.with(m) != a {
			err = e.setAccess(ctx, id, path.Join(target, m.Subpath), a.with(m))
		}
	}
	return errors.Join(err, remove())
}

// contains reports whether subpath is known to exist. It returns an error if the path leads out of the volume.
func (v Volume) contains(subpath string) (bool, error) {
	root, err := os.OpenRoot(v.localDir())
	if err != nil { // Podman may still have access
		return false, nil
	}
	defer root.Close()
	_, err = root.Stat(subpath)
	if err == nil || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return err == nil, nil
	}
	return false, fmt.Errorf("%w; remove the file or symbolic link that is in its way", errors.Unwrap(err))
}
