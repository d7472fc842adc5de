package workload

import (
	"slices"
	"strings"
)

// HoldsData reports whether the mount is a named volume or a writable bind mount of files. System paths, devices and
// sockets are not data.
func (m Mount) HoldsData() bool {
	switch m.Type {
	case MountVolume:
		return m.Source != ""
	case MountBind:
		return !m.ReadOnly && mayHoldData(m.Source)
	}
	return false
}

// UploadDir is the directory, in a master's runtime directory, in which it parses uploaded projects. Until that is
// done, their relative paths are below it.
const UploadDir = "upload"

func mayHoldData(path string) bool {
	if path == "" || PathWithin(path, "/tmp/.X11-unix") || strings.HasSuffix(path, ".sock") {
		return false
	}
	runtime := PathWithin(path, "/run") || PathWithin(path, "/var/run")
	removableDisk := PathWithin(path, "/run/media") // where udisks mounts them
	uploaded := strings.Contains(path, "/"+UploadDir+"/")
	if runtime && !removableDisk && !uploaded {
		return false
	}
	return !OnEveryBoard(path)
}

// PathWithin reports whether path is dir or is below it. Both must be clean. Nothing is within "".
func PathWithin(path, dir string) bool {
	rest, ok := strings.CutPrefix(path, dir)
	if !ok || dir == "" {
		return false
	}
	return rest == "" || rest[0] == '/' || dir == "/"
}

// PathsOverlap reports whether two paths are equal or nested.
func PathsOverlap(a, b string) bool { return PathWithin(a, b) || PathWithin(b, a) }

// HostPath returns the host path of a bind mount or of a volume that binds one. It returns "" for other mounts, for
// floating volumes and for paths that cannot hold data.
func (m Mount) HostPath(volumes map[string]Volume) string {
	path := ""
	if m.Type == MountBind {
		path = m.Source
	} else if v := volumes[m.Source]; len(v.DriverOpts) > 0 && !v.Floating {
		path = v.Bound()
	}
	if path == "" || !mayHoldData(path) {
		return ""
	}
	return path
}

// WrittenPaths returns the host paths of the bind mounts that hold data.
func (s ContainerSpec) WrittenPaths() (paths []string) {
	for _, m := range s.Mounts {
		if m.Type == MountBind && m.HoldsData() && !slices.Contains(paths, m.Source) {
			paths = append(paths, m.Source)
		}
	}
	return paths
}

// Shares maps the mount points of a node's network file systems to their sources, such as "nas:/media".
type Shares map[string]string

// MaxShares limits the Shares in a report.
const MaxShares = 100

// Locate returns the location of a host path on its file server, or "" if the path is local.
func (s Shares) Locate(path string) string {
	point := ""
	for p := range s {
		if PathWithin(path, p) && len(p) > len(point) {
			point = p
		}
	}
	if point == "" {
		return ""
	}
	return strings.TrimSuffix(s[point], "/") + strings.TrimPrefix(path, strings.TrimSuffix(point, "/"))
}

// KeptPath is a host path that a slot has written to on a node. Like a named volume, it outlives its app.
type KeptPath struct {
	App     string `json:"app"`
	Service string `json:"service"`
	Slot    string `json:"slot"`
	Path    string `json:"path"`
}

// Key returns the path's Data.Key.
func (k KeptPath) Key() string { return k.App + ":" + k.Path }

// KeptPaths lists the host paths of one node, oldest first.
type KeptPaths struct {
	Paths []KeptPath `json:"paths"`
}

// MaxKeptPaths limits a node's KeptPaths.
const MaxKeptPaths = 500

// MaxAnonymous limits InstanceStatus.Anonymous.
const MaxAnonymous = 8

// DataAbove returns the writable named volume or bind mount that a path in the container would be part of, if there
// were no anonymous volumes. Its target may be the path itself.
func (s ContainerSpec) DataAbove(target string) (above Mount, ok bool) {
	for _, m := range s.Mounts {
		anonymous := m.Type == MountVolume && m.Source == ""
		if m.Step != 0 || anonymous {
			continue
		}
		if PathWithin(target, m.Target) && len(m.Target) > len(above.Target) {
			above = m
		}
	}
	return above, above.HoldsData() && !above.ReadOnly
}

// ProtectsPath reports whether a path in a service's container is part of data that has copies or backups.
func (a App) ProtectsPath(service, target string) bool {
	s := a.Service(service)
	if s == nil {
		return false
	}
	above, ok := s.Spec.DataAbove(target)
	p := a.Protections[above.Source]
	return ok && (p.Copies != nil || p.Backup.To != "")
}

// AnonymousNote returns the note that a deploy shows for an anonymous volume of a service.
func AnonymousNote(service, target string) string {
	return "service " + service + " keeps " + target + " in an anonymous volume, and stays on its node once it has " +
		"written there; if that is only a cache, set " + DisposableLine(target)
}
