package compose

import (
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// Past is what a cluster knows about the files of an app.
type Past struct {
	// Services has the name, mounts, secrets and configs of each service, from the latest revision that has it.
	Services []workload.Service
	// Current maps each host path that the latest revision writes to the secret that fills it, or to "".
	Current map[string]string
	// Paths lists the host paths of the app's data, even if the app was removed.
	Paths []string
	// InPlace keeps relative paths as host paths, as for a project that is on a node. It has no effect on an app whose
	// project files are already in the cluster.
	InPlace bool
	// Layers means that the caller supports Result.Layered.
	Layers bool
	// Partial means that the project may lack the read-only paths that were uploaded before, as a file in the console's
	// editor does. Their services keep those uploads.
	Partial bool
	// Stored, if set, returns the name under which the cluster already has this content of one of the app's secrets, or
	// "".
	Stored func(secret string, content []byte) string `json:"-"`
}

// space decides where the project's paths are on the nodes. Its paths are relative to the project directory.
type space struct {
	Past
	// onHost lists the paths that remain host paths, and writes the other ones that services write to.
	onHost, writes []string
	// roots lists the paths that have their own name in the app's space.
	roots []string
	// fills has, by root, the name of the secret with its first contents, or "".
	fills map[string]string
	// left has the reason for each path that remains a host path because it cannot be uploaded.
	left map[string]error
}

// use is a mount of a project path.
type use struct {
	types.ServiceVolumeConfig
	service, rel string
	// single means that the service has one instance.
	single bool
}

// ownName returns the name of a project path in the app's space, which is flat; see workload.IsOwnPath.
func ownName(rel string) string {
	if rel == "." {
		return "+"
	}
	return strings.NewReplacer("%", "%25", "+", "%2B", "/", "+").Replace(rel)
}

// projectPath is the inverse of ownName.
func projectPath(name string) string {
	return path.Join(".", strings.NewReplacer("%25", "%", "%2B", "+", "+", "/").Replace(name))
}

func inside(rel, dir string) bool { return dir == "." || workload.PathWithin(rel, dir) }

// below returns the path of rel in dir, which contains it.
func below(rel, dir string) string { return path.Clean(strings.TrimPrefix(rel+"/", dir+"/")) }

// relative returns the path of a bind mount's source in the project, or "".
func (p *project) relative(source string) string {
	rel := display(source, p.dir)
	inProject := rel != source &&
		p.dir != "/" &&
		!onEveryBoard(source) &&
		!workload.PathWithin(source, workload.AppsDir)
	return only(inProject, rel)
}

// planSpace sets p.space if the project's files must come along.
func (p *project) planSpace() {
	var uses []use
	var absolute []string
	for name, s := range p.compose.Services {
		for _, v := range s.Volumes {
			if rel := p.relative(clean(v.Source)); v.Type == types.VolumeTypeBind && rel != "" {
				single := s.GetScale() == 1 && (s.Deploy == nil || s.Deploy.Mode != string(workload.ModeGlobal))
				uses = append(uses, use{ServiceVolumeConfig: v, service: p.names[name], rel: rel, single: single})
			} else {
				absolute = append(absolute, clean(v.Source))
			}
		}
	}
	if p.past == nil || len(uses) == 0 || len(p.errors) > 0 {
		return
	}
	sp := &space{Past: p.fromDeployed(p.past(p.app.Name)), fills: map[string]string{}, left: map[string]error{}}
	for _, kept := range slices.AppendSeq(slices.Clone(sp.Paths), maps.Keys(sp.Current)) {
		if rest, ok := strings.CutPrefix(kept, workload.OwnPath(p.app.Name, "")); ok {
			name, _, _ := strings.Cut(rest, "/")
			sp.roots = append(sp.roots, projectPath(name))
		}
	}
	uploaded := func(s workload.Service) bool {
		return slices.ContainsFunc(s.Spec.Secrets, workload.SecretUse.FromProject)
	}
	if sp.InPlace && len(sp.roots) == 0 && !slices.ContainsFunc(sp.Services, uploaded) {
		return
	}
	for _, u := range uses {
		if sp.root(u.rel) == "" && sp.wasOnHost(u.service, clean(u.Target), u.rel, absolute) {
			sp.onHost = append(sp.onHost, u.rel)
		}
	}
	// Parents first.
	lean.SortFunc(uses, func(a, b use) int { return len(path.Join("/", a.rel)) - len(path.Join("/", b.rel)) })
	kept := slices.Clip(sp.roots)
	sp.addRoots(uses)
	for _, u := range uses {
		related := func(rel string) bool { return inside(rel, u.rel) || inside(u.rel, rel) }
		inCluster := slices.ContainsFunc(kept, related) || slices.ContainsFunc(uses, func(o use) bool {
			return related(o.rel) && sp.wasUploaded(o.service, clean(o.Target)) && (o.rel == u.rel || !p.isConfig(o))
		})
		if !inCluster && !sp.staysOnHost(u.rel) {
			if err := p.obstacle(sp, u); errors.Is(err, errTooLarge) || errors.Is(err, errLeaves) {
				sp.left[u.rel] = err
			}
		}
	}
	sp.onHost = slices.AppendSeq(sp.onHost, maps.Keys(sp.left))
	sp.roots = kept
	sp.writes = nil
	sp.addRoots(uses)
	p.space = sp
}

// addRoots adds the paths that services write to in the app's space. Parents must come first.
func (sp *space) addRoots(uses []use) {
	sp.roots = slices.Clone(sp.roots)
	for _, u := range uses {
		if u.ReadOnly || sp.staysOnHost(u.rel) {
			continue
		}
		sp.writes = append(sp.writes, u.rel)
		if sp.root(u.rel) == "" {
			sp.roots = append(sp.roots, u.rel)
		}
	}
	slices.Sort(sp.roots)
	sp.roots = slices.Compact(sp.roots)
}

// isConfig reports whether a mount is uploaded as a config.
func (p *project) isConfig(u use) bool {
	info, err := p.folder.stat(clean(u.Source))
	return u.ReadOnly && err == nil && info.Mode().IsRegular() && info.Size() <= workload.MaxFileBytes
}

// obstacle returns the error that uploading a path would give.
func (p *project) obstacle(sp *space, u use) error {
	info, err := p.folder.stat(clean(u.Source))
	switch {
	case err != nil, p.isConfig(u), sp.isWritten(u.rel) && (u.ReadOnly || sp.root(u.rel) != u.rel): // its root decides
		return nil
	case u.ReadOnly && !info.IsDir():
		return only(info.Mode().IsRegular(), errTooLarge)
	case u.ReadOnly && sp.Layers:
		_, err = archive{p.dir, u.rel, sp.nested(u.rel), normalize}.layeredSize()
		return err
	case u.ReadOnly:
		_, err = archive{p.dir, u.rel, sp.nested(u.rel), normalize}.secret()
		return err
	}
	files := archive{p.dir, u.rel, sp.nested(u.rel), p.ownership(u.rel)}
	if _, err = files.secret(); errors.Is(err, errTooLarge) && p.folder == "" && u.single {
		_, err = files.importSize()
	}
	return err
}

// isLeftOver reports whether a node has data at a path in the app's space that the latest revision does not write to.
func (sp *space) isLeftOver(own string) bool {
	within := func(path string) bool { return workload.PathWithin(path, own) }
	return slices.ContainsFunc(sp.Paths, within) && !slices.ContainsFunc(slices.Collect(maps.Keys(sp.Current)), within)
}

// awaited reports whether a node must not create a host path, because an earlier deploy left its files to the user.
func (sp *space) awaited(service, target, rel string) bool {
	return slices.ContainsFunc(sp.Services, func(s workload.Service) bool {
		return slices.ContainsFunc(s.Spec.Mounts, func(m workload.Mount) bool {
			if m.Type != workload.MountBind || m.CreatePath {
				return false
			}
			sameMount := s.Name == service && m.Target == target
			return strings.HasSuffix(m.Source, "/"+rel) || sameMount
		})
	})
}

// wasOnHost reports whether an earlier deploy, perhaps from another directory, has made rel a host path. The paths in
// absolute are known to be something else.
func (sp *space) wasOnHost(service, target, rel string, absolute []string) bool {
	other := func(hostPath string) bool {
		return workload.PathWithin(hostPath, workload.AppsDir) ||
			onEveryBoard(hostPath) ||
			slices.Contains(absolute, hostPath)
	}
	paths := slices.Clone(sp.Paths)
	for _, s := range sp.Services {
		for _, m := range s.Spec.Mounts {
			if m.Type != workload.MountBind || workload.PathWithin(m.Source, workload.AppsDir) {
				continue
			}
			if s.Name == service && m.Target == target && (!m.ReadOnly || rel == ".") {
				return true
			}
			paths = append(paths, m.Source)
		}
	}
	return slices.ContainsFunc(paths, func(hostPath string) bool {
		return !other(hostPath) && strings.HasSuffix(hostPath, "/"+rel)
	})
}

func (sp *space) staysOnHost(rel string) bool {
	overlaps := func(o string) bool { return inside(rel, o) || inside(o, rel) }
	return sp.root(rel) == "" && slices.ContainsFunc(sp.onHost, overlaps)
}

// root returns the innermost root that contains rel, or "".
func (sp *space) root(rel string) (found string) {
	for _, root := range sp.roots {
		if inside(rel, root) && (found == "" || inside(root, found)) {
			found = root
		}
	}
	return found
}

// isWritten reports whether a service writes to rel, or to a part of it in the same root.
func (sp *space) isWritten(rel string) bool {
	return slices.ContainsFunc(sp.writes, func(w string) bool {
		return inside(rel, w) || inside(w, rel) && sp.root(w) == sp.root(rel)
	})
}

// nested returns the roots in use below rel. A container that mounts rel must mount them too.
func (sp *space) nested(rel string) []string {
	return slices.DeleteFunc(slices.Clone(sp.roots), func(root string) bool {
		return root == rel || !inside(root, rel) || !sp.isWritten(root)
	})
}

// wasUploaded reports whether a service got the files at target from the cluster.
func (sp *space) wasUploaded(service, target string) bool {
	return slices.ContainsFunc(sp.Services, func(s workload.Service) bool {
		atTarget := func(u workload.SecretUse) bool { return u.Target == target }
		return s.Name == service && slices.ContainsFunc(slices.Concat(s.Spec.Secrets, s.Spec.Configs), atTarget)
	})
}
