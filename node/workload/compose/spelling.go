package compose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
)

// recordMountSources fills p.mountSources while compose-go substitutes the variables, in included files too.
func (p *project) recordMountSources(o *loader.Options) {
	record := func(source string) {
		if !strings.HasPrefix(source, ".") {
			p.mountSources[clean(source)] = true
		}
	}
	for _, container := range []tree.Path{"services.*", "jobs.*", "services.*.pre_start.*"} {
		o.Interpolate.TypeCastMapping[container+".volumes.*"] = func(mount string) (any, error) {
			source, _, _ := strings.Cut(mount, ":")
			record(source)
			return mount, nil
		}
		o.Interpolate.TypeCastMapping[container+".volumes.*.source"] = func(source string) (any, error) {
			record(source)
			return source, nil
		}
	}
}

// checkTildes checks the mounts of a source such as ~data. That is a path in the project, but older versions of Docker
// Compose and Piccolo read it as ~/data, so a service may have its files there.
func (p *project) checkTildes() {
	for _, source := range slices.Sorted(maps.Keys(p.mountSources)) {
		rest, hasTilde := strings.CutPrefix(source, "~")
		if !hasTilde || rest == "" || rest[0] == '/' {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(p.compose.Services)) {
			for _, v := range p.compose.Services[name].Volumes {
				if v.Type == types.VolumeTypeBind && strings.HasSuffix(clean(v.Source), "/"+source) {
					p.checkTilde(name, rest, clean(v.Target))
				}
			}
		}
	}
}

// checkTilde checks a service's mount of ~rest. It refuses one that may take the service away from its files.
func (p *project) checkTilde(service, rest, target string) {
	f := p.finding(
		fmt.Sprintf("~%s is a path in the project, not in the home directory", rest),
		fmt.Sprintf("write ~/%s for the home directory, or ./~%s for the project", rest, rest),
		"services", service, "volumes", "~"+target)
	if p.mayHaveFilesInHome(rest, target) {
		f.Message += ", where the service may have its files"
		p.errors = append(p.errors, f)
		return
	}
	f.Warning = true
	p.warn(f)
}

// mayHaveFilesInHome reports whether an earlier deploy may have read the mount of ~rest at target as ~/rest.
func (p *project) mayHaveFilesInHome(rest, target string) bool {
	if p.past == nil || p.app.Name == "" {
		return false
	}
	if p.askDeployed == nil { // the app goes to several clusters, whose pasts are unknown
		return true
	}
	past := p.past(p.app.Name)
	p.past = func(string) Past { return past } // the caller is asked only once
	paths := slices.Clone(past.Paths)
	targetWasMounted := false
	for _, s := range past.Services {
		for _, m := range s.Spec.Mounts {
			if m.Type == workload.MountBind {
				paths = append(paths, m.Source)
				targetWasMounted = targetWasMounted || m.Target == target
			}
		}
	}
	inProject := func(path string) bool {
		return strings.HasSuffix(path, "/~"+rest) || strings.HasSuffix(path, "/"+ownName("~"+rest))
	}
	inHome := func(path string) bool { return strings.HasSuffix(path, "/"+rest) }
	mountedBefore := targetWasMounted || slices.ContainsFunc(paths, inHome)
	return mountedBefore && !slices.ContainsFunc(paths, inProject)
}
