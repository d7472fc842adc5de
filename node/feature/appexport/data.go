package appexport

import (
	"cmp"
	"io"
	"os"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// piece is a volume or a writable bind mount in the export.
type piece struct {
	volume.Exported
	// name is unique in the export. archive is empty if the piece has none.
	name, archive string
	layout        layout
}

func (p piece) isBind() bool { return path.IsAbs(p.Source) }

// addData exports the volumes and writable bind mounts, and makes the services mount what the script unpacks. No
// service writes to a path of the Docker host, or to a volume that was there before.
func (e *exporter) addData() error {
	pieces, err := e.downloadData()
	if isRefusal(err) {
		e.lack("the volumes and writable directories", api.Classify(err).Error())
		for _, d := range e.App.Data() {
			if !d.Remote {
				pieces = append(pieces, piece{Exported: volume.Exported{Name: d.Name, Source: d.Source()}})
			}
		}
	} else if err != nil {
		return err
	}

	binds := map[string]string{}
	for _, p := range pieces {
		if p.name == "" {
			p.name = e.dir.reserve(p.Name)
		}
		if p.archive != "" {
			if p.layout, err = layoutOf(e.dir.path(p.archive)); err != nil {
				return err
			}
		}
		if p.layout.replacesDirectory {
			p.Problem = "one of its directories became a file during the export (export again)"
		}
		part := "volume " + p.Name
		if p.isBind() {
			part = "path " + e.describePath(p.Source)
			binds[p.Source] = e.addBind(p)
		} else {
			e.addVolume(p)
		}
		if p.archive != "" {
			e.addPart(part, p.archive)
		}
		if p.Problem != "" {
			e.lack(part, p.Problem)
		}
	}
	for i := range e.out.Services {
		s := &e.out.Services[i]
		e.mountEnclosed(s)
		for n := range s.Spec.Mounts {
			e.redirect(s.Name, &s.Spec.Mounts[n], binds)
		}
	}
	return nil
}

// describePath returns the source of a bind mount as the user has written it.
func (e *exporter) describePath(source string) string {
	if rel := compose.ProjectPath(e.App.Name, source); rel != "" {
		return "./" + rel
	}
	return source
}

func (e *exporter) downloadData() (pieces []piece, err error) {
	response, to := io.Pipe()
	defer response.Close()
	go func() {
		_, err := volume.ExportAll.Call(e.ctx, e.cluster, volume.ExportAllRequest{App: e.App.Name, To: to})
		_ = to.CloseWithError(err) // cannot fail
	}()

	saved := map[int]piece{}
	var files []*os.File
	defer func() {
		for _, f := range files {
			err = cmp.Or(err, f.Close())
		}
	}()
	counted := io.TeeReader(response, op.Counting(e.ctx, "exporting the data", 0, io.Discard))
	list, err := volume.ReadExport(counted, func(index int, v volume.Exported) (io.Writer, error) {
		name := e.dir.reserve(v.Name)
		saved[index] = piece{name: name, archive: path.Join(archivesDir, name+".tar")}
		f, err := e.dir.create(saved[index].archive)
		if err == nil {
			files = append(files, f)
		}
		return f, err
	})
	if err == nil {
		_, err = io.Copy(io.Discard, response) // returns the error of the call
	}
	if err != nil && len(saved) > 0 && isRefusal(err) { // the archives are incomplete
		return nil, api.Conflictf("cannot export the data: %s", api.Classify(err).Message).WithHint("try again")
	} else if err != nil {
		return nil, err
	}
	for index, v := range list {
		p := saved[index]
		p.Exported = v
		pieces = append(pieces, p)
	}
	return pieces, nil
}

// addVolume declares a plain volume of the project for a named or anonymous one.
func (e *exporter) addVolume(p piece) {
	key := p.Source
	if key == "" {
		key = e.newVolume(p.name)
		if s := e.out.Service(p.Service); s != nil {
			setMount(s, workload.Mount{Type: workload.MountVolume, Source: key, Target: p.Target})
		}
	}
	e.out.Volumes[key] = workload.Volume{Labels: e.App.Volumes[key].Labels}
	if p.archive == "" {
		return
	}
	e.script.unpack(p.archive, e.script.mount(key), p.layout)
	for _, s := range e.out.Services {
		for n, m := range s.Spec.Mounts {
			if m.Type == workload.MountVolume && m.Source == key {
				s.Spec.Mounts[n].NoCopy = true // Docker would copy the image's files before the script runs
			}
		}
	}
}

// newVolume declares a volume, and returns its key.
func (e *exporter) newVolume(like string) string {
	if e.out.Volumes == nil {
		e.out.Volumes = map[string]workload.Volume{}
	}
	key := freeName(like, func(key string) bool {
		_, taken := e.out.Volumes[key]
		return taken
	})
	e.out.Volumes[key] = workload.Volume{}
	return key
}

// setMount adds a mount to a service, in the place of any anonymous volume that it declares at that target.
func setMount(s *workload.Service, m workload.Mount) {
	at := slices.IndexFunc(s.Spec.Mounts, func(old workload.Mount) bool { return old.Target == m.Target && old.Step == 0 })
	if at < 0 {
		s.Spec.Mounts = append(s.Spec.Mounts, m)
	} else {
		m.ReadOnly = s.Spec.Mounts[at].ReadOnly
		s.Spec.Mounts[at] = m
	}
}

// addBind returns the path in the export that replaces the source of a bind mount. That is "" for a socket, which stays
// a path of the host.
func (e *exporter) addBind(p piece) string {
	dir := path.Join(filesDir, p.name)
	if p.archive == "" {
		return dir
	}
	if p.layout.top == "" {
		return ""
	}
	e.script.unpack(p.archive, dir, p.layout)
	return path.Join(dir, p.layout.top)
}

// mountEnclosed keeps Docker from hiding the files of an enclosed anonymous volume behind a new, empty one.
func (e *exporter) mountEnclosed(s *workload.Service) {
	c := e.Containers[s.Name]
	original := e.App.Service(s.Name)
	if original == nil {
		return
	}
	if c.Problem != "" && e.App.ProtectionOf(original) != (workload.Protection{}) {
		e.lack("the volumes that the image of "+s.Name+" declares", c.Problem)
	}
	for _, target := range c.Enclosed {
		m, isBelowData := s.Spec.DataAbove(target)
		if !isBelowData || m.Target == target {
			continue
		}
		below := strings.TrimPrefix(target, strings.TrimSuffix(m.Target, "/")+"/")
		m.Target = target
		if m.Type == workload.MountVolume {
			m.Subpath = path.Join(m.Subpath, below)
			m.NoCopy = true
		} else {
			m.Source = path.Join(m.Source, below)
		}
		setMount(s, m)
	}
}

// redirect changes a mount of a service for Docker. binds has the paths in the export, by their paths on the nodes.
func (e *exporter) redirect(service string, m *workload.Mount, binds map[string]string) {
	switch {
	case m.Type == workload.MountVolume:
		e.redirectVolume(m)
	case m.Type != workload.MountBind || !path.IsAbs(m.Source):
	case m.Source == workload.PodmanSocket:
		m.Source = "/var/run/docker.sock"
	default:
		e.redirectBind(service, m, binds)
	}
}

func (e *exporter) redirectVolume(m *workload.Mount) {
	if m.Scratch != "" {
		m.Source = "scratch-" + m.Scratch
		if _, declared := e.out.Volumes[m.Source]; !declared {
			e.newVolume(m.Source)
		}
		e.addDifference("the scratch volume %s outlives its containers", m.Scratch)
	}
	if e.out.Volumes[m.Source].OfHost() {
		e.leaveBehind("volume %s, which Docker mounts with the same driver and options", m.Source)
	} else if m.Subpath != "" { // Docker does not create it
		e.script.directory(path.Join(e.script.mount(m.Source), m.Subpath))
	}
	m.Mode = 0
	m.Group = 0
}

func (e *exporter) redirectBind(service string, m *workload.Mount, binds map[string]string) {
	above := m.Source
	for above != "/" && binds[above] == "" {
		above = path.Dir(above)
	}
	if binds[above] == "" {
		if m.HostPath(nil) != "" {
			e.leaveBehind("%s, which %s now mounts from the Docker host", m.Source, service)
			m.CreatePath = false // the service must not start on an empty directory
		}
		return
	}
	source := path.Join(binds[above], strings.TrimPrefix(m.Source, above))
	if above != m.Source {
		e.script.refuseLink(source)
	}
	m.Source = "./" + source
	m.CreatePath = true
}
