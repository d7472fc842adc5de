package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// convert builds the app from the merged model and records any findings. It reports whether it produced an app.
func (p *project) convert(model map[string]any) bool {
	p.containerEnvFiles = extractEnvFiles(model)
	err := guarded(func() (err error) {
		p.compose, err = loader.ModelToProject(model, p.opts, p.details)
		return err
	})
	if err != nil {
		p.refused(err)
		return false
	}
	p.app = workload.App{
		Name: appName(p.compose.Name), Volumes: map[string]workload.Volume{}, Networks: map[string]workload.Network{},
	}
	if err := topology.ValidateName(p.app.Name); err != nil {
		p.errors = append(p.errors, Finding{
			Message: fmt.Sprintf("cannot determine the app name: %v", err),
			Hint:    "set it with -p or with name: in the file",
		})
	}
	switch {
	case len(p.compose.Services) > 0:
	case len(p.compose.DisabledServices) > 0:
		p.errors = append(p.errors, Finding{Message: "no service is enabled", Hint: "enable a profile with --profile"})
		return false
	default:
		p.errors = append(p.errors, Finding{Message: "no services defined"})
		return false
	}
	p.names = map[string]string{}
	p.mirrored = map[string]bool{}
	taken := map[string]string{}
	for _, written := range slices.Sorted(maps.Keys(p.compose.Services)) {
		name := p.serviceName(written)
		if other, ok := taken[name]; ok {
			p.fail(fmt.Sprintf("is renamed to %s, which conflicts with service %s", name, other),
				"rename one of them",
				"services", written)
		}
		p.names[written] = name
		taken[name] = written
	}
	p.loadDeployed()
	p.checkTildes()
	p.planSpace()
	services, _ := model["services"].(map[string]any)
	for _, written := range slices.Sorted(maps.Keys(p.compose.Services)) {
		s := &service{project: p, in: p.compose.Services[written], written: written}
		s.out.Name = p.names[written]
		keys, _ := services[written].(map[string]any)
		s.readEnvFiles()
		s.convert()
		s.hooks(keys)
		s.triggers(keys)
		s.out.Placement.Constraints = append(s.out.Placement.Constraints, s.architectures...)
		p.app.Services = append(p.app.Services, s.out)
	}
	lean.SortFunc(p.app.Services, func(a, b workload.Service) int { return strings.Compare(a.Name, b.Name) })
	p.links()
	p.aliases()
	p.hiddenDomains()
	p.jobs()
	p.beside()
	p.appExtension()
	p.volumes()
	p.protections()
	p.fileServers()
	for i := range p.app.Services {
		p.mobility(&p.app.Services[i])
	}
	p.networks()
	p.traefikRoutes()
	return true
}

// serviceName returns the cluster name for a service name in the file.
func (p *project) serviceName(written string) string {
	name := clusterName(written)
	if name != written {
		p.warnAt(fmt.Sprintf("is named %s in the cluster; containers can use either name", name),
			"", "services", written)
	}
	return name
}

func clusterName(service string) string {
	return strings.Trim(strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(service)), "-")
}

// links adds the aliases from links entries to the linked services.
func (p *project) links() {
	for _, written := range slices.Sorted(maps.Keys(p.compose.Services)) {
		for _, link := range p.compose.Services[written].Links {
			target, alias, ok := strings.Cut(link, ":")
			if to := p.app.Service(p.names[target]); ok && to != nil && alias != target {
				to.Spec.Networks = aliased(to.Spec.Networks, alias)
			}
		}
	}
}

// aliases drops aliases that are not valid hostnames. Podman's resolver would misinterpret the text after a space.
func (p *project) aliases() {
	for _, s := range p.app.Services {
		for i := range s.Spec.Networks {
			use := &s.Spec.Networks[i]
			use.Aliases = slices.DeleteFunc(use.Aliases, func(alias string) bool {
				bad := strings.Trim(alias, hostLetters) != ""
				if bad {
					p.warnAt(fmt.Sprintf("%q is not a valid hostname and is ignored", alias),
						"use letters, digits and -",
						"services", p.written(s.Name))
				}
				return bad
			})
		}
	}
}

// aliased adds an alias to each network that does not have it yet.
func aliased(networks []workload.NetworkUse, alias string) []workload.NetworkUse {
	for i := range networks {
		if alias != "" && !slices.Contains(networks[i].Aliases, alias) {
			networks[i].Aliases = append(networks[i].Aliases, alias)
		}
	}
	return networks
}

// jobs makes on-failure the default restart policy of services that other services wait for to complete.
func (p *project) jobs() {
	for _, s := range p.app.Services {
		for _, d := range s.DependsOn {
			job := p.app.Service(d.Service)
			if d.Condition != workload.ConditionCompleted || job == nil {
				continue
			}
			written := p.compose.Services[p.written(job.Name)]
			if restartName(written) == "" {
				job.Spec.Restart.Policy = workload.RestartOnFailure
			} else if job.Spec.Restart.Policy == workload.RestartAlways ||
				job.Spec.Restart.Policy == workload.RestartUnlessStopped {
				p.warnAt(fmt.Sprintf("the service always restarts, but %s waits for it to complete", s.Name),
					"use restart: on-failure",
					"services", written.Name, "restart")
			}
		}
	}
}

// written returns the name that a service has in the file.
func (p *project) written(name string) string {
	for written, n := range p.names {
		if n == name {
			return written
		}
	}
	return name
}

// volumes adds the volumes that the services use to the app.
func (p *project) volumes() {
	for _, key := range slices.Sorted(maps.Keys(p.compose.Volumes)) {
		p.volumeExtension(key)
	}
	for _, s := range p.app.Services {
		for _, m := range s.Spec.Mounts {
			if m.Type != workload.MountVolume || m.Source == "" {
				continue
			}
			v, ok := p.compose.Volumes[m.Source]
			if !ok {
				p.fail(fmt.Sprintf("undefined volume %s", m.Source),
					fmt.Sprintf("add %q under the top-level volumes key", m.Source+":"),
					"services", p.written(s.Name), "volumes", "~"+m.Source)
				continue
			}
			p.app.Volumes[m.Source] = workload.Volume{
				Name: p.ownName(v.Name, m.Source, bool(v.External)), External: bool(v.External), Driver: v.Driver,
				DriverOpts: v.DriverOpts, Labels: v.Labels, Floating: p.floating(m.Source),
			}
		}
	}
}

// ownName returns the custom name set in the file, or "" if name is compose-go's default.
func (p *project) ownName(name, key string, external bool) string {
	if !external && name == p.compose.Name+"_"+key {
		return ""
	}
	return name
}

// networks adds the networks that the services use to the app.
func (p *project) networks() {
	for _, s := range p.app.Services {
		for _, use := range s.Spec.Networks {
			if _, done := p.app.Networks[use.Name]; done {
				continue
			}
			n, ok := p.compose.Networks[use.Name]
			if !ok {
				p.fail(fmt.Sprintf("undefined network %s", use.Name),
					fmt.Sprintf("add %q under the top-level networks key", use.Name+":"),
					"services", p.written(s.Name), "networks", use.Name)
				continue
			}
			p.app.Networks[use.Name] = p.network(use.Name, n)
		}
	}
}

func (p *project) network(key string, n types.NetworkConfig) workload.Network {
	out := workload.Network{
		Name: p.ownName(n.Name, key, bool(n.External)), External: bool(n.External), Internal: n.Internal,
		Driver: n.Driver, DriverOpts: n.DriverOpts, Labels: n.Labels, IPv6: n.EnableIPv6 != nil && *n.EnableIPv6,
	}
	if out.External && (out.Name == "host" || out.Name == "none") {
		p.fail("is not supported as a network", "use network_mode: "+out.Name+" in the service", "networks", key)
	}
	if n.EnableIPv4 != nil && !*n.EnableIPv4 {
		p.fail(unsupported, "", "networks", key, "enable_ipv4")
	}
	switch out.Driver {
	case "overlay":
		// Every network already spans all nodes.
		out.Driver = ""
		out.DriverOpts = nil
	case "host", "none", "null":
		p.fail("is not supported as a network driver",
			"use network_mode: "+strings.Replace(out.Driver, "null", "none", 1)+" in the service",
			"networks", key, "driver")
	case "bridge":
		out.Driver = ""
	}
	maps.DeleteFunc(out.DriverOpts, func(key, _ string) bool { return bridgeDefaults()[key] != "" })
	for i, pool := range n.Ipam.Config {
		if pool == nil {
			continue
		}
		if pool.Subnet != "" {
			out.Subnets = append(out.Subnets, pool.Subnet)
		}
		switch {
		case pool.Gateway == "" || isFirst(pool.Gateway, pool.Subnet): // Podman's default
		case workload.Within(pool.Gateway, pool.Subnet):
			out.Gateways = append(out.Gateways, pool.Gateway)
		default:
			p.fail("is not an address in the subnet", "", "networks", key, "ipam", "config", index(i), "gateway")
		}
		if pool.IPRange != "" && !p.addressed(key) {
			p.fail("is not supported when Podman assigns the addresses",
				"set ipv4_address for every service on the network, "+
					"or run `podman network create` on the nodes and mark the network as external",
				"networks", key, "ipam", "config", index(i), "ip_range")
		}
	}
	return out
}

// isFirst reports whether an address is the first one of a subnet.
func isFirst(address, subnet string) bool {
	a, err := netip.ParseAddr(address)
	s, wrong := netip.ParsePrefix(subnet)
	return err == nil && wrong == nil && a == s.Masked().Addr().Next()
}

// addressed reports whether all services on a network have a static IPv4 address.
func (p *project) addressed(network string) bool {
	for _, s := range p.app.Services {
		for _, use := range s.Spec.Networks {
			if use.Name == network && use.IPv4Address == "" {
				return false
			}
		}
	}
	return true
}

// object returns the cluster name of a config or secret that a service uses. Unless it is external, its content is
// added to the result.
func (p *project) object(kind workload.FileKind, key string, o types.FileObjectConfig) (string, bool) {
	section := string(kind) + "s"
	if o.External {
		return o.Name, true
	}
	f := File{Kind: kind, Name: o.Name}
	if o.Name == p.compose.Name+"_"+key {
		f.Name = p.app.Name + "_" + key
		f.Own = true
	}
	if slices.ContainsFunc(p.files, func(x File) bool { return x.Kind == kind && x.Name == f.Name }) {
		return f.Name, true
	}
	if name, ok := p.deployedObject(f, o); ok {
		return name, true
	}
	switch {
	case o.File != "":
		info, err := p.folder.stat(o.File)
		if err == nil && !info.Mode().IsRegular() {
			err = fmt.Errorf("%s is not a regular file", display(o.File, p.dir))
		} else if errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("file %s not found", display(o.File, p.dir))
		} else if err == nil && info.Size() <= workload.MaxFileBytes {
			f.Content, err = os.ReadFile(o.File)
		} else if err == nil {
			err = fmt.Errorf("%s is too large (%d bytes): the limit is %d",
				display(o.File, p.dir), info.Size(), workload.MaxFileBytes)
		}
		if err != nil {
			p.fail(err.Error(), "", section, key, "file")
			return "", false
		}
	case o.Environment != "":
		value, ok := p.env[o.Environment]
		if o.Content != "" {
			value = o.Content
			ok = true
		}
		if !ok {
			p.fail(fmt.Sprintf("variable %s is not set", o.Environment), "", section, key, "environment")
			return "", false
		}
		f.Content = []byte(value)
	default:
		f.Content = []byte(o.Content)
	}
	if len(f.Content) > workload.MaxFileBytes {
		p.fail(fmt.Sprintf("is too large (%d bytes): the limit is %d", len(f.Content), workload.MaxFileBytes),
			"", section, key)
		return "", false
	}
	p.addFile(f)
	return f.Name, true
}

func (p *project) addFile(f File) {
	p.files = append(p.files, f)
	lean.SortFunc(p.files, func(a, b File) int { return strings.Compare(string(a.Kind)+a.Name, string(b.Kind)+b.Name) })
}
