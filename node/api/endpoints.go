package api

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Endpoint is a published port of a running service.
type Endpoint struct {
	Service string `json:"service"`
	// NodeName is empty if all nodes serve the endpoint, except those in Silent.
	NodeName string   `json:"node_name"`
	Silent   []string `json:"silent,omitempty"`
	// URL is the address to open. Its scheme is guessed from the container port, and is tcp for known non-HTTP ports.
	URL string `json:"url"`
	// Hint describes anything that limits access to the endpoint.
	Hint string `json:"hint,omitempty"`
}

// endpoints returns an app's endpoints in the order of its instances.
func (s *Service) endpoints(app workload.App, instances []workload.InstanceStatus) []Endpoint {
	addresses := map[string]string{}
	chosen := map[string][]workload.Port{}
	for _, n := range s.Knowledge.Nodes() {
		addresses[n.ID] = n.IP
	}
	for _, c := range s.Knowledge.Containers("") {
		chosen[c.Node+"/"+c.Name] = c.Ports
	}
	var out []Endpoint
	shared := s.sharedAddresses()
	for _, i := range instances {
		at := slices.IndexFunc(app.Services, func(s workload.Service) bool { return s.Name == i.Service })
		if at < 0 || !i.State.Runs() || addresses[i.Node] == "" || surplus(app.Services[at], i.Slot) {
			continue
		}
		cluster := addressFor(shared, app.Name+"/"+i.Service)
		for _, p := range app.Services[at].Spec.Ports {
			if app.Services[at].Spec.Everywhere(p) { // served by every node
				host, hint := s.offering(func(l topology.PortList) bool { return l.Has(p.HostPort) })
				e := Endpoint{Service: i.Service, URL: address(p, host), Hint: hint}
				if cluster.Address.IsValid() {
					e.URL = address(p, cluster.Address.String())
				}
				if !slices.ContainsFunc(out, func(o Endpoint) bool { return o.URL == e.URL }) {
					out = append(out, e)
				}
				continue
			}
			for _, have := range chosen[i.Node+"/"+i.ID] { // Podman chose the host port
				if p.HostPort == 0 && have.ContainerPort == p.ContainerPort && have.Protocol == p.Protocol {
					p.HostPort = have.HostPort
				}
			}
			host := p.HostIP
			if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
				host = addresses[i.Node]
				follows := cluster.Follows == app.Name+"/"+i.Service || (cluster.Follows == "" && p.HostPort == 53)
				if follows && cluster.Holder == i.NodeName && cluster.Address.IsValid() {
					host = cluster.Address.String()
				}
			}
			if p.HostPort != 0 {
				out = append(out, Endpoint{Service: i.Service, NodeName: i.NodeName, URL: address(p, host)})
			}
		}
	}
	return out
}

// offering returns the address of a node whose port list satisfies open, preferring this node, and a hint that names
// the nodes where the port is closed.
func (s *Service) offering(open func(topology.PortList) bool) (host, hint string) {
	self := s.Self.Status().ID
	own := ""
	var closed []string
	for _, n := range s.Knowledge.Nodes() {
		if n.ID == self {
			own = n.IP
		}
		if !open(n.Ports) {
			closed = append(closed, n.Name)
		} else if host == "" || n.ID == self {
			host = n.IP
		}
	}
	if len(closed) > 0 {
		hint = "closed on " + strings.Join(closed, ", ") + " by `piccolo node set --ports`"
	}
	return cmp.Or(host, own), hint
}

// sharedAddresses returns the cluster addresses.
func (s *Service) sharedAddresses() []workload.ClusterAddress {
	switch {
	case s.Addresses != nil:
		return s.Addresses.Addresses()
	case s.Networking != nil:
		return s.plannedAddresses()
	}
	return nil
}

// addressFor returns the best cluster address for a service (APP/SERVICE): one that follows the service, else one that
// follows no service, else any. It returns the zero value if there is none.
func addressFor(all []workload.ClusterAddress, service string) workload.ClusterAddress {
	if len(all) == 0 {
		return workload.ClusterAddress{}
	}
	for _, follows := range []string{service, ""} {
		if i := slices.IndexFunc(all, func(a workload.ClusterAddress) bool { return a.Follows == follows }); i >= 0 {
			return all[i]
		}
	}
	return all[0]
}

// address returns the URL of a published port.
func address(p workload.PublishedPort, host string) string {
	return scheme(p) + "://" + net.JoinHostPort(host, strconv.Itoa(p.HostPort))
}

// surplus reports whether a slot exceeds the service's replica count, so that its instance is about to be stopped.
func surplus(s workload.Service, slot string) bool {
	n, err := strconv.Atoi(slot)
	return err == nil && n > s.Replicas
}

// scheme guesses the URL scheme of a port.
func scheme(p workload.PublishedPort) string {
	switch {
	case p.Protocol != "" && p.Protocol != "tcp":
		return p.Protocol
	case slices.Contains([]int{443, 8443, 9443}, p.ContainerPort):
		return "https"
	case slices.Contains([]int{
		21, 22, 23, 25, 53, 110, 139, 143, 389, 445, 465, 554, 587, 636, 853, 993, 995,
		1433, 1883, 1935, 2222, 3306, 5432, 5672, 6379, 8883, 11211, 27017,
	}, p.ContainerPort):
		return "tcp"
	}
	return "http"
}

// hosts returns the endpoints of an app's host names, which every node serves.
func (s *Service) hosts(app workload.App, instances []workload.InstanceStatus) []Endpoint {
	var out []Endpoint
	for _, v := range app.Services {
		runsService := func(i workload.InstanceStatus) bool { return i.Service == v.Name && i.State.Runs() }
		if v.Web == nil || !slices.ContainsFunc(instances, runsService) {
			continue
		}
		e := Endpoint{Service: v.Name, URL: "https://" + v.Web.Host + v.Web.Path}
		if s.Networking != nil {
			n, _ := s.Networking.Network()
			isTrustedHost := func(w workload.Web) bool { return w.Host == v.Web.Host && w.Trusted }
			if !slices.ContainsFunc(n.Hosts(), isTrustedHost) && v.Web.Secret == "" {
				e.Hint = "browsers show a warning until they trust the cluster's certificate"
				if v.Web.Access.BasicAuth == "" {
					e.Hint += "; http://" + v.Web.Host + " works too"
				}
			}
			if len(n.Addresses) == 0 && strings.HasSuffix(v.Web.Host, ".local") {
				e.Hint = "this name does not resolve until the cluster has an address: run `piccolo address add`"
			}
		}
		if _, closed := s.offering(topology.PortList.HasWeb); closed != "" {
			e.Hint = strings.TrimPrefix(e.Hint+"; "+closed, "; ")
		}
		for _, a := range s.Knowledge.Alerts() {
			if a.Kind == workload.AlertHosts {
				e.Silent = append(e.Silent, a.NodeName)
			}
		}
		out = append(out, e)
	}
	return out
}
