package appexport

import (
	"cmp"
	_ "embed" // for the script
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"piccolo.io/piccolo/node/workload"
)

//go:embed unpack.sh
var scriptFunctions string

const (
	// unpackImage has GNU tar, which restores holes and extended attributes.
	unpackImage = "docker.io/library/debian:trixie-slim"
	// workDir is where the script's container has the export's directories, and volumesDir the volumes.
	workDir    = "/export"
	volumesDir = "volumes"
)

// script collects the calls of the functions in unpack.sh. Its paths are relative to workDir.
type script struct {
	// lacking comes first, so that an incomplete export changes nothing. finishing needs the unpacked files.
	lacking, unpacking, finishing []string
	// volumes lists the keys of the volumes that the script needs.
	volumes []string
}

// addCall adds a line to one of the script's lists, unless that has it.
func addCall(lines *[]string, function string, args ...string) {
	line := function
	for _, arg := range args {
		line += " '" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
	}
	addOnce(lines, line)
}

func (s *script) missing(part string) {
	printable := func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}
	addCall(&s.lacking, "missing", strings.Map(printable, part)) // the user must be able to delete it as one line
}

func (s *script) unpack(archive, dir string, l layout) {
	args := []string{archive, dir}
	if l.hasDeletions {
		args = append(args, "with-deletions")
	}
	addCall(&s.unpacking, "unpack", args...)
}

func (s *script) refuseLink(name string) { addCall(&s.finishing, "refuse_link", name) }

func (s *script) directory(name string) { addCall(&s.finishing, "directory", name) }

// setMode gives a file the mode and owner of its use. If everyone may read it, it stays the user's, who can then edit it.
func (s *script) setMode(file string, use workload.SecretUse) {
	if use.Mode&0o004 != 0 && use.UID == 0 && use.GID == 0 {
		addCall(&s.finishing, "set_mode", fmt.Sprintf("%04o", use.Mode|0o200), file)
	} else {
		addCall(&s.finishing, "set_mode", fmt.Sprintf("%04o", use.Mode), file, owner(use.UID, use.GID))
	}
}

func (s *script) give(name string, uid, gid int) {
	addCall(&s.finishing, "give", owner(uid, gid), name)
}

func owner(uid, gid int) string {
	if gid < 0 {
		return strconv.Itoa(uid)
	}
	return fmt.Sprintf("%d:%d", uid, gid)
}

// mount gives the script a volume, and returns its path.
func (s *script) mount(key string) string {
	addOnce(&s.volumes, key)
	return path.Join(volumesDir, key)
}

// addUnpacker writes the script, and adds the service that runs it before all others.
func (e *exporter) addUnpacker() error {
	calls := slices.Concat(e.script.lacking, e.script.unpacking, e.script.finishing)
	if len(calls) == 0 {
		return nil
	}
	err := e.dir.write(scriptFile, scriptFunctions+strings.Join(calls, "\n")+"\n")
	if err := cmp.Or(err, e.dir.mkdir(archivesDir), e.dir.mkdir(filesDir), e.dir.mkdir(secretsDir)); err != nil {
		return err
	}

	unpacker := e.newService("unpack")
	unpacker.Replicas = 1
	spec := &unpacker.Spec
	spec.Image = unpackImage
	spec.Command = []string{"sh", path.Join(workDir, scriptFile)}
	for _, name := range []string{scriptFile, archivesDir, filesDir, secretsDir} {
		m := bind(name, path.Join(workDir, name))
		m.ReadOnly = name == scriptFile || name == archivesDir
		spec.Mounts = append(spec.Mounts, m)
	}
	addVolume := func(key, name string) {
		target := path.Join(workDir, volumesDir, name)
		spec.Mounts = append(spec.Mounts, workload.Mount{Type: workload.MountVolume, Source: key, Target: target})
	}
	for _, key := range e.script.volumes {
		addVolume(key, key)
	}
	if len(e.script.volumes) > 0 {
		addVolume(e.newVolume("unpacked"), ".unpacked")
	}

	for i := range e.out.Services {
		s := &e.out.Services[i]
		s.DependsOn = append(s.DependsOn, workload.Dependency{Service: unpacker.Name, Condition: workload.ConditionCompleted})
	}
	e.out.Services = append(e.out.Services, unpacker)
	return nil
}
