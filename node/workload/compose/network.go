package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// networking converts ports, networks, aliases and extra hosts.
func (s *service) networking() {
	spec := &s.out.Spec
	spec.ExtraHosts = slices.Sorted(slices.Values(s.in.ExtraHosts.AsList(":")))
	switch mode := s.in.NetworkMode; {
	case mode == "":
	case len(s.in.Networks) > 0:
		s.fail("network_mode and networks are mutually exclusive", "remove one", "network_mode")
	case mode == "host", mode == "none":
		spec.NetworkMode = mode
	case mode == "bridge", mode == "default":
		s.warnAt("the app's default network is used instead", "", "network_mode")
		spec.Networks = []workload.NetworkUse{{Name: "default"}}
		if _, ok := s.compose.Networks["default"]; !ok {
			s.app.Networks["default"] = workload.Network{}
		}
	case strings.HasPrefix(mode, "service:"), strings.HasPrefix(mode, "container:"):
		spec.NetworkMode = s.sharedNetwork()
	default:
		s.fail(fmt.Sprintf("%q is not supported", mode),
			"use host, none or service:NAME, or list the network under networks", "network_mode")
	}
	for _, name := range s.in.NetworksByPriority() {
		use := workload.NetworkUse{Name: name}
		if in := s.in.Networks[name]; in != nil {
			use.Aliases = slices.Clone(in.Aliases)
			use.IPv4Address = in.Ipv4Address
			use.IPv6Address = in.Ipv6Address
			use.MACAddress = in.MacAddress
			use.NoServiceName = in.UseServiceNameAlias != nil && !*in.UseServiceNameAlias
		}
		spec.Networks = append(spec.Networks, use)
	}
	s.otherNames()
	s.ports()
}

// sharedNetwork returns the network mode of a service that shares another service's network, following chains of such
// references.
func (s *service) sharedNetwork() string {
	mode := s.in.NetworkMode
	name := ""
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
			s.fail(fmt.Sprintf("no service matches %q", s.in.NetworkMode),
				"define that service in the same file", "network_mode")
			return ""
		}
		mode = host.NetworkMode
	}
	for key, has := range map[string]bool{
		"ports":       len(s.in.Ports) > 0,
		"extra_hosts": len(s.in.ExtraHosts) > 0,
		"dns":         len(s.in.DNS) > 0,
		"dns_search":  len(s.in.DNSSearch) > 0,
		"dns_opt":     len(s.in.DNSOpts) > 0,
	} {
		if has && name != s.written {
			s.fail(fmt.Sprintf("must be set on service %s, whose network this service shares", name),
				"move it there", key)
		}
	}
	if mode == "host" || mode == "none" {
		return mode
	}
	return "service:" + s.names[name]
}

// contained returns the service with the given container_name, or name if there is none.
func (p *project) contained(name string) string {
	for written, s := range p.compose.Services {
		if s.ContainerName == name {
			return written
		}
	}
	return name
}

// otherNames adds the service's implicit aliases and its MAC address.
func (s *service) otherNames() {
	spec := &s.out.Spec
	for i, use := range spec.Networks {
		network := spec.Networks[i : i+1]
		if s.written != s.out.Name && !use.NoServiceName {
			aliased(network, s.written)
		}
		if s.in.ContainerName != s.out.Name || use.NoServiceName {
			aliased(network, s.in.ContainerName)
		}
	}
	if s.in.MacAddress == "" {
		return
	}
	if len(spec.Networks) != 1 {
		s.fail("requires exactly one network", "set it under one of the service's networks", "mac_address")
		return
	}
	spec.Networks[0].MACAddress = s.in.MacAddress
}

// ports converts published ports. They are served on every node or, with mode: host, only where the service runs.
func (s *service) ports() {
	for _, in := range s.in.Ports {
		out := workload.PublishedPort{HostIP: in.HostIP, ContainerPort: int(in.Target), OwnNode: in.Mode == "host"}
		out.Protocol = cmp.Or(strings.ToLower(in.Protocol), "tcp")
		if in.Published != "" {
			n, err := strconv.Atoi(in.Published)
			if err != nil {
				s.fail(fmt.Sprintf("cannot publish one container port on the range %q", in.Published),
					"specify a single port",
					"ports", "~"+in.Published)
				continue
			}
			out.HostPort = n
		}
		s.out.Spec.Ports = append(s.out.Spec.Ports, out)
	}
	if len(s.out.Spec.Ports) > 0 && s.out.Spec.NetworkMode == "host" {
		s.warnAt("is ignored with network_mode: host, because the container uses the node's ports directly",
			"", "ports")
		s.out.Spec.Ports = nil
	}
}

// hiddenDomains warns if SERVICE.APP is likely to shadow an internet domain.
func (p *project) hiddenDomains() {
	if workload.LooksLikeDomain(p.app.Name) && len(p.app.Services) > 1 {
		message := fmt.Sprintf(
			"in other containers, a name such as %s.%s resolves to the service instead of the internet domain",
			p.app.Services[0].Name, p.app.Name)
		p.warnAt(message,
			"rename the app if they need that domain", "name")
	}
}
