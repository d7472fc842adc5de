package compose

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// protectionKeys lists the x-piccolo keys that protect data. They are valid on volumes and on services.
var protectionKeys = []string{"copies", "max_loss", "size", "history", "backup"}

// protect parses the value of one of the protectionKeys into p.
func protect(p *workload.Protection, key string, value any) (err error) {
	switch key {
	case "copies":
		n, err := strconv.Atoi(fmt.Sprint(value))
		if err != nil {
			return errors.New("must be 0, 1 or 2")
		}
		p.Copies = &n
	case "max_loss":
		p.MaxLoss, err = period(value, "5s")
	case "size":
		p.Size, err = room(value)
	case "history":
		p.History, err = room(value)
	case "backup":
		p.Backup, err = backupPolicy(value)
	}
	return err
}

// period parses a duration, which may also be a number of days such as 7d.
func period(value any, example string) (topology.Duration, error) {
	text := fmt.Sprint(value)
	d, err := time.ParseDuration(text)
	days, wrong := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16)
	if wrong == nil && strings.HasSuffix(text, "d") {
		d = time.Duration(days) * 24 * time.Hour
		err = nil
	}
	if err != nil || d < 0 {
		return 0, errors.New("must be a duration such as " + example)
	}
	return topology.Duration(d), nil
}

// room parses a size. As elsewhere in Compose, 1g, 1GB and 1GiB are equal.
func room(value any) (int64, error) {
	n, err := units.RAMInBytes(fmt.Sprint(value))
	if err != nil || n <= 0 {
		return 0, errors.New("must be a size such as 2GiB")
	}
	return n, nil
}

// backupPolicy parses {to: nas, every: 24h, keep: 7d, stop: true}, or a single word as the value of to.
func backupPolicy(value any) (b workload.BackupPolicy, _ error) {
	keys, ok := value.(map[string]any)
	if !ok {
		keys = map[string]any{"to": value}
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		var err error
		switch key {
		case "to":
			b.To, _ = keys[key].(string)
		case "every":
			b.Every, err = period(keys[key], "24h")
		case "keep":
			b.Keep, err = period(keys[key], "7d")
		case "stop":
			if b.Stop, ok = boolean(keys[key]); !ok {
				err = errors.New("must be true or false")
			}
		default:
			return b, fmt.Errorf("unknown key %q: use to, every, keep or stop", topology.Shorten(key))
		}
		zeroDuration := (key == "every" && b.Every == 0) || (key == "keep" && b.Keep == 0)
		if err == nil && zeroDuration {
			err = errors.New("must be at least 1m")
		}
		if err != nil {
			return b, fmt.Errorf("%s %w", key, err)
		}
	}
	if b.To == "" {
		return b, errors.New("must name a backup target, such as nas or {to: nas, every: 24h}")
	}
	return b, nil
}

// setting is the value of one of the protectionKeys, and its path in the file.
type setting struct {
	value any
	path  []string
}

// settings returns a service's x-piccolo by the service's name in the cluster.
func (p *project) settings(service string) map[string]any {
	keys, _ := p.compose.Services[p.written(service)].Extensions[extension].(map[string]any)
	return keys
}

// mirrors reports whether the service's copies key covers a bind mount. Only directories of the project are covered,
// because other host paths may be media libraries or shared with programs on the host.
func (s *service) mirrors(m workload.Mount) bool {
	m.Source = s.local(m.Source)
	info, err := s.folder.stat(m.Source)
	inProject := m.Source != s.dir && display(m.Source, s.dir) != m.Source
	if s.settings(s.out.Name)["copies"] == nil || m.ReadOnly || onEveryBoard(m.Source) {
		return false
	}
	return inProject && (err != nil || info.IsDir())
}

// pathExtensions reads the top-level x-piccolo.paths, which holds the protectionKeys of bind mounts by host path.
func (p *project) pathExtensions(value any) {
	all, ok := value.(map[string]any)
	if !ok {
		p.fail("must be a mapping", "write paths: {/srv/data: {copies: 1}}, for example", extension, "paths")
	}
	p.paths = map[string]map[string]any{}
	for path, value := range all {
		mounted := slices.ContainsFunc(p.app.Data(), func(d workload.Data) bool { return d.Path == path && path != "" })
		if p.paths[path], ok = value.(map[string]any); !ok || !mounted {
			p.fail("must be an absolute path that a service writes to, with keys such as copies",
				"", extension, "paths", path)
		}
		for key, value := range p.paths[path] {
			if !slices.Contains(protectionKeys, key) {
				p.fail("unknown key: use copies, max_loss, size, history or backup", "", extension, "paths", path, key)
			} else if err := protect(&workload.Protection{}, key, value); err != nil {
				p.fail(err.Error(), "", extension, "paths", path, key)
			}
		}
	}
}

// protections sets the app's Protections. A volume's own keys take precedence over those of its services.
func (p *project) protections() {
	all := p.app.Data()
	set := map[string]map[string]setting{}
	used := map[string]bool{}
	for _, d := range all {
		keys := map[string]setting{}
		own, _ := p.compose.Volumes[d.Source()].Extensions[extension].(map[string]any)
		at := []string{"volumes", d.Name, extension}
		if d.Path != "" {
			own = p.paths[d.Path]
			at = []string{extension, "paths", d.Path}
		}
		for _, key := range protectionKeys {
			if value, ok := own[key]; ok {
				keys[key] = setting{value, append(at[:3:3], key)}
			}
			for _, name := range d.Services {
				value, ok := p.settings(name)[key]
				if !ok || !p.inherits(d, key) {
					continue
				}
				used[name+"/"+key] = true
				line := setting{value, []string{"services", p.written(name), extension, key}}
				if first, taken := keys[key]; !taken {
					keys[key] = line
				} else if first.path[0] == "services" && fmt.Sprint(first.value) != fmt.Sprint(value) {
					p.fail(fmt.Sprintf("differs from that of service %s, which also mounts %s", first.path[1], d.Name),
						"set it only once", line.path...)
				}
			}
		}
		set[d.Source()] = keys
		p.protectData(d, keys)
	}
	for _, s := range p.app.Services {
		for _, key := range protectionKeys {
			if _, ok := p.settings(s.Name)[key]; ok && !used[s.Name+"/"+key] {
				p.fail("the service mounts no data that this applies to",
					"mount a named volume or a directory such as ./data; a named volume at the path of "+
						"the image's VOLUME gets its files",
					"services", p.written(s.Name), extension, key)
			}
		}
	}
	for _, problem := range p.app.ProtectionProblems() {
		p.fail(problem.Message, "", set[problem.Source][problem.Key].path...)
	}
}

// inherits reports whether a key of its services applies to d.
func (p *project) inherits(d workload.Data, key string) bool {
	switch {
	case d.Remote, p.floating(d.Source()):
		return false
	case d.Path != "" && key != "backup":
		return p.mirrored[d.Path]
	}
	return true
}

// protectData stores the Protection that keys give to d, unless one of them is malformed.
func (p *project) protectData(d workload.Data, keys map[string]setting) {
	var out workload.Protection
	for key, s := range keys {
		if protect(&out, key, s.value) != nil { // reported where the key is read
			return
		}
	}
	if out == (workload.Protection{}) {
		return
	}
	if p.app.Protections == nil {
		p.app.Protections = map[string]workload.Protection{}
	}
	p.app.Protections[d.Source()] = out
}

// fileServers lets services move away from their NFS and CIFS volumes, which every node can mount. A service that is
// the single writer of its files becomes exclusive. If it cannot be, the volume keeps its services on their node.
func (p *project) fileServers() {
	for _, d := range p.app.Data() {
		own, _ := p.compose.Volumes[d.Source()].Extensions[extension].(map[string]any)
		if !d.Remote || own["floating"] != nil {
			continue
		}
		var writers []*workload.Service
		for _, name := range d.Services {
			s := p.app.Service(name)
			writes := func(m workload.Mount) bool { return m.Source == d.Name && !m.ReadOnly }
			single := s.Mode == workload.ModeReplicated && s.Replicas <= 1
			if single && !s.Exclusive && slices.ContainsFunc(s.Spec.Mounts, writes) {
				writers = append(writers, s)
			}
		}
		if slices.ContainsFunc(writers, func(s *workload.Service) bool {
			return p.settings(s.Name)["exclusive"] != nil ||
				s.Update.Order == workload.OrderStartFirst ||
				s.Rollback.Order == workload.OrderStartFirst
		}) {
			continue
		}
		v := p.app.Volumes[d.Name]
		v.Floating = true
		p.app.Volumes[d.Name] = v
		for _, s := range writers {
			local := func(key string) bool { return !p.app.Volumes[key].Remote() && !p.app.Protections[key].Mirrored() }
			pinned := s.Placement.Node != "" && p.settings(s.Name)["copies"] == nil
			if s.Exclusive = !pinned && !slices.ContainsFunc(s.Spec.HomeVolumes(p.app.Volumes), local); s.Exclusive {
				p.warnAt("the service is exclusive, so that it can move with a volume on a file server: "+
					"it stops on a node without a master",
					"set x-piccolo: {floating: false} on the volume to keep the service on one node instead",
					"services", p.written(s.Name), "volumes", "~"+d.Name+":")
			}
		}
	}
}

const (
	// moveSoon is the default move_after. moveEmpty is that of a service that would start without its volumes' data.
	moveSoon  = time.Second
	moveEmpty = 5 * time.Minute
)

// mobility sets a service's default move_after, and warns about data that keeps it from moving.
func (p *project) mobility(s *workload.Service) {
	after := moveSoon
	mirrored := false
	bound := ""
	behind := ""
	for _, m := range s.Spec.Mounts {
		switch v := p.app.Volumes[m.Source]; {
		case m.DataKey(p.app.Name, p.app.Volumes) == "", v.Remote() && v.Floating && !p.floating(m.Source):
		case p.app.Protections[m.Source].Mirrored():
			mirrored = true
		case m.Type == workload.MountBind:
			behind = m.Source
		case v.Floating:
			after = moveEmpty
		default:
			after = moveEmpty
			bound = m.Source
		}
	}
	path := []string{"services", p.written(s.Name)}
	_, given := p.settings(s.Name)["move_after"]
	if mirrored {
		after = moveSoon
	}
	if !given {
		s.MoveAfter = topology.Duration(after)
	}
	unprotectedHostPath := func(m workload.Mount) bool {
		return m.HostPath(nil) != "" && p.app.Protections[m.Source].Copies == nil
	}
	mayMove := given && s.Placement.Node == "" && s.Mode != workload.ModeGlobal
	s.Placement.Floating = mayMove && slices.ContainsFunc(s.Spec.Mounts, unprotectedHostPath)
	written := slices.DeleteFunc(s.Spec.WrittenPaths(), func(path string) bool {
		return p.app.Protections[path].Mirrored()
	})
	tied := bound != "" || s.Placement.Node != "" || len(written) > 0 && !s.Placement.Floating
	switch {
	case mirrored && tied: // the masters refuse it, or their forecast warns
	case mirrored && behind != "":
		p.warnAt(behind+" has no copies, and"+onEach,
			"use a named volume or a config instead",
			append(path, "volumes")...)
	case given && bound != "":
		p.warnAt(fmt.Sprintf("the service cannot move: its volume %s is stored on one node", bound),
			"set x-piccolo: {floating: true} on the volume to let the service start elsewhere with an empty volume",
			append(path, extension, "move_after")...)
	}
}
