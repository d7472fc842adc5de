package compose

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// networking is ports, networks, names and hosts.
func (s *service) networking() {
	spec := &s.out.Spec
	spec.ExtraHosts = s.in.ExtraHosts.AsList(":")
	slices.Sort(spec.ExtraHosts)
	if len(spec.ExtraHosts) == 0 {
		spec.ExtraHosts = nil
	}
	switch mode := s.in.NetworkMode; {
	case mode == "":
	case len(s.in.Networks) > 0:
		s.fail("network_mode and networks exclude each other", "remove one", "network_mode")
	case mode == "host", mode == "none":
		spec.NetworkMode = mode
	case mode == "bridge", mode == "default":
		s.warnAt("the app's own network is used", "", "network_mode")
		spec.Networks = []workload.NetworkUse{{Name: "default"}}
		if _, ok := s.compose.Networks["default"]; !ok {
			s.app.Networks["default"] = workload.Network{}
		}
	case strings.HasPrefix(mode, "service:"), strings.HasPrefix(mode, "container:"):
		spec.NetworkMode = s.sharedNetwork()
	default:
		s.fail(fmt.Sprintf("%q is not supported", mode), "use host, none or service:NAME; a network is named under networks", "network_mode")
	}
	for _, name := range s.in.NetworksByPriority() {
		use := workload.NetworkUse{Name: name}
		if in := s.in.Networks[name]; in != nil {
			use.Aliases, use.IPv4Address, use.IPv6Address, use.MACAddress = slices.Clone(in.Aliases), in.Ipv4Address, in.Ipv6Address, in.MacAddress
		}
		spec.Networks = append(spec.Networks, use)
	}
	s.otherNames()
	s.ports()
}

// sharedNetwork is the network mode of a service that uses the network of another one,
// which may have it from a third.
func (s *service) sharedNetwork() string {
	mode, name := s.in.NetworkMode, ""
	for range s.compose.Services {
		if of, ok := strings.CutPrefix(mode, "service:"); ok {
			name = of
		} else if of, ok := strings.CutPrefix(mode, "container:"); ok {
			name = s.contained(of)
		} else {
			break
		}
		host, ok := s.compose.Services[name]
		if !ok {
			s.fail(fmt.Sprintf("there is no service for %q", s.in.NetworkMode), "the other one must be in the same file", "network_mode")
			return ""
		}
		mode = host.NetworkMode
	}
	for key, has := range map[string]bool{"ports": len(s.in.Ports) > 0, "extra_hosts": len(s.in.ExtraHosts) > 0, "dns": len(s.in.DNS) > 0, "dns_search": len(s.in.DNSSearch) > 0, "dns_opt": len(s.in.DNSOpts) > 0} {
		if has && name != s.written {
			s.fail(fmt.Sprintf("belongs to the service %s, whose network this one uses", name), "write it there", key)
		}
	}
	if mode == "host" || mode == "none" {
		return mode
	}
	return "service:" + s.names[name]
}

// contained is the service with a container_name.
func (p *project) contained(name string) string {
	for written, s := range p.compose.Services {
		if s.ContainerName == name {
			return written
		}
	}
	return name
}

// otherNames are the other names that a service is known by, and its MAC address.
func (s *service) otherNames() {
	spec := &s.out.Spec
	if s.written != s.out.Name {
		spec.Networks = aliased(spec.Networks, s.written)
	}
	if name := s.in.ContainerName; name != "" && name != s.out.Name {
		spec.Networks = aliased(spec.Networks, name)
	}
	if s.in.MacAddress == "" {
		return
	}
	if len(spec.Networks) != 1 {
		s.fail("needs exactly one network", "put it below the network", "mac_address")
		return
	}
	spec.Networks[0].MACAddress = s.in.MacAddress
}

// ports are served by every node, or with mode: host by those that the service runs on.
func (s *service) ports() {
	for _, in := range s.in.Ports {
		out := workload.PublishedPort{HostIP: in.HostIP, ContainerPort: int(in.Target), Protocol: strings.ToLower(in.Protocol), OwnNode: in.Mode == "host"}
		if out.Protocol == "" {
			out.Protocol = "tcp"
		}
		if in.Published != "" {
			n, err := strconv.Atoi(in.Published)
			if err != nil {
				s.fail(fmt.Sprintf("%q is a range for one port", in.Published), "give one port", "ports", "~"+in.Published)
				continue
			}
			out.HostPort = n
		}
		s.out.Spec.Ports = append(s.out.Spec.Ports, out)
	}
	if len(s.out.Spec.Ports) > 0 && s.out.Spec.NetworkMode == "host" {
		s.warnAt("with network_mode: host the container's ports are the node's: these are left out", "", "ports")
		s.out.Spec.Ports = nil
	}
}

// hiddenDomains warns where SERVICE.APP is likely to be a domain of the internet too.
func (p *project) hiddenDomains() {
	if workload.LooksLikeDomain(p.app.Name) && len(p.app.Services) > 1 {
		p.warnAt(fmt.Sprintf("to the other containers, a name such as %s.%s means the service and not the internet's domain", p.app.Services[0].Name, p.app.Name),
			"if they need that domain, give the app another name", "name")
	}
}
