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

// mounts converts volume, bind and tmpfs mounts.
func (s *service) mounts() {
	for _, in := range s.in.Volumes {
		in, ok := s.driveless(in)
		if !ok {
			continue
		}
		out := workload.Mount{
			Type:     workload.MountType(in.Type),
			Source:   in.Source,
			Target:   clean(in.Target),
			ReadOnly: in.ReadOnly,
		}
		switch in.Type {
		case types.VolumeTypeVolume:
			if in.Volume != nil {
				out.NoCopy = in.Volume.NoCopy
				out.Subpath = in.Volume.Subpath
			}
		case types.VolumeTypeBind:
			out.Source = clean(in.Source)
			if in.Bind != nil {
				out.Propagation = in.Bind.Propagation
				out.SELinux = in.Bind.SELinux
				out.CreatePath = bool(in.Bind.CreateHostPath)
			}
		case types.VolumeTypeTmpfs:
			out.Source = ""
			if in.Tmpfs != nil {
				out.Size = int64(in.Tmpfs.Size)
				out.Mode = in.Tmpfs.Mode
			}
		default:
			s.fail(fmt.Sprintf("mount type %q is not supported", in.Type),
				"use volume, bind or tmpfs, or configs for your own files",
				"volumes", "~"+in.Target)
			continue
		}
		s.mountExtension(in, &out)
		s.out.Spec.Mounts = append(s.out.Spec.Mounts, out)
	}
	for _, line := range s.in.Tmpfs {
		s.tmpfs(line)
	}
}

// clean is like path.Clean, but leaves an empty path empty.
func clean(p string) string {
	if p == "" {
		return ""
	}
	return path.Clean(p)
}

// driveless fixes mounts such as d:/data (volume d at /data), in which compose-go mistakes d: for a Windows drive. Real
// Windows paths are rejected.
func (s *service) driveless(in types.ServiceVolumeConfig) (types.ServiceVolumeConfig, bool) {
	text := in.Target
	if in.Source != "" {
		text = in.Source + ":" + in.Target
	}
	if !hasDrive(text) || len(in.Source) == 1 { // a source of one letter comes from the long syntax
		return in, true
	}
	if strings.HasPrefix(in.Target, "/") {
		s.fail(fmt.Sprintf("%s is a Windows path, but nodes run Linux", in.Source),
			"use a named volume or a path on the nodes",
			"volumes", "~"+in.Target)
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
	if len(path) <= 2 || path[1] != ':' {
		return false
	}
	letter := path[0] | 0x20 // in lower case
	return letter >= 'a' && letter <= 'z' && strings.ContainsRune(`/\\`, rune(path[2]))
}

// binds warns about the host paths that the service mounts, and pins the service to the node that has them.
func (s *service) binds() {
	s.out.Spec.Mounts = slices.DeleteFunc(s.out.Spec.Mounts, s.uploadAsConfig)
	s.projectFiles()
	home := s.home()
	s.portNotes(home)
	for i := range s.out.Spec.Mounts {
		m := &s.out.Spec.Mounts[i]
		if workload.PathWithin(m.Source, workload.AppsDir) {
			s.mirrored[m.Source] = s.mirrored[m.Source] || s.mirrors(*m)
		} else if m.Type == workload.MountBind && s.mirrors(*m) {
			s.mirroredBind(m, home)
		} else if m.Type == workload.MountBind {
			s.bind(m, home)
		} else if path := s.bound(*m); path != "" {
			s.boundNote(path, m.Target, home)
		}
	}
	s.out.Placement.Node = cmp.Or(s.out.Placement.Node, home.Node)
}

// uploadAsConfig converts a read-only bind mount of a project file to a config, because the nodes do not have the file.
// It reports whether it did so.
func (s *service) uploadAsConfig(m workload.Mount) bool {
	if m.Type != workload.MountBind || !m.ReadOnly || onEveryBoard(m.Source) {
		return false
	}
	shown := display(m.Source, s.dir)
	if s.keepDeployedFile(shown, m.Target) {
		return true
	}
	info, err := s.folder.stat(m.Source)
	if shown != m.Source && err != nil {
		return s.reuseFile(m)
	}
	if shown == m.Source || err != nil || !info.Mode().IsRegular() || info.Size() > workload.MaxFileBytes {
		return false
	}
	if info.Mode()&0o004 == 0 && s.space != nil && s.uploadPrivate(m, shown, info) {
		return true
	}
	key := s.keyOf(shown)
	if key == "" {
		return false
	}
	config := types.FileObjectConfig{Name: s.compose.Name + "_" + key, File: m.Source}
	name, ok := s.object(workload.KindConfig, key, config)
	if !ok {
		return false
	}
	s.out.Spec.Configs = append(s.out.Spec.Configs, workload.SecretUse{
		Name:   name,
		Target: m.Target,
		Mode:   uint32(info.Mode().Perm() | 0o444),
	})
	s.warnAt(fmt.Sprintf("%s is uploaded to the cluster as config %s", written(shown), name),
		"deploy again after changing the file",
		"volumes", "~"+m.Target)
	return true
}

// keyOf returns a config key for the project file at path that no other file or declared config uses. It returns "" if
// the path has no usable characters.
func (p *project) keyOf(path string) string {
	base := strings.Trim(regexp.MustCompile(`[^a-zA-Z0-9._-]+`).ReplaceAllString(path, "-"), "-._")
	key := base
	for n := 2; base != ""; n++ {
		_, named := p.compose.Configs[key]
		if of, taken := p.uploaded[key]; !named && (!taken || of == path) {
			break
		}
		key = fmt.Sprintf("%s-%d", base, n)
	}
	p.uploaded[key] = path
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

// Messages about host paths.
const (
	onlyHere = "%s is on this node, so the service is pinned to %s"
	// withFiles allows for `volume move` and failovers, which override the pin without changing it.
	withFiles = "the service stays with its files, which are on %s unless they were moved"
	onEach    = " must exist on every node that can run the service"
)

// bind warns about a bind mount whose source does not exist on every node.
func (s *service) bind(m *workload.Mount, home Home) {
	if isDockerSocket(m.Source) {
		message, hint := socketNote(s.in.Image)
		s.warnAt(message, hint, "volumes", "~"+m.Source)
		m.Source = workload.PodmanSocket
		m.CreatePath = false
		return
	}
	if onEveryBoard(m.Source) {
		return
	}
	shown := m.Source
	isAbsolute := s.space != nil && slices.Contains(s.space.absolute, m.Source)
	if rel := display(m.Source, s.dir); rel != m.Source && !isAbsolute {
		shown = written(rel)
	}
	const free = "if the path exists on every node, set x-piccolo: {move_after: 1s} to let the service run anywhere"
	switch {
	case home.Here:
		// Do not recreate a path that was mounted before: its data is missing.
		if m.CreatePath && home.Paths[m.Target] != m.Source && !s.folder.exists(m.Source) {
			s.dirs = append(s.dirs, m.Source)
		}
		s.warnAt(fmt.Sprintf("%s is a host path, so "+withFiles, shown, home.Node), free, "volumes", "~"+m.Target)
		return
	case home.Node != "":
		kept := home.Paths[m.Target]
		sameName := path.Base(kept) == path.Base(m.Source)
		if kept != "" && (shown != m.Source || isPersonal(m.Source) && sameName) {
			m.Source = kept // the node has the files at a different path
		}
		s.warnAt(fmt.Sprintf("%s refers to the host path %s, so "+withFiles, shown, m.Source, home.Node),
			free+"; set x-piccolo: {pin: NODE} to move it without its files",
			"volumes", "~"+m.Target)
		return
	}
	effect := s.effect(*m)
	if shown != m.Source {
		s.keepPath(m, shown)
		hint := "use a named volume for data that the service writes, and configs for files that it reads"
		if info, err := s.folder.stat(m.Source); err == nil && info.Mode().IsRegular() {
			m.CreatePath = false // do not create a directory in place of a file
			hint = "append :ro to upload it to the cluster as a config"
			if info.Size() > workload.MaxFileBytes {
				hint = fmt.Sprintf("the file is too large for a config: the limit is %d KiB", workload.MaxFileBytes>>10)
			}
		}
		message := fmt.Sprintf("%s refers to %s on the node that runs the service, not on this machine",
			shown, m.Source)
		s.warnAt(message+effect, hint, "volumes", "~"+m.Target)
		return
	}
	hint := "use a named volume or x-piccolo: {pin: NODE}"
	if s.out.Placement.Node != "" {
		hint = ""
	}
	if effect != "" {
		if isPersonal(m.Source) {
			s.keepPath(m, path.Base(m.Source))
		}
		s.warnAt(m.Source+" is a path on the node that runs the service"+effect,
			"set x-piccolo: {pin: NODE} if a node already has the files",
			"volumes", "~"+m.Target)
		return
	}
	if !s.moves {
		s.warnAt(m.Source+onEach, hint, "volumes", "~"+m.Target)
	}
}

// effect returns a clause about how a bind mount affects the placement of a service without a pin, or "".
func (s *service) effect(m workload.Mount) string {
	switch {
	case !m.HoldsData(), s.out.Placement.Node != "", s.out.Mode == workload.ModeGlobal, s.mirrors(m):
		return ""
	case s.settings(s.out.Name)["move_after"] != nil:
		return "; move_after lets the service move without these files"
	}
	return "; the service stays with these files"
}

// keepPath keeps the host path that a relative path got in an earlier deploy, which may have run in another directory.
func (s *service) keepPath(m *workload.Mount, relative string) {
	if s.keep == nil {
		return
	}
	before := s.keep(s.app.Name, s.out.Name)
	kept := before.Paths[m.Target]
	sameNode := before.Node == "" || before.Node == s.out.Placement.Node
	if !before.Here && strings.HasSuffix(kept, path.Join("/", relative)) && sameNode {
		m.Source = kept
	}
}

// mirroredBind is like bind for a directory that gets copies. The pin then only records where its first contents are.
func (s *service) mirroredBind(m *workload.Mount, home Home) {
	shown := written(display(m.Source, s.dir))
	notes := len(s.warnings)
	s.bind(m, home)
	if home.Node != "" {
		s.warnings = s.warnings[:notes]
	}
	s.mirrored[m.Source] = true
	s.warnAt(shown+" is copied to a protected disk once; "+
		"after that, the service no longer reads or writes the directory itself",
		"use `piccolo volume export` to get the current files", "volumes", "~"+m.Target)
}

// isPersonal reports whether a path, such as ~/data, is under the current user's home directory.
func isPersonal(path string) bool {
	home, err := os.UserHomeDir()
	return err == nil && home != "/" && display(path, home) != path
}

// written formats a project-relative path as in a Compose file.
func written(path string) string {
	if path == "." {
		return path
	}
	return "./" + path
}

// tmpfs converts the short syntax PATH[:OPTIONS].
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
			s.warnAt(fmt.Sprintf("%s is not a supported option and is ignored", key), "", "tmpfs", "~"+target)
		}
		if err != nil {
			s.fail(fmt.Sprintf("invalid option %q", option), "", "tmpfs", "~"+target)
			return
		}
	}
	s.out.Spec.Mounts = append(s.out.Spec.Mounts, out)
}

func (s *service) devices() {
	s.gpus(s.in.Gpus, "gpus")
	if d := s.in.Deploy; d != nil && d.Resources.Reservations != nil {
		s.gpus(d.Resources.Reservations.Devices, "deploy", "resources", "reservations", "devices")
	}
	for _, in := range s.in.Devices {
		if strings.Contains(in.Source, "=") && !strings.HasPrefix(in.Source, "/") {
			if in.Target != "" && in.Target != in.Source {
				// The short syntax splits gpu=0:1, and gpu=0 is another device.
				s.fail("a CDI device cannot have a target",
					"if its name contains a colon, write {source: NAME, target: NAME}",
					"devices", "~"+in.Source)
			}
			s.out.Spec.CDI = append(s.out.Spec.CDI, in.Source)
			continue
		}
		out := workload.Device{
			Source:      clean(in.Source),
			Target:      clean(cmp.Or(in.Target, in.Source)),
			Permissions: cmp.Or(in.Permissions, "rwm"),
		}
		if !strings.HasPrefix(out.Source, "/dev/") {
			s.fail(fmt.Sprintf("%q is not a path under /dev", in.Source),
				"use the device's path on the node, such as /dev/ttyUSB0, or a CDI name",
				"devices", "~"+in.Source)
			continue
		}
		s.out.Spec.Devices = append(s.out.Spec.Devices, out)
	}
	slices.Sort(s.out.Spec.CDI)
	s.out.Spec.CDI = slices.Compact(s.out.Spec.CDI) // gpus and devices may name the same one
}

// gpus converts requests for NVIDIA GPUs to CDI names.
func (s *service) gpus(requests []types.DeviceRequest, path ...string) {
	for _, r := range requests {
		ids := r.IDs
		if len(ids) == 0 && r.Count <= 1 {
			ids = []string{"all"}
			if r.Count == 1 {
				ids = []string{"0"}
			}
		}
		if len(ids) == 0 || r.Driver != "" && r.Driver != "nvidia" {
			s.fail("supports only all NVIDIA GPUs, one, or device_ids",
				"list CDI names under devices, such as nvidia.com/gpu=1", path...)
		}
		for _, id := range ids {
			s.out.Spec.CDI = append(s.out.Spec.CDI, "nvidia.com/gpu="+id)
		}
	}
}

// Home is the node that a service with bind mounts is pinned to. An empty Node means that it is not pinned.
type Home struct {
	Node string
	// Here reports whether the node is this machine.
	Here bool
	// Paths maps each mount target to the host path mounted on that node.
	Paths map[string]string
}

// boardAddresses returns the node-specific addresses, such as 127.0.0.1, on which the service publishes ports.
func (s *service) boardAddresses() []net.IP {
	var out []net.IP
	for _, p := range s.out.Spec.Ports {
		if ip := net.ParseIP(strings.Trim(p.HostIP, "[]")); ip != nil && !ip.IsUnspecified() {
			out = append(out, ip)
		}
	}
	return out
}

// isHere reports whether ip is an address of this machine.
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

// portNotes warns about ports that are published on a node-specific address.
func (s *service) portNotes(home Home) {
	for _, ip := range s.boardAddresses() {
		message := fmt.Sprintf("%s refers to whichever node runs the service", ip)
		hint := "set x-piccolo: {pin: NODE} to pin the service, or remove the address to publish the port on every node"
		switch {
		case home.Node != "" && !isHere(ip):
			message = fmt.Sprintf("%s must be an address of %s, which the service is pinned to", ip, home.Node)
			hint = ""
		case home.Here:
			message = fmt.Sprintf(onlyHere, ip, home.Node)
			hint = "remove the address to let the service run anywhere"
		case home.Node != "":
			message = fmt.Sprintf("%s is on %s, which the service is pinned to", ip, home.Node)
			hint = ""
		case s.out.Placement.Node != "":
			continue
		case !ip.IsLoopback():
			message = fmt.Sprintf("only a node with the address %s can run the service", ip)
		}
		s.warnAt(message, hint, "ports", "~"+ip.String())
	}
}

// home returns the node to pin the service to. A service is pinned if it mounts a node-specific path or publishes a
// port on a node-specific address, unless the file sets its placement or move_after.
func (s *service) home() Home {
	at := s.out.Placement
	x, _ := s.in.Extensions[extension].(map[string]any)
	_, moves := x["move_after"]
	moves = moves && x["copies"] == nil // with copies, the files are taken from the pinned node and then move along
	placed := at.Node != "" || len(at.Constraints)+len(at.Spread) > 0
	single := s.out.Mode == workload.ModeReplicated && s.out.Replicas <= 1
	if s.keep == nil || moves || placed || !single {
		return Home{}
	}
	files := slices.ContainsFunc(s.out.Spec.Mounts, func(m workload.Mount) bool {
		if m.Type == workload.MountBind {
			return !onEveryBoard(m.Source) && !workload.PathWithin(m.Source, workload.AppsDir)
		}
		return s.bound(m) != ""
	})
	published := s.boardAddresses()
	if !files && len(published) == 0 {
		return Home{}
	}
	home := s.keep(s.app.Name, s.out.Name)
	// The service belongs on the node that has the device or address, unless its files are already on a node.
	missing := func(d workload.Device) bool { return !s.folder.exists(d.Source) }
	elsewhere := slices.ContainsFunc(s.out.Spec.Devices, missing) ||
		slices.ContainsFunc(published, func(ip net.IP) bool { return !isHere(ip) })
	if elsewhere && (!files || home.Here && home.Paths == nil) {
		return Home{}
	}
	return home
}

// bound returns the host path that a named volume's driver_opts bind mount. It returns "" for other mounts, for paths
// that exist on every node, and for floating volumes.
func (s *service) bound(m workload.Mount) string {
	if m.Type != workload.MountVolume {
		return ""
	}
	path := workload.Volume{DriverOpts: s.compose.Volumes[m.Source].DriverOpts}.Bound()
	if s.floating(m.Source) || onEveryBoard(path) {
		return ""
	}
	return path
}

// boundNote warns about a named volume that bind mounts a host path.
func (s *service) boundNote(path, target string, home Home) {
	message := path + onEach
	hint := "set x-piccolo: {pin: NODE} to pin the service to one node"
	const free = "if the path exists on every node, " +
		"set x-piccolo: {floating: true} on the volume to let the service run anywhere"
	switch {
	case home.Here:
		message = fmt.Sprintf(onlyHere, path, home.Node)
		hint = free
	case home.Node != "":
		message = fmt.Sprintf("%s is on %s, which the service is pinned to", path, home.Node)
		hint = free
	case s.out.Placement.Node != "":
		hint = ""
	}
	s.warnAt(message, hint, "volumes", "~"+target)
}
