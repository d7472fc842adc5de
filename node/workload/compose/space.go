package compose

import (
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
	// Convert gives up the host paths that earlier deploys have made of project paths; see Result.Conversions.
	Convert bool
	// InChildren means that the app runs in child clusters, where host paths cannot be converted.
	InChildren bool
	// Layers means that the caller supports Result.Layered.
	Layers bool
	// Copied means that the caller copies the writable paths to the nodes itself, whatever their size. Load does not
	// read them; see Writable.ListCopied.
	Copied bool
	// Partial means that the project may lack the read-only paths that were uploaded before, as a file in the console's
	// editor does. Their services keep those uploads.
	Partial bool
	// Stored, if set, returns the name under which the cluster already has this content of one of the app's secrets, or
	// "".
	Stored func(secret string, content []byte) string `json:"-"`
	// Includes, if set, reports whether a secret with a directory already has all the files of an archive.
	Includes func(secret string, archive []byte) bool `json:"-"`
}

// space decides where the project's paths are on the nodes. Its paths are relative to the project directory.
type space struct {
	Past
	// onHost lists the paths that earlier deploys have made host paths, and writes the other ones that services write
	// to.
	onHost, writes []string
	// absolute lists the sources in the project directory that the files spell as absolute paths, and so are host paths.
	absolute []string
	// converted lists the paths that Convert takes from the host.
	converted []string
	// roots lists the paths that have their own name in the app's space.
	roots []string
	// fills has, by root, the name of the secret with its first contents, or "".
	fills map[string]string
}

// use is a mount of a project path.
type use struct {
	types.ServiceVolumeConfig
	service, rel string
	// absolute means that the file spells the source as an absolute path.
	absolute bool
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

// ProjectPath returns the path in an app's project for which the source of a bind mount stands, or "" for a host path.
func ProjectPath(app, source string) string {
	rest, ok := strings.CutPrefix(source, workload.OwnPath(app, ""))
	if !ok {
		return ""
	}
	name, inner, _ := strings.Cut(rest, "/")
	return path.Join(projectPath(name), inner)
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
	var outside []string
	for name, s := range p.compose.Services {
		for _, v := range s.Volumes {
			if rel := p.relative(clean(v.Source)); v.Type == types.VolumeTypeBind && rel != "" {
				absolute := p.isSpelledAbsolute(name, v)
				uses = append(uses, use{ServiceVolumeConfig: v, service: p.names[name], rel: rel, absolute: absolute})
			} else {
				outside = append(outside, clean(v.Source))
			}
		}
	}
	if p.past == nil || len(uses) == 0 || len(p.errors) > 0 {
		return
	}
	sp := &space{Past: p.fromDeployed(p.past(p.app.Name)), fills: map[string]string{}}
	for _, kept := range slices.AppendSeq(slices.Clone(sp.Paths), maps.Keys(sp.Current)) {
		if rest, ok := strings.CutPrefix(kept, workload.OwnPath(p.app.Name, "")); ok {
			name, _, _ := strings.Cut(rest, "/")
			sp.roots = append(sp.roots, projectPath(name))
		}
	}
	// Parents first.
	lean.SortFunc(uses, func(a, b use) int { return len(path.Join("/", a.rel)) - len(path.Join("/", b.rel)) })
	uses = sp.takeAbsolute(uses)
	p.findHostPaths(sp, uses, slices.Concat(outside, sp.absolute))
	sp.addRoots(uses)
	p.space = sp
}

// takeAbsolute sets sp.absolute, and returns the other uses. A path that the cluster already has stays there, however
// it is spelled.
func (sp *space) takeAbsolute(uses []use) (others []use) {
	for _, u := range uses {
		comesAlong := slices.ContainsFunc(uses, func(o use) bool {
			return o.rel == u.rel && (!o.absolute || sp.wasUploaded(o.service, clean(o.Target)))
		})
		if comesAlong || sp.root(u.rel) != "" {
			others = append(others, u)
		} else {
			sp.absolute = append(sp.absolute, clean(u.Source))
		}
	}
	return others
}

// addRoots adds the paths that services write to in the app's space. Parents must come first.
func (sp *space) addRoots(uses []use) {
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

// isLeftOver reports whether a node has data at a path in the app's space that the latest revision does not write to.
func (sp *space) isLeftOver(own string) bool {
	within := func(path string) bool { return workload.PathWithin(path, own) }
	return slices.ContainsFunc(sp.Paths, within) && !slices.ContainsFunc(slices.Collect(maps.Keys(sp.Current)), within)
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
