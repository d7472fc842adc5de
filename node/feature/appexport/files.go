package appexport

import (
	"cmp"
	"io"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// fileKey identifies an exported secret or config. Uses that need other owners or modes get separate files.
type fileKey struct {
	kind     workload.FileKind
	name     string
	uid, gid int
	mode     uint32
}

// addFiles exports the secrets, configs and read-only project paths. They become bind mounts, because Docker Compose
// ignores the owner and mode of its own secrets and configs.
func (e *exporter) addFiles() error {
	sources := map[fileKey]string{}
	for i := range e.out.Services {
		s := &e.out.Services[i]
		for _, kind := range []workload.FileKind{workload.KindSecret, workload.KindConfig} {
			for _, use := range s.Spec.Files(kind) {
				if err := e.addUse(s, kind, use, sources); err != nil {
					return err
				}
			}
		}
		s.Spec.Secrets = nil
		s.Spec.Configs = nil
	}
	return nil
}

// addUse gives a service one file. sources has the paths of those that have been exported.
func (e *exporter) addUse(
	s *workload.Service, kind workload.FileKind, use workload.SecretUse, sources map[fileKey]string,
) (err error) {
	if use.Fills != "" { // the data has those files
		return nil
	}
	if use.Env != "" {
		return e.addVariable(s, use)
	}
	key := fileKey{kind, use.Name, use.UID, use.GID, use.Mode}
	if sources[key] == "" {
		if use.Directory {
			sources[key], err = e.addDirectory(s.Name, use)
		} else {
			sources[key], err = e.addFile(s.Name, kind, use)
		}
		if err != nil {
			return err
		}
		if use.Private() {
			e.giveToUser(s, use.Target, sources[key])
		}
	}
	m := bind(sources[key], use.Target)
	m.ReadOnly = true
	m.Step = use.Step
	s.Spec.Mounts = append(s.Spec.Mounts, m)
	return nil
}

// bind returns the mount of a path in the export. Docker accepts a source that the script has yet to create only if it
// may create that itself.
func bind(source, target string) workload.Mount {
	return workload.Mount{Type: workload.MountBind, Source: "./" + source, Target: target, CreatePath: true}
}

func (e *exporter) readSecret(name string, w io.Writer) error {
	_, err := ReadSecret.Call(e.ctx, e.cluster, SecretRequest{App: e.App.Name, Name: name, To: w})
	return err
}

// addVariable puts a secret of x-piccolo.secret_env into the environment.
func (e *exporter) addVariable(s *workload.Service, use workload.SecretUse) error {
	var value strings.Builder
	part := "variable " + use.Env + " of " + s.Name
	if err := e.readSecret(use.Name, &value); err != nil {
		return e.leaveOut(part, err)
	}
	env := &s.Spec.Env
	if use.Step > 0 {
		env = &s.Spec.PreStart[use.Step-1].Env
	}
	if *env == nil {
		*env = map[string]string{}
	}
	(*env)[use.Env] = value.String()
	e.result.Parts = append(e.result.Parts, Part{Name: part, Path: composeFile, Bytes: int64(value.Len())})
	return nil
}

// nameOf reserves a name for what a service mounts at target, like the one that it has in the project.
func (e *exporter) nameOf(service, target string) string {
	return e.dir.reserve(path.Base(cmp.Or(e.project.Uploads[service+":"+target], target)))
}

// addFile exports a secret or config that is a single file, and returns its path.
func (e *exporter) addFile(service string, kind workload.FileKind, use workload.SecretUse) (string, error) {
	name := e.nameOf(service, use.Target)
	part := string(kind) + " " + name
	file := path.Join(secretsDir, name)
	write := func(w io.Writer) error { return e.readSecret(use.Name, w) }
	if kind == workload.KindConfig {
		file = path.Join(filesDir, name)
		write = func(w io.Writer) error {
			_, err := w.Write(e.Configs[use.Name])
			return err
		}
	}
	e.script.setMode(file, use)
	if err := e.dir.fill(file, write); err != nil {
		return file, e.leaveOut(part+" ("+file+")", err)
	}
	e.addPart(part, file)
	return file, nil
}

// addDirectory exports a read-only directory of the project, or a large file, and returns the path to mount.
func (e *exporter) addDirectory(service string, use workload.SecretUse) (string, error) {
	name := e.nameOf(service, use.Target)
	part := "directory " + name
	dir := path.Join(filesDir, name)
	source := dir
	if use.SingleFile() {
		part = "file " + name
		source = path.Join(dir, workload.SingleFileName)
	}
	archive := path.Join(archivesDir, name+".tar.gz")
	if err := e.download(part, archive, func(w io.Writer) error { return e.readSecret(use.Name, w) }); err != nil {
		return source, e.leaveOut(part+" ("+source+")", err)
	}
	e.script.unpack(archive, dir, layout{})
	return source, nil
}

// giveToUser does what a node does with the private files of a project: the container's user becomes their owner.
func (e *exporter) giveToUser(s *workload.Service, target, source string) {
	c, known := e.Containers[s.Name]
	if !known || c.Problem != "" {
		e.addDifference("the user of %s may be unable to read the private files in %s; change their owner in %s",
			s.Name, target, source)
		return
	}
	// Root can read any file, and an entry point may hand over to the file's owner.
	dropsOverride := func(c string) bool { return c == "ALL" || strings.HasSuffix(c, "DAC_OVERRIDE") }
	if c.UID != 0 || slices.ContainsFunc(s.Spec.CapDrop, dropsOverride) {
		e.script.give(source, c.UID, c.GID)
	}
}
