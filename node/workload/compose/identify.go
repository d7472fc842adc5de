package compose

import (
	"cmp"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"

	"piccolo.io/piccolo/node/workload"
)

// ErrNoFile means that no Compose file was specified or found.
var ErrNoFile = errors.New("no Compose file found")

// Identity holds the names of a project in the cluster.
type Identity struct {
	// App is the app's name.
	App string
	// Services maps each service's name in the file, its name in the cluster and its container_name to its name in the
	// cluster. It includes the services of all profiles.
	Services map[string]string
}

// Identify reads only the names from the files that Load would read, so it also works for a project that cannot be
// deployed. A project with an explicit name needs no file.
func Identify(o Options) (Identity, error) {
	p := &project{folder: folder(o.Within)}
	err := p.prepare(o)
	name := cmp.Or(o.ProjectName, p.env["COMPOSE_PROJECT_NAME"])
	if err != nil && (name == "" || !errors.Is(err, ErrNoFile)) {
		return Identity{}, err
	}
	written := ""
	services := map[string]string{}
	for _, s := range p.sources {
		for _, doc := range s.docs {
			if n := nodeAt(root(doc), "name"); n != nil && s.main {
				written = cmp.Or(p.expand(cmp.Or(n.Alias, n).Value), written)
			}
			all := slices.Concat(contentOf(nodeAt(root(doc), "services")), contentOf(nodeAt(root(doc), "jobs")))
			for i := 0; i+1 < len(all); i += 2 {
				service := all[i].Value
				services[service] = clusterName(service)
				services[clusterName(service)] = clusterName(service)
				if n := nodeAt(all[i+1], "container_name"); n != nil {
					container := p.expand(cmp.Or(n.Alias, n).Value)
					services[container] = cmp.Or(services[container], clusterName(service))
				}
			}
		}
	}
	return Identity{App: appName(loader.NormalizeProjectName(cmp.Or(name, written, p.name))), Services: services}, nil
}

// ServiceName returns the cluster name for a service's name in a Compose file.
func ServiceName(written string) string { return clusterName(written) }

// appName returns the cluster name for a project name.
func appName(project string) string { return strings.Trim(strings.ReplaceAll(project, "_", "-"), "-") }

// locate returns the files to read if neither files nor a directory were specified, and sets the project directory. As
// in Docker Compose, that is the directory of COMPOSE_FILE, or else the nearest one with a Compose file.
func (p *project) locate(o Options) ([]string, error) {
	start := p.dir
	for dir := start; p.env["COMPOSE_FILE"] == ""; dir = filepath.Dir(dir) {
		existsInDir := func(name string) bool { return p.folder.exists(filepath.Join(dir, name)) }
		if slices.ContainsFunc(defaultFiles, existsInDir) {
			p.dir = dir
			break
		} else if dir == filepath.Dir(dir) {
			break
		}
	}
	files, err := p.defaults()
	if err != nil || files[0] == "-" {
		return files, err
	}
	if p.dir = filepath.Dir(files[0]); p.dir == start || len(p.envFiles(o)) > 0 {
		return files, nil
	}
	o.Env = p.env // the working directory's .env takes precedence over the project's
	return files, p.environment(o)
}

// envFiles returns the files that replace .env. COMPOSE_ENV_FILES is ignored in an upload, whose reads are confined.
func (p *project) envFiles(o Options) []string {
	if len(o.EnvFiles) > 0 || p.folder != "" {
		return o.EnvFiles
	}
	return strings.FieldsFunc(o.Env["COMPOSE_ENV_FILES"], func(r rune) bool { return r == ',' })
}

// enable activates the profiles of the named services, and records an error for each unknown name.
func (p *project) enable(model map[string]any, names []string) {
	services, _ := model["services"].(map[string]any)
	known := slices.Sorted(maps.Keys(services))
	for _, name := range names {
		at := slices.IndexFunc(known, func(written string) bool { return clusterName(written) == clusterName(name) })
		if at < 0 {
			p.errors = append(p.errors, Finding{
				Message: "service or file " + name + " not found",
				Hint:    "the services are " + strings.Join(known, ", "),
			})
			continue
		}
		service, _ := services[known[at]].(map[string]any)
		profiles, _ := service["profiles"].([]any)
		for _, profile := range profiles {
			if profile, ok := profile.(string); ok {
				p.opts.Profiles = append(slices.Clip(p.opts.Profiles), profile)
			}
		}
	}
}

// narrowed returns r with only the files, imports and builds that Options.Services need.
func (p *project) narrowed(r Result, o Options) Result {
	r.Dir = p.dir
	if p.compose == nil {
		return r
	}
	for _, written := range slices.Sorted(maps.Keys(p.compose.DisabledServices)) {
		r.Disabled = append(r.Disabled, clusterName(written))
	}
	r.Mounted = p.mountedPaths()
	if len(o.Services) == 0 {
		return r
	}
	add := func(name string) {
		if !slices.Contains(r.Selected, name) {
			r.Selected = append(r.Selected, name)
		}
	}
	for _, name := range o.Services {
		add(clusterName(name))
	}
	r.Named = slices.Clone(r.Selected)
	for i := 0; i < len(r.Selected) && !o.NoDeps; i++ {
		for _, d := range r.App.Service(r.Selected[i]).DependsOn {
			add(d.Service)
		}
	}
	selected := r.App
	selected.Services = slices.DeleteFunc(slices.Clone(r.App.Services), func(s workload.Service) bool {
		return !slices.Contains(r.Selected, s.Name)
	})
	r.Files = slices.DeleteFunc(r.Files, func(f File) bool { return len(selected.Uses(f.Kind, f.Name)) == 0 })
	r.Imports = slices.DeleteFunc(r.Imports, func(i Import) bool { return selected.Service(i.Service) == nil })
	r.Layered = slices.DeleteFunc(r.Layered, func(l Layered) bool { return !selected.Uploaded(l.Secret) })
	r.Writable = slices.DeleteFunc(r.Writable, func(w Writable) bool {
		_, mounted := selected.Deliveries()[w.Name]
		return !mounted
	})
	r.Mounted = slices.DeleteFunc(r.Mounted, func(m MountedPath) bool { return selected.Service(m.Service) == nil })
	r.Builds = slices.DeleteFunc(r.Builds, func(b Build) bool { return selected.Service(b.Service) == nil })
	return r
}
