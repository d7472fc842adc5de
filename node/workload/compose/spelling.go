package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"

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

// isSpelledAbsolute reports whether the files give the source of a service's mount as an absolute path or as one in the
// home directory, directly or through a variable. ${PWD} counts as a way to spell a relative path.
func (p *project) isSpelledAbsolute(service string, v types.ServiceVolumeConfig) bool {
	if strings.HasPrefix(p.spelledSource(service, clean(v.Target)), ".") {
		return false
	}
	// An included file may have variables of its own, so only compose-go knows the result.
	for source := range p.mountSources {
		if clean(paths.ExpandUser(source)) == clean(v.Source) {
			return true
		}
	}
	return false
}

// spelledSource returns the source of a service's mount at target before it is made absolute, or "".
func (p *project) spelledSource(service, target string) string {
	at := p.sources.asWritten([]string{"services", service, "volumes"})
	for range maxDepth {
		for _, s := range slices.Backward(p.sources) {
			for _, doc := range slices.Backward(s.docs) {
				for _, mount := range slices.Backward(contentOf(nodeAt(root(doc), at...))) {
					if source, to := p.spelledMount(mount); clean(to) == target {
						return source
					}
				}
			}
		}
		base := p.sources.extended(at)
		if base == "" {
			break
		}
		at = []string{at[0], base, "volumes"}
	}
	return ""
}

// spelledMount returns the source and the target of a mount in either syntax. It substitutes "." for ${PWD}.
func (p *project) spelledMount(mount *yaml.Node) (source, target string) {
	lookup := func(name string) (string, bool) {
		if name == "PWD" {
			return ".", true
		}
		return p.env.Resolve(name)
	}
	text := func(n *yaml.Node) string {
		if n == nil {
			return ""
		}
		// compose-go has reported the errors.
		expanded, _ := template.SubstituteWithOptions(cmp.Or(n.Alias, n).Value, lookup, template.WithoutLogging)
		return expanded
	}
	if short := text(mount); short != "" {
		source, rest, _ := strings.Cut(short, ":")
		target, _, _ := strings.Cut(rest, ":")
		return source, target
	}
	return text(nodeAt(mount, "source")), text(nodeAt(mount, "target"))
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
