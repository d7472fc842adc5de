package compose

import (
	"maps"
	"os"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// beside sets Placement.Beside, so that services that communicate are preferably placed on the same node. A service is
// assumed to connect to the services that it depends on or links to, and to those named in its environment, command or
// mounted project files. On the host network it also reaches published ports through localhost.
func (p *project) beside() {
	names := map[string]string{}
	for _, s := range p.app.Services {
		for _, n := range s.Spec.Networks {
			for _, alias := range n.Aliases {
				names[alias] = s.Name
			}
		}
	}
	for _, s := range p.app.Services {
		names[s.Name] = s.Name
	}
	for i := range p.app.Services {
		s := &p.app.Services[i]
		single := s.Mode == workload.ModeReplicated && s.Replicas <= 1
		named := p.named(*s, names)
		if single && (s.Spec.HasPodman() || s.Spec.NetworkMode == "host") {
			// Both give access only to containers on the same node.
			named = slices.Sorted(maps.Values(p.names))
		}
		var reached []string
		for _, name := range named {
			to := p.app.Service(name)
			if to == nil || name == s.Name {
				continue
			}
			if p.together(*s, *to) || single && atLocalhost(*s, *to) {
				reached = append(reached, name)
			}
		}
		if single && p.settings(s.Name)["beside"] == nil {
			s.Placement.Beside = reached
		}
		p.warnAboutHostGateway(*s)
	}
}

// warnAboutHostGateway warns if host-gateway may point to a node that does not run the intended service. Only
// single-instance services are placed together.
func (p *project) warnAboutHostGateway(s workload.Service) {
	for _, o := range p.app.Services {
		several := s.Mode == workload.ModeGlobal || s.Replicas > 1 || o.Replicas > 1
		onSomeHosts := o.Spec.NetworkMode == "host" && o.Mode != workload.ModeGlobal
		if s.Spec.UsesHostGateway() && onSomeHosts && o.Name != s.Name && several {
			p.warnAt("host-gateway points to each instance's own node, where "+o.Name+" may not be running",
				"pin both services to one node, or make "+o.Name+" global",
				"services", p.written(s.Name), "extra_hosts")
		}
	}
}

// named returns the sorted services that s refers to. The names map resolves names and aliases to services.
func (p *project) named(s workload.Service, names map[string]string) []string {
	found := map[string]bool{}
	for _, d := range s.DependsOn {
		if d.Condition != workload.ConditionCompleted { // a completed job has exited by the time s starts
			found[d.Service] = true
		}
	}
	for _, link := range p.compose.Services[p.written(s.Name)].Links {
		target, _, _ := strings.Cut(link, ":")
		found[p.names[target]] = true
	}
	for _, o := range p.app.Services {
		if o.Spec.NetworkMode == "host" && s.Spec.UsesHostGateway() {
			found[o.Name] = true
		}
	}
	variables := slices.Collect(maps.Values(s.Spec.Env))
	texts := slices.Concat(variables, s.Spec.Command, s.Spec.Entrypoint, p.mounted(s.Spec))
	texts = append(texts, p.deployedConfigs(s)...)
	for _, text := range texts {
		separator := func(r rune) bool { return !strings.ContainsRune(hostLetters, r) }
		for _, word := range strings.FieldsFunc(text, separator) {
			if to, ok := names[word]; ok {
				found[to] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// mounted returns the contents of the app's configs and of the local files that a container mounts.
func (p *project) mounted(spec workload.ContainerSpec) []string {
	var out []string
	for _, use := range spec.Configs {
		for _, f := range p.files {
			if f.Kind == workload.KindConfig && f.Name == use.Name {
				out = append(out, string(f.Content))
			}
		}
	}
	for _, m := range spec.Mounts {
		if m.Type != workload.MountBind || onEveryBoard(m.Source) {
			continue
		}
		info, err := p.folder.stat(m.Source)
		if err != nil || !info.Mode().IsRegular() || info.Size() > workload.MaxFileBytes {
			continue
		}
		if b, err := os.ReadFile(m.Source); err == nil {
			out = append(out, string(b))
		}
	}
	return out
}

// hostLetters are the characters allowed in service names.
const hostLetters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

// atLocalhost reports whether s reaches to through the node's own address. That is the case if s is on the host network
// and to publishes a port, or if to is on the host network and s depends on it or uses host-gateway.
func atLocalhost(s, to workload.Service) bool {
	const host = "host"
	published := func(p workload.PublishedPort) bool { return p.HostPort > 0 }
	if s.Spec.NetworkMode == host && slices.ContainsFunc(to.Spec.Ports, published) {
		return true
	}
	depends := slices.ContainsFunc(s.DependsOn, func(d workload.Dependency) bool { return d.Service == to.Name })
	return to.Spec.NetworkMode == host && s.Spec.NetworkMode != "none" && (depends || s.Spec.UsesHostGateway())
}

// joins returns the networks that a service is on, directly or through a shared network namespace.
func (p *project) joins(s workload.Service) []workload.NetworkUse {
	if host := p.app.Service(s.Spec.SharesNetwork()); host != nil {
		return host.Spec.Networks
	}
	return s.Spec.Networks
}

// together reports whether two services share a network.
func (p *project) together(a, b workload.Service) bool {
	return slices.ContainsFunc(p.joins(a), func(x workload.NetworkUse) bool {
		return slices.ContainsFunc(p.joins(b), func(y workload.NetworkUse) bool { return x.Name == y.Name })
	})
}
