package compose

import (
	"os"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// This file handles the project paths that are host paths, because release 1.0 or an earlier one has deployed them so,
// or because their mount had an absolute source before. They have the service's data, so they stay host paths until the
// user converts them.

// Conversion is a host path that becomes a writable path in the app's own space.
type Conversion struct {
	// Source is the path as in the Compose file, and Name its name in the app's own space.
	Source, Name string
	// From is the host path that has the files now.
	From string
}

// ConvertedPath returns a host path that before writes to, and in whose place after has a project path, or "".
func ConvertedPath(before, after workload.App) string {
	for _, s := range before.Services {
		next := after.Service(s.Name)
		for _, m := range s.Spec.Mounts {
			replacesIt := func(o workload.Mount) bool {
				return o.Target == m.Target && workload.PathWithin(o.Source, workload.AppsDir)
			}
			if isHostPath(m) && m.HoldsData() && next != nil && slices.ContainsFunc(next.Spec.Mounts, replacesIt) {
				return m.Source
			}
		}
	}
	return ""
}

// conversionFailed reports whether the latest revision has converted a host path and was rolled back. The services are
// then on the host path again, and the copy is outdated.
func (p *project) conversionFailed(past Past) bool {
	return ConvertedPath(p.deployed.App, workload.App{Services: past.Services}) != ""
}

// deployedHome is Options.Keep with the deployed revision in the place of the latest.
func (p *project) deployedHome(_, service string) (home Home) {
	if s := p.deployed.App.Service(service); s != nil {
		home = Home{Node: s.Placement.Node, Paths: map[string]string{}}
		for _, m := range s.Spec.Mounts {
			home.Paths[m.Target] = only(isHostPath(m), m.Source)
		}
	}
	return home
}

// findHostPaths decides which uses remain host paths, or converts them. Parents must come first. The paths in others are
// known to be something else.
func (p *project) findHostPaths(sp *space, uses []use, others []string) {
	for _, u := range uses {
		p.ignoreOutdatedCopy(sp, u, others)
	}
	for _, u := range uses {
		from := sp.formerHostPath(u, others)
		switch {
		case from == "", sp.root(u.rel) != "":
		case !sp.Convert:
			sp.onHost = append(sp.onHost, u.rel)
		case u.ReadOnly:
			sp.converted = append(sp.converted, u.rel)
		default:
			p.conversions = append(p.conversions, Conversion{Source: written(u.rel), Name: ownName(u.rel), From: from})
			sp.roots = append(sp.roots, u.rel)
			if sp.Current == nil {
				sp.Current = map[string]string{}
			}
			sp.Current[workload.OwnPath(p.app.Name, ownName(u.rel))] = "" // the copy takes the place of first contents
		}
	}
}

// ignoreOutdatedCopy removes the root that a conversion of u has left if it did not complete. That copy lacks what the
// service has written to the host path since.
func (p *project) ignoreOutdatedCopy(sp *space, u use, others []string) {
	own := workload.OwnPath(p.app.Name, ownName(u.rel))
	from := sp.formerHostPath(u, others)
	if _, inUse := sp.Current[own]; inUse || from == "" || !slices.Contains(sp.roots, u.rel) {
		return
	}
	switch {
	case sp.stillMountsHostPath(u), sp.wasLastMounted(from) && !sp.wasLastMounted(own):
		sp.roots = slices.DeleteFunc(sp.roots, func(root string) bool { return root == u.rel })
	case !sp.wasLastMounted(own): // the app was removed, and with it the revisions that show which one it used last
		f := p.finding(written(u.rel)+" gets the files in the cluster, not those of its former host path "+from,
			"if its conversion was rolled back, mount "+from+" instead", "services", u.service, "volumes", "~"+u.Target)
		f.Warning = true
		p.warn(f)
	}
}

// wasLastMounted reports whether a service mounts source in its latest revision.
func (sp *space) wasLastMounted(source string) bool {
	return slices.ContainsFunc(sp.Services, func(s workload.Service) bool {
		return slices.ContainsFunc(s.Spec.Mounts, func(m workload.Mount) bool { return m.Source == source })
	})
}

// MayBeCopyOf reports whether own is the path in an app's space that the conversion of a host path would have filled.
func MayBeCopyOf(own, hostPath string) bool {
	sameName := strings.HasSuffix(hostPath, "/"+projectPath(path.Base(own)))
	return sameName && workload.PathWithin(own, workload.AppsDir) && !workload.PathWithin(hostPath, workload.AppsDir)
}

// hostPathAt returns the mount of a host path that a service had at target in its latest revision.
func (sp *space) hostPathAt(service, target string) (workload.Mount, bool) {
	for _, s := range sp.Services {
		for _, m := range s.Spec.Mounts {
			if s.Name == service && m.Target == target && isHostPath(m) {
				return m, true
			}
		}
	}
	return workload.Mount{}, false
}

func isHostPath(m workload.Mount) bool {
	return m.Type == workload.MountBind && !workload.PathWithin(m.Source, workload.AppsDir)
}

// stillMountsHostPath reports whether the latest revision writes to a host path in the place of u.
func (sp *space) stillMountsHostPath(u use) bool {
	m, ok := sp.hostPathAt(u.service, clean(u.Target))
	_, inUse := sp.Current[m.Source]
	return ok && inUse
}

// formerHostPath returns the host path that an earlier deploy, perhaps from another directory, has made of u, or "".
func (sp *space) formerHostPath(u use, others []string) string {
	if m, ok := sp.hostPathAt(u.service, clean(u.Target)); ok && (!m.ReadOnly || u.rel == ".") {
		return m.Source
	}
	if u.ReadOnly && sp.wasUploaded(u.service, clean(u.Target)) {
		return ""
	}
	var paths []string
	for _, s := range sp.Services {
		for _, m := range s.Spec.Mounts {
			if isHostPath(m) {
				paths = append(paths, m.Source)
			}
		}
	}
	for _, hostPath := range append(paths, sp.Paths...) {
		isOther := workload.PathWithin(hostPath, workload.AppsDir) || onEveryBoard(hostPath) ||
			slices.Contains(others, hostPath)
		if !isOther && strings.HasSuffix(hostPath, "/"+u.rel) {
			return hostPath
		}
	}
	return ""
}

func (sp *space) staysOnHost(rel string) bool {
	overlaps := func(o string) bool { return inside(rel, o) || inside(o, rel) }
	return sp.root(rel) == "" && slices.ContainsFunc(sp.onHost, overlaps)
}

// leave converts the mount of a project path that remains a host path. It warns if the project has files there, because
// the user may expect their edits to arrive.
func (s *service) leave(m workload.Mount, rel string) workload.Mount {
	m.CreatePath = m.CreatePath && !s.space.awaited(s.out.Name, m.Target, rel)
	info, err := s.folder.stat(m.Source)
	if err != nil {
		return m
	}
	hint := "run `piccolo deploy --convert-paths` once"
	if s.space.InChildren {
		hint = "copy your edits to the nodes of the child clusters, or add --convert-paths for the steps that convert it"
	}
	if entries, err := os.ReadDir(m.Source); !info.IsDir() || err != nil || len(entries) > 0 {
		s.warnAlways(written(rel)+" is a host path since an earlier deploy, so deploys do not deliver its edits",
			hint, "volumes", "~"+m.Target)
	}
	return m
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
