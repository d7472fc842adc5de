package dockerhost

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology/lean"
)

// The labels that Docker Compose puts on its containers.
const (
	labelProject   = "com.docker.compose.project"
	labelDirectory = "com.docker.compose.project.working_dir"
	labelService   = "com.docker.compose.service"
	labelOneOff    = "com.docker.compose.oneoff"
)

// Container is an entry of Docker's list of containers.
type Container struct {
	ID      string `json:"Id"`
	Names   []string
	ImageID string
	State   string
	Labels  map[string]string
	Mounts  []Mount
}

// Name returns the container's name.
func (c Container) Name() string {
	for _, name := range c.Names {
		if strings.Count(name, "/") == 1 { // the others are links
			return name[1:]
		}
	}
	return c.ID
}

// Service returns the name of the container's service in the cluster.
func (c Container) Service() string { return compose.ServiceName(c.Labels[labelService]) }

// Runs reports whether the container runs, is paused, or is about to be restarted.
func (c Container) Runs() bool {
	return c.State == "running" || c.State == "paused" || c.State == "restarting"
}

// Mount is a volume or a bind mount of a container. Name is set for a volume.
type Mount struct {
	Type, Name, Source, Destination string
	RW                              bool
}

// anonymous reports whether Docker has chosen the name of the volume.
func (m Mount) anonymous() bool {
	isRandomID := len(m.Name) == 64 && strings.Trim(m.Name, "0123456789abcdef") == ""
	return m.Type == "volume" && isRandomID
}

// Volume is one of Docker's volumes.
type Volume struct {
	Name, Driver, Mountpoint string
	Labels, Options          map[string]string
}

// Project is what an engine has of a Compose project.
type Project struct {
	Engine Engine
	// Name is the project's name in Docker.
	Name string
	// Containers belong to the app's services, and are sorted by name. Others has the engine's remaining containers.
	Containers, Others []Container
	// Volumes has the app's named volumes that exist, by their key in the Compose file, and the containers' anonymous
	// volumes by their name.
	Volumes map[string]Volume

	read compose.Result
}

// Exists reports whether Docker has any container or volume of the project.
func (p *Project) Exists() bool { return len(p.Containers) > 0 || len(p.Volumes) > 0 }

// Runs reports whether any of the project's containers runs.
func (p *Project) Runs() bool { return slices.ContainsFunc(p.Containers, Container.Runs) }

// Find returns the project in the first engine that has it. If none has, the result does not exist. Without an engine
// on this machine, Find only looks for sockets and directories.
func Find(ctx context.Context, engines []Engine, read compose.Result) (*Project, error) {
	for _, e := range engines {
		if e.Socket() == "" { // its data is on another machine
			continue
		}
		p, err := e.project(ctx, read)
		isOff := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
		if isOff {
			mayHaveVolumes := e.Host == defaultHost && hasVolumesIn(defaultRoot, read)
			if mayHaveVolumes {
				return nil, api.Unavailablef("Docker may have volumes of this project, but is not running: %w", err).
					WithHint("run `sudo systemctl start docker`")
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		if p.Exists() {
			return p, nil
		}
	}
	return &Project{Name: read.ComposeName, read: read}, nil
}

// hasVolumesIn reports whether the data directory of a stopped engine may have one of an app's named volumes.
func hasVolumesIn(root string, read compose.Result) bool {
	for key, v := range read.App.Volumes {
		name := volumeName(read.ComposeName, key, v)
		_, err := os.Stat(filepath.Join(root, "volumes", name))
		if err == nil || errors.Is(err, fs.ErrPermission) {
			return true
		}
	}
	return false
}

// volumeName returns the name that Docker Compose gives a volume.
func volumeName(project, key string, v workload.Volume) string {
	return cmp.Or(v.Name, project+"_"+key)
}

func (e Engine) containers(ctx context.Context) (all []Container, err error) {
	if err := e.get(ctx, "/containers/json", url.Values{"all": {"1"}}, &all); err != nil {
		return nil, err
	}
	// The socket may be Podman's, which also lists Piccolo's own containers and volumes.
	all = slices.DeleteFunc(all, func(c Container) bool { return c.Labels[workload.LabelCluster] != "" })
	lean.SortFunc(all, func(a, b Container) int { return strings.Compare(a.Name(), b.Name()) })
	return all, nil
}

// details is what the list of containers lacks.
type details struct {
	Config     struct{ Image string }
	HostConfig struct{ RestartPolicy RestartPolicy }
}

func (e Engine) inspect(ctx context.Context, container string) (d details, err error) {
	err = e.get(ctx, "/containers/"+container+"/json", nil, &d)
	return d, err
}

func (e Engine) project(ctx context.Context, read compose.Result) (*Project, error) {
	all, err := e.containers(ctx)
	if err != nil {
		return nil, err
	}
	p := &Project{Engine: e, Name: projectName(all, read), Volumes: map[string]Volume{}, read: read}
	names := map[string]string{}
	for _, d := range read.App.Data() {
		if d.Volume != "" {
			names[d.Name] = volumeName(p.Name, d.Name, read.App.Volumes[d.Name])
		}
	}
	for _, c := range all {
		if !p.has(c) {
			p.Others = append(p.Others, c)
			continue
		}
		p.Containers = append(p.Containers, c)
		for _, m := range c.Mounts {
			if m.anonymous() {
				names[m.Name] = m.Name
			}
		}
	}
	for key, name := range names {
		var v Volume
		err := e.get(ctx, "/volumes/"+name, nil, &v)
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		isPiccolos := v.Labels[workload.LabelCluster] != ""
		if !isPiccolos {
			p.Volumes[key] = v
		}
	}
	return p, nil
}

// has reports whether a container belongs to one of the app's services.
func (p *Project) has(c Container) bool {
	oneOff := strings.EqualFold(c.Labels[labelOneOff], "true")
	isService := p.read.App.Service(c.Service()) != nil
	return c.Labels[labelProject] == p.Name && isService && !oneOff
}

// projectName returns the project's name in Docker. That is not the usual one if it was started in its directory with
// `docker compose -p`.
func projectName(all []Container, read compose.Result) string {
	found := ""
	for _, c := range all {
		if c.Labels[labelProject] == read.ComposeName {
			return read.ComposeName
		}
		startedHere := c.Labels[labelDirectory] != "" && samePath(c.Labels[labelDirectory], read.Dir)
		isService := read.App.Service(c.Service()) != nil
		isCandidate := startedHere && isService && !read.OwnName
		isBetter := found == "" || c.Runs()
		if isCandidate && isBetter {
			found = c.Labels[labelProject]
		}
	}
	return cmp.Or(found, read.ComposeName)
}

func samePath(a, b string) bool { return resolved(a) == resolved(b) }

// resolved returns a path without symbolic links, as far as this user can follow it.
func resolved(path string) string {
	if actual, err := filepath.EvalSymlinks(path); err == nil {
		return actual
	}
	return filepath.Clean(path)
}

// Root returns Docker's data directory. It fails if the engine's files cannot be copied as they are.
func (p *Project) Root(ctx context.Context) (string, error) {
	var info struct {
		DockerRootDir   string
		SecurityOptions []string
	}
	if err := p.Engine.get(ctx, "/info", nil, &info); err != nil {
		return "", err
	}
	const hint = "deploy with --from-docker=false, and copy each volume with `piccolo volume import`"
	isRootless := slices.Contains(info.SecurityOptions, "name=rootless")
	remapsUsers := slices.Contains(info.SecurityOptions, "name=userns")
	if isRootless || remapsUsers {
		return "", api.Conflictf("this Docker engine maps user IDs, so its files would get the wrong owners").
			WithHint(hint)
	}
	if _, err := os.Stat(info.DockerRootDir); err != nil {
		return "", api.Conflictf("Docker's files are not on this machine's file system: %w", err).WithHint(hint)
	}
	return info.DockerRootDir, nil
}

// CheckUnchanged returns an error if the project's containers have been replaced since Find.
func (p *Project) CheckUnchanged(ctx context.Context) error {
	now, err := p.Engine.containers(ctx)
	if err != nil {
		return err
	}
	now = slices.DeleteFunc(now, func(c Container) bool { return !p.has(c) })
	sameID := func(a, b Container) bool { return a.ID == b.ID }
	if !slices.EqualFunc(now, p.Containers, sameID) {
		return api.Conflictf("Docker's containers of %s were replaced during the copy", p.Name).WithHint("try again")
	}
	p.Containers = now
	return nil
}

// ImageOf returns the image that Docker uses for one of a service's image names. built means that the Compose file
// builds it, so that Docker has it under another name.
func (p *Project) ImageOf(ctx context.Context, service, name string, built bool) (Image, error) {
	var candidates []string
	for _, c := range p.Containers {
		if c.Service() != service || name != p.read.App.Service(service).Spec.Image {
			continue
		}
		details, err := p.Engine.inspect(ctx, c.ID)
		if err != nil {
			return Image{}, err
		}
		// After a pull, the name belongs to a newer image than the container runs.
		had, _ := imageref.Parse(details.Config.Image)
		wanted, _ := imageref.Parse(name)
		if built || had == wanted {
			candidates = append(candidates, c.ImageID)
		}
	}
	candidates = append(candidates, name)
	for _, candidate := range candidates {
		image, err := p.Engine.Image(ctx, candidate)
		if !errors.Is(err, ErrNotFound) {
			return image, err
		}
	}
	return Image{}, nil
}
