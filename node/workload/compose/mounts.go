package compose

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/workload"
)

// mounts are volumes, binds and tmpfs.
func (s *service) mounts() {
	for _, in := range s.in.Volumes {
		in, ok := s.driveless(in)
		if !ok {
			continue
		}
		out := workload.Mount{Type: workload.MountType(in.Type), Source: in.Source, Target: clean(in.Target), ReadOnly: in.ReadOnly}
		switch in.Type {
		case types.VolumeTypeVolume:
			if in.Volume != nil {
				out.NoCopy, out.Subpath = in.Volume.NoCopy, in.Volume.Subpath
			}
		case types.VolumeTypeBind:
			out.Source = clean(in.Source)
			if in.Bind != nil {
				out.Propagation, out.SELinux, out.CreatePath = in.Bind.Propagation, in.Bind.SELinux, bool(in.Bind.CreateHostPath)
			}
		case types.VolumeTypeTmpfs:
			out.Source = ""
			if in.Tmpfs != nil {
				out.Size, out.Mode = int64(in.Tmpfs.Size), in.Tmpfs.Mode
			}
		default:
			s.fail(fmt.Sprintf("a mount of type %q is not supported", in.Type), "use volume, bind or tmpfs; files of your own are configs", "volumes", "~"+in.Target)
			continue
		}
		s.out.Spec.Mounts = append(s.out.Spec.Mounts, out)
	}
	for _, line := range s.in.Tmpfs {
		s.tmpfs(line)
	}
}

// clean is a path without what means nothing in it, such as a slash at its end; an empty one stays empty.
func clean(p string) string {
	if p == "" {
		return ""
	}
	return path.Clean(p)
}

// driveless undoes what compose-go makes of d:/data, the volume d at /data: it
// takes d: for a drive of Windows. Paths that do begin with one are refused.
func (s *service) driveless(in types.ServiceVolumeConfig) (types.ServiceVolumeConfig, bool) {
	text := in.Target
	if in.Source != "" {
		text = in.Source + ":" + in.Target
	}
	if !hasDrive(text) {
		return in, true
	}
	if strings.HasPrefix(in.Target, "/") {
		s.fail(fmt.Sprintf("%s is a path of Windows, and boards run Linux", in.Source), "use a named volume, or a path of the boards", "volumes", "~"+in.Target)
		return in, false
	}
	const longer = "volume-"
	out, err := format.ParseVolume(longer + text)
	if err != nil {
		s.fail(err.Error(), "", "volumes", "~"+text)
		return in, false
	}
	out.Source = strings.TrimPrefix(out.Source, longer)
	return out, true
}

func hasDrive(path string) bool {
	return len(path) > 2 && path[1] == ':' && strings.ContainsRune(`/\\`, rune(path[2])) && (path[0]|0x20) >= 'a' && (path[0]|0x20) <= 'z'
}

// binds says of the paths of boards that the service mounts which they are, and
// keeps it on the board whose they are.
func (s *service) binds() {
	s.out.Spec.Mounts = slices.DeleteFunc(s.out.Spec.Mounts, s.carried)
	home := s.home()
	s.portNotes(home)
	for i := range s.out.Spec.Mounts {
		m := &s.out.Spec.Mounts[i]
		if m.Type == workload.MountBind {
			s.bind(m, home)
		} else if path := s.bound(*m); path != "" {
			s.boundNote(path, m.Target, home)
		}
	}
	s.out.Placement.Node = cmp.Or(s.out.Placement.Node, home.Node)
}

// carried makes a config of a file of the project that the service only reads: the
// boards have it not. It reports whether it did.
func (s *service) carried(m workload.Mount) bool {
	if m.Type != workload.MountBind || !m.ReadOnly || onEveryBoard(m.Source) {
		return false
	}
	shown := display(m.Source, s.dir)
	info, err := s.folder.stat(m.Source)
	if shown == m.Source || err != nil || !info.Mode().IsRegular() || info.Size() > workload.MaxFileBytes {
		return false
	}
	key := s.keyOf(shown)
	if key == "" {
		return false
	}
	name, ok := s.object(workload.KindConfig, key, types.FileObjectConfig{Name: s.compose.Name + "_" + key, File: m.Source})
	if !ok {
		return false
	}
	s.out.Spec.Configs = append(s.out.Spec.Configs, workload.SecretUse{Name: name, Target: m.Target, Mode: uint32(info.Mode().Perm() | 0o444)})
	s.warnAt(fmt.Sprintf("%s goes to the cluster as the config %s", written(shown), name), "deploy again when it has changed", "volumes", "~"+m.Target)
	return true
}

// keyOf is the key of the config that a file of the project becomes, by its path
// there: one that no other file has, nor a config that the Compose file names. Empty:
// the path has nothing for one.
func (p *project) keyOf(path string) string {
	base := strings.Trim(regexp.MustCompile(`[^a-zA-Z0-9._-]+`).ReplaceAllString(path, "-"), "-._")
	key := base
	for n := 2; base != ""; n++ {
		_, named := p.compose.Configs[key]
		if of, taken := p.carriedOf[key]; !named && (!taken || of == path) {
			break
		}
		key = fmt.Sprintf("%s-%d", base, n)
	}
	p.carriedOf[key] = path
	return key
}

func (f folder) exists(path string) bool {
	_, err := f.stat(path)
	return err == nil
}

func onEveryBoard(path string) bool { return isDockerSocket(path) || workload.OnEveryBoard(path) }

func isDockerSocket(path string) bool {
	return path == "/var/run/docker.sock" || path == "/run/docker.sock"
}

// What is said of a path of the board.
const (
	onlyHere = "%s is on this board, so the service runs only here, on %s"
	onEach   = " must be there on every board that the service may run on"
)

// bind warns of a path that a board has not by itself.
func (s *service) bind(m *workload.Mount, home Home) {
	if isDockerSocket(m.Source) {
		s.warnAt("Podman's socket is mounted in the place of Docker's: it tells of the containers of its own board", "", "volumes", "~"+m.Source)
		m.Source, m.CreatePath = workload.PodmanSocket, false
		return
	}
	if onEveryBoard(m.Source) {
		return
	}
	shown := display(m.Source, s.dir)
	if shown != m.Source {
		shown = written(shown)
	}
	const free = "where every board has it, x-piccolo: {move_after: 1s} lets the service run anywhere"
	switch {
	case home.Here:
		if m.CreatePath && home.Paths[m.Target] != m.Source && !s.folder.exists(m.Source) { // where it has been, its data are missing
			s.dirs = append(s.dirs, m.Source)
		}
		s.warnAt(fmt.Sprintf(onlyHere, shown, home.Node), free, "volumes", "~"+m.Target)
		return
	case home.Node != "":
		if kept := home.Paths[m.Target]; kept != "" && (shown != m.Source || isPersonal(m.Source) && path.Base(kept) == path.Base(m.Source)) {
			m.Source = kept // the board has it elsewhere
		}
		s.warnAt(fmt.Sprintf("%s is %s on %s, where the service stays", shown, m.Source, home.Node), free+"; x-piccolo: {pin: NODE} moves it without its files", "volumes", "~"+m.Target)
		return
	}
	if shown != m.Source {
		hint := "a named volume keeps what the service writes, configs bring along files that it reads"
		if info, err := s.folder.stat(m.Source); err == nil && info.Mode().IsRegular() {
			m.CreatePath = false // a directory in the place of a file helps nobody
			if hint = "with :ro after it, it goes to the cluster as a config"; info.Size() > workload.MaxFileBytes {
				hint = fmt.Sprintf("it is too large for a config, which has at most %d KiB", workload.MaxFileBytes>>10)
			}
		}
		s.warnAt(fmt.Sprintf("%s is %s on every board that the service may run on, not the one of this machine", shown, m.Source), hint, "volumes", "~"+m.Target)
		return
	}
	hint := "a named volume, or x-piccolo: {pin: NODE}"
	if s.out.Placement.Node != "" {
		hint = ""
	}
	s.warnAt(m.Source+onEach, hint, "volumes", "~"+m.Target)
}

// isPersonal reports whether a path is below the home directory of whoever deploys, as
// ~/data is.
func isPersonal(path string) bool {
	home, err := os.UserHomeDir()
	return err == nil && home != "/" && display(path, home) != path
}

// written is a path below the project's directory as Compose files have it.
func written(path string) string {
	if path == "." {
		return path
	}
	return "./" + path
}

// tmpfs is Compose's short form, PATH[:OPTIONS].
func (s *service) tmpfs(line string) {
	target, options, _ := strings.Cut(line, ":")
	out := workload.Mount{Type: workload.MountTmpfs, Target: path.Clean(target)}
	for _, option := range strings.FieldsFunc(options, func(r rune) bool { return r == ',' }) {
		key, value, _ := strings.Cut(option, "=")
		var err error
		switch key {
		case "size":
			out.Size, err = units.RAMInBytes(value)
		case "mode":
			var mode uint64
			mode, err = strconv.ParseUint(value, 8, 32)
			out.Mode = uint32(mode)
		case "ro":
			out.ReadOnly = true
		case "rw":
		default:
			if slices.Contains(workload.TmpfsOptions(), key) {
				out.Options = append(out.Options, key)
				continue
			}
			s.warnAt(fmt.Sprintf("the option %s is left out", key), "", "tmpfs", "~"+target)
		}
		if err != nil {
			s.fail(fmt.Sprintf("%q is not valid", option), "", "tmpfs", "~"+target)
			return
		}
	}
	s.out.Spec.Mounts = append(s.out.Spec.Mounts, out)
}

// devices are the board's, by path.
func (s *service) devices() {
	for _, in := range s.in.Devices {
		out := workload.Device{Source: clean(in.Source), Target: clean(in.Target), Permissions: in.Permissions}
		if !strings.HasPrefix(out.Source, "/dev/") {
			s.fail(fmt.Sprintf("%q is not a path below /dev", in.Source), "name the device's path on the board, such as /dev/ttyUSB0", "devices", "~"+in.Source)
			continue
		}
		if out.Target == "" {
			out.Target = out.Source
		}
		if out.Permissions == "" {
			out.Permissions = "rwm"
		}
		s.out.Spec.Devices = append(s.out.Spec.Devices, out)
	}
}

// Home is the node on which a service stays, since files of its board are mounted;
// none where Node is empty.
type Home struct {
	Node string
	// Here: it is this machine.
	Here bool
	// Paths of the board that it mounts there, by where it sees them.
	Paths map[string]string
}

// boardAddresses are those at which the service publishes ports and that lead to one
// board only, such as 127.0.0.1.
func (s *service) boardAddresses() []net.IP {
	var out []net.IP
	for _, p := range s.out.Spec.Ports {
		if ip := net.ParseIP(strings.Trim(p.HostIP, "[]")); ip != nil && !ip.IsUnspecified() {
			out = append(out, ip)
		}
	}
	return out
}

// isHere reports whether an address is one of this machine's.
func isHere(ip net.IP) bool {
	if ip.IsLoopback() {
		return true
	}
	all, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(all, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}

// portNotes tell where ports answer that are published at an address of one board.
func (s *service) portNotes(home Home) {
	for _, ip := range s.boardAddresses() {
		message, hint := fmt.Sprintf("%s leads to the board that the service runs on, whichever that is", ip), "x-piccolo: {pin: NODE} keeps it on one; without the address every board's is used"
		switch {
		case home.Node != "" && !isHere(ip):
			message, hint = fmt.Sprintf("%s must be an address of %s, where the service stays", ip, home.Node), ""
		case home.Here:
			message, hint = fmt.Sprintf(onlyHere, ip, home.Node), "without the address it may run anywhere"
		case home.Node != "":
			message, hint = fmt.Sprintf("%s is on %s, where the service stays", ip, home.Node), ""
		case s.out.Placement.Node != "":
			continue
		case !ip.IsLoopback():
			message = fmt.Sprintf("only a board with the address %s can run the service", ip)
		}
		s.warnAt(message, hint, "ports", "~"+ip.String())
	}
}

// home is where the service is to stay: it mounts a path that not every board has, or
// publishes a port at an address that leads to one board, and the file says nothing else of where it runs or moves.
func (s *service) home() Home {
	at := s.out.Placement
	x, _ := s.in.Extensions[extension].(map[string]any)
	_, moves := x["move_after"]
	if s.keep == nil || moves || at.Node != "" || len(at.Constraints)+len(at.Spread) > 0 || s.out.Mode != workload.ModeReplicated || s.out.Replicas > 1 {
		return Home{}
	}
	files := slices.ContainsFunc(s.out.Spec.Mounts, func(m workload.Mount) bool {
		return m.Type == workload.MountBind && !onEveryBoard(m.Source) || s.bound(m) != ""
	})
	published := s.boardAddresses()
	if !files && len(published) == 0 {
		return Home{}
	}
	home := s.keep(s.app.Name, s.out.Name)
	// It belongs to the board that has the device or the address, unless its files are on one already.
	elsewhere := slices.ContainsFunc(s.out.Spec.Devices, func(d workload.Device) bool { return !s.folder.exists(d.Source) }) ||
		slices.ContainsFunc(published, func(ip net.IP) bool { return !isHere(ip) })
	if elsewhere && (!files || home.Here && home.Paths == nil) {
		return Home{}
	}
	return home
}

// bound is the path of the board that a named volume really is, by its driver_opts;
// empty for any other mount, and where every board has the path or the volume floats.
func (s *service) bound(m workload.Mount) string {
	if m.Type != workload.MountVolume {
		return ""
	}
	v := s.compose.Volumes[m.Source]
	x, _ := v.Extensions[extension].(map[string]any)
	path := workload.Volume{DriverOpts: v.DriverOpts}.Bound()
	if isTrue(x["floating"]) || onEveryBoard(path) {
		return ""
	}
	return path
}

// boundNote tells of a path that a named volume is where the service runs for it.
func (s *service) boundNote(path, target string, home Home) {
	message, hint := path+onEach, "x-piccolo: {pin: NODE} keeps the service on one"
	switch free := "where every board has it, x-piccolo: {floating: true} at the volume lets the service run anywhere"; {
	case home.Here:
		message, hint = fmt.Sprintf(onlyHere, path, home.Node), free
	case home.Node != "":
		message, hint = fmt.Sprintf("%s is on %s, where the service stays", path, home.Node), free
	case s.out.Placement.Node != "":
		hint = ""
	}
	s.warnAt(message, hint, "volumes", "~"+target)
}
