package dockerhost

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// Kind is the kind of a Piece, as the plan shows it.
type Kind string

// The kinds of piece.
const (
	NamedVolume     Kind = "volume"
	AnonymousVolume Kind = "anonymous volume"
	ProjectPath     Kind = "project path"
	HostPath        Kind = "host path"
)

// missing is Piece.Omitted if there are no files.
const missing = "it does not exist on this machine"

// Piece is a volume or a path that the app mounts.
type Piece struct {
	Kind Kind
	// Name is for the user.
	Name string
	// Source is the path of the files, without symbolic links. File means that it is a single file.
	Source string
	File   bool
	// Key is that of workload.Data, and empty for an anonymous volume. Path is the path on a node, and empty if Podman
	// stores the files. Definition is that of a named volume.
	Key, Path  string
	Definition workload.Volume
	// Services lists the services that mount it. Target is its path in the containers of the first one.
	Services []string
	Target   string
	// Written means that a service may write to it.
	Written bool
	// Omitted, if set, is why the app starts without these files.
	Omitted string
	// Volume is the name of Docker's volume, if it is one.
	Volume string
}

// Pieces returns the project's data: first the volumes, and then the paths, each before those inside it. It fails if
// the containers have other mounts than the Compose file.
func (p *Project) Pieces() ([]Piece, error) {
	if err := p.checkMounts(); err != nil {
		return nil, err
	}
	found := map[string]*Piece{}
	needed := map[string]bool{}
	for _, s := range p.read.App.Services {
		for _, m := range s.Spec.Mounts {
			piece, ok := p.declared(m)
			if !ok {
				continue
			}
			if found[piece.Key] == nil {
				found[piece.Key] = &piece
			}
			found[piece.Key].addUser(s, m)
			if !slices.Contains(s.Disposable, m.Target) {
				needed[piece.Key] = true
			}
		}
	}
	pieces := p.anonymousPieces()
	for _, key := range slices.Sorted(maps.Keys(found)) {
		if !needed[key] {
			found[key].Omitted = "it is disposable"
		}
		pieces = append(pieces, *found[key])
	}
	lean.SortStableFunc(pieces, func(a, b Piece) int { return strings.Compare(a.Path, b.Path) })
	return p.withFiles(pieces)
}

func (piece *Piece) addUser(s workload.Service, m workload.Mount) {
	if !slices.Contains(piece.Services, s.Name) {
		piece.Services = append(piece.Services, s.Name)
	}
	if !m.ReadOnly {
		piece.Written = true
	}
	if s.Mode == workload.ModeGlobal {
		piece.Omitted = "each node has its own for a global service"
	}
}

// declared returns the piece of a mount in the Compose file, if it can hold data.
func (p *Project) declared(m workload.Mount) (Piece, bool) {
	app := p.read.App
	piece := Piece{Key: m.DataKey(app.Name, app.Volumes), Target: m.Target}
	if piece.Key == "" || !canHoldData(m.Type, m.Source) {
		return piece, false
	}
	if m.Type == workload.MountBind {
		piece.Kind = HostPath
		piece.Name = m.Source
		piece.Path = m.Source
		piece.Source = p.read.Local(m.Source)
		comesWithProject := piece.Source != m.Source
		rel, err := filepath.Rel(p.read.Dir, piece.Source)
		if comesWithProject && err == nil {
			piece.Kind = ProjectPath
			piece.Name = strings.TrimSuffix("./"+rel, "/.")
		}
		return piece, true
	}

	piece.Kind = NamedVolume
	piece.Name = m.Source
	piece.Definition = app.Volumes[m.Source]
	if bound := piece.Definition.Bound(); bound != "" {
		piece.Kind = HostPath
		piece.Name = bound
		piece.Path = bound
		piece.Source = bound
		return piece, !workload.OnEveryBoard(bound)
	}
	if piece.Definition.Floating {
		piece.Omitted = "it is floating"
	}
	v, exists := p.Volumes[m.Source]
	piece.Source = v.Mountpoint
	piece.Volume = v.Name
	if !exists {
		piece.Omitted = missing
	}
	// A share or a tmpfs has the same contents for the app as it would have for a new container of Docker.
	definedElsewhere := piece.Definition.Remote() || piece.Definition.DriverOpts["type"] == "tmpfs"
	return piece, !definedElsewhere
}

// canHoldData reports whether a mount of this source would hold data if it were writable.
func canHoldData(kind workload.MountType, source string) bool {
	writable := workload.Mount{Type: kind, Source: source}
	return writable.HoldsData()
}

// anonymousPieces returns the anonymous volumes of the containers, including those that their images declare.
func (p *Project) anonymousPieces() (pieces []Piece) {
	for _, c := range p.Containers {
		s := p.read.App.Service(c.Service())
		for _, m := range c.Mounts {
			target := path.Clean(m.Destination)
			name := s.Name + ":" + target
			listed := slices.ContainsFunc(pieces, func(o Piece) bool { return o.Name == name })
			_, replaced := s.Spec.MountAt(target)
			if !m.anonymous() || listed || replaced {
				continue
			}
			piece := Piece{
				Kind:     AnonymousVolume,
				Name:     name,
				Source:   p.Volumes[m.Name].Mountpoint,
				Volume:   m.Name,
				Services: []string{s.Name},
				Target:   target,
				Written:  true,
			}
			if slices.Contains(s.Disposable, target) {
				piece.Omitted = "it is disposable"
			} else if !s.KeepsAnonymous(target) {
				piece.Omitted = "each instance has its own"
			}
			pieces = append(pieces, piece)
		}
	}
	lean.SortFunc(pieces, func(a, b Piece) int { return strings.Compare(a.Name, b.Name) })
	return pieces
}

// withFiles omits the missing paths, and drops sockets and devices. It fails for a volume that it cannot read.
func (p *Project) withFiles(pieces []Piece) ([]Piece, error) {
	var out []Piece
	for _, piece := range pieces {
		if err := p.checkPlainVolume(piece); err != nil {
			return nil, err
		}
		info, err := os.Stat(piece.Source)
		isMissing := errors.Is(err, fs.ErrNotExist) && piece.Volume == ""
		if isMissing {
			if err := p.checkMayBeMissing(piece); err != nil {
				return nil, err
			}
			piece.Omitted = missing
			out = append(out, piece)
			continue
		}
		if err != nil {
			return nil, api.Conflictf("cannot read %s %s: %w", piece.Kind, piece.Name, err)
		}
		piece.Source = resolved(piece.Source)
		piece.File = info.Mode().IsRegular()
		if piece.File || info.IsDir() {
			out = append(out, piece)
		}
	}
	return out, nil
}

// checkPlainVolume returns an error if a volume is to be copied, but has its files only while Docker has mounted it.
func (p *Project) checkPlainVolume(piece Piece) error {
	isCopiedVolume := piece.Path == "" && piece.Omitted == ""
	if !isCopiedVolume {
		return nil
	}
	for _, v := range p.Volumes {
		isMounted := v.Driver != "local" || v.Options["device"] != ""
		if v.Mountpoint == piece.Source && isMounted {
			return api.Conflictf("Docker's volume %s has a driver or a device, so it cannot be copied", v.Name).
				WithHint("declare it with its driver_opts in the Compose file, or mount its files by their path")
		}
	}
	return nil
}

// checkMayBeMissing returns an error if the files of a missing path may be elsewhere. Without a container to compare
// with, `~` or a variable may have another value than Docker Compose had.
func (p *Project) checkMayBeMissing(piece Piece) error {
	service := piece.Services[0]
	hasContainer := slices.ContainsFunc(p.Containers, func(c Container) bool { return c.Service() == service })
	isNeededHostPath := piece.Kind == HostPath && piece.Written && piece.Omitted == ""
	if isNeededHostPath && !hasContainer {
		return api.Conflictf("%s does not exist, so %s would start without its files", piece.Name, service).
			WithHint("`sudo -E` keeps your variables and home directory; if the path is new, create it")
	}
	return nil
}

// checkMounts returns an error if a container writes to other files than the Compose file gives its service. The app
// would start without them.
func (p *Project) checkMounts() error {
	for _, c := range p.Containers {
		s := p.read.App.Service(c.Service())
		for _, m := range c.Mounts {
			target := path.Clean(m.Destination)
			if p.matches(s, m, target) || slices.Contains(s.Disposable, target) {
				continue
			}
			return api.Conflictf("container %s has %s at %s, but the Compose file does not mount that there",
				c.Name(), cmp.Or(m.Name, m.Source), target).
				WithHint("use the files and variables that Docker Compose has used; " +
					"`sudo -E` keeps your variables and home directory")
		}
	}
	return nil
}

// matches reports whether a service has the files of one of its container's mounts, or does not need them.
func (p *Project) matches(s *workload.Service, m Mount, target string) bool {
	declared, isDeclared := s.Spec.MountAt(target)
	switch {
	case m.anonymous():
		return !isDeclared
	case m.Type == "volume":
		v, exists := p.Volumes[declared.Source]
		return declared.Type == workload.MountVolume && exists && v.Name == m.Name
	case m.Type != "bind" || !canHoldData(workload.MountBind, m.Source):
		return true
	case !isDeclared: // a secret, a config or a read-only project path comes with the deploy
		return !m.RW
	}
	return declared.Type == workload.MountBind && samePath(p.read.Local(declared.Source), m.Source)
}

// Data names what a deploy would lack, or would read while Docker writes to it. It reads no files.
func (p *Project) Data() (names []string) {
	for _, d := range p.read.App.Data() {
		v, exists := p.Volumes[d.Name]
		if d.Volume != "" && exists && !d.Remote {
			names = append(names, "volume "+v.Name)
		}
	}
	for _, piece := range p.anonymousPieces() {
		if piece.Omitted == "" {
			names = append(names, "the anonymous volume "+piece.Name)
		}
	}
	for _, c := range p.Containers {
		s := p.read.App.Service(c.Service())
		for _, m := range c.Mounts {
			isWrittenPath := m.Type == "bind" && m.RW && canHoldData(workload.MountBind, m.Source)
			declared, _ := s.Spec.MountAt(path.Clean(m.Destination))
			isProjectPath := workload.PathWithin(declared.Source, workload.AppsDir)
			comesAlong := isProjectPath && !c.Runs()
			listed := slices.Contains(names, m.Source)
			if isWrittenPath && !comesAlong && !listed {
				names = append(names, m.Source)
			}
		}
	}
	return names
}

// Strays returns the project's running containers that belong to none of the app's services.
func (p *Project) Strays() (names []string) {
	for _, c := range p.Others {
		if c.Runs() && c.Labels[labelProject] == p.Name {
			names = append(names, c.Name())
		}
	}
	return names
}

// OtherWriter returns the name of a running container outside the project that mounts a piece or a part of it for
// writing, or "".
func (p *Project) OtherWriter(piece Piece) string {
	for _, c := range p.Others {
		writes := func(m Mount) bool {
			return m.RW && m.Source != "" && workload.PathWithin(resolved(m.Source), piece.Source)
		}
		if c.Runs() && slices.ContainsFunc(c.Mounts, writes) {
			return c.Name()
		}
	}
	return ""
}

// Groups returns the services that must share a node, because they mount the same piece or nested ones. It ignores the
// omitted pieces.
func Groups(pieces []Piece) (groups [][]string) {
	for _, piece := range pieces {
		if piece.Omitted == "" {
			groups = addGroup(groups, piece.usersAmong(pieces))
		}
	}
	return groups
}

// usersAmong returns the services that mount the piece, or one of the given pieces inside it.
func (piece *Piece) usersAmong(pieces []Piece) (services []string) {
	for _, other := range pieces {
		isSame := other.Name == piece.Name && other.Kind == piece.Kind
		isInside := workload.PathWithin(other.Path, piece.Path)
		if other.Omitted == "" && (isSame || isInside) {
			services = append(services, other.Services...)
		}
	}
	return services
}

// addGroup adds a group of services, and merges it with every group that has one of them.
func addGroup(groups [][]string, services []string) [][]string {
	var separate [][]string
	for _, group := range groups {
		overlaps := slices.ContainsFunc(group, func(s string) bool { return slices.Contains(services, s) })
		if overlaps {
			services = append(services, group...)
		} else {
			separate = append(separate, group)
		}
	}
	slices.Sort(services)
	return append(separate, slices.Compact(services))
}
