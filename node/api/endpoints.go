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
	nodes := map[string]topology.Node{}
	chosen := map[string][]workload.Port{}
	for _, n := range s.Knowledge.Nodes() {
		nodes[n.ID] = n
	}
	for _, c := range s.Knowledge.Containers("") {
		chosen[c.Node+"/"+c.Name] = c.Ports
	}
	var out []Endpoint
	shared := s.sharedAddresses()
	for _, i := range instances {
		at := slices.IndexFunc(app.Services, func(s workload.Service) bool { return s.Name == i.Service })
		if at < 0 || !i.State.Runs() || nodes[i.Node].IP == "" || surplus(app.Services[at], i.Slot) {
			continue
		}
		cluster := addressFor(shared, app.Name+"/"+i.Service)
		for _, p := range app.Services[at].Spec.Ports {
			bypass := bypassed(app, i.Service, p)
			if app.Services[at].Spec.Everywhere(p) { // served by every node
				host, closed := s.offering(p.HostPort)
				e := Endpoint{Service: i.Service, URL: address(p, host), Hint: joinHints(bypass, closed)}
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
				host = nodes[i.Node].IP
				follows := cluster.Follows == app.Name+"/"+i.Service || (cluster.Follows == "" && p.HostPort == 53)
				if follows && cluster.Holder == i.NodeName && cluster.Address.IsValid() {
					host = cluster.Address.String()
				}
			}
			if p.HostPort == 0 {
				continue
			}
			e := Endpoint{Service: i.Service, NodeName: i.NodeName, URL: address(p, host), Hint: bypass}
			if p.MayBePublic() {
				e.Hint = joinHints(bypass, closedPublicly([]topology.Node{nodes[i.Node]}, p.HostPort))
			}
			out = append(out, e)
		}
	}
	return out
}

// bypassed returns a hint if a published port of a service leads to a restricted website without passing the proxy
// that enforces the restriction. Any TCP port may, because a server can offer the same pages on several.
func bypassed(app workload.App, service string, p workload.PublishedPort) string {
	if cmp.Or(p.Protocol, "tcp") != "tcp" {
		return ""
	}
	var hints []string
	for _, v := range app.Services {
		behindPort := v.Name == service || v.Spec.SharesNetwork() == service
		if !behindPort || v.Web == nil || !v.Web.Restricted() {
			continue
		}
		var restrictions []string
		if v.Web.Access.BasicAuth != "" {
			restrictions = append(restrictions, "password")
		}
		if v.Web.Access.Forwards() {
			restrictions = append(restrictions, "login")
		}
		if v.Web.Access.AllowFrom != "" {
			restrictions = append(restrictions, "allow_from")
		}
		website := v.Web.Host + v.Web.Path
		hints = append(hints, "this port bypasses the "+strings.Join(restrictions, " and ")+" of "+website)
	}
	return joinHints(hints...)
}

// joinHints joins the hints that are not empty.
func joinHints(hints ...string) string {
	return strings.Join(slices.DeleteFunc(hints, func(hint string) bool { return hint == "" }), "; ")
}

// offering returns the address of a node that serves the ports there, preferring this node, and a hint that names the
// nodes where one of them is closed.
func (s *Service) offering(ports ...int) (host, hint string) {
	self := s.Self.Status().ID
	nodes := s.Knowledge.Nodes()
	own := ""
	for _, n := range nodes {
		if n.ID == self {
			own = n.IP
		}
		closed := func(port int) bool {
			return !n.Ports.Has(port) || n.PublicIP().IsValid() && !n.ServesPublicly(port)
		}
		if !slices.ContainsFunc(ports, closed) && (host == "" || n.ID == self) {
			host = n.IP
		}
	}
	return cmp.Or(host, own), joinHints(closedByList(nodes, ports...), closedPublicly(nodes, ports...))
}

// closedByList returns a hint that names the nodes whose Ports lack one of the ports.
func closedByList(nodes []topology.Node, ports ...int) string {
	var closed []string
	for _, n := range nodes {
		if slices.ContainsFunc(ports, func(port int) bool { return !n.Ports.Has(port) }) {
			closed = append(closed, n.Name)
		}
	}
	if len(closed) == 0 {
		return ""
	}
	return "closed on " + strings.Join(closed, ", ") + " by `piccolo node set --ports`"
}

// websiteClosed returns a hint that says where a host name is not served.
func (s *Service) websiteClosed(host string) string {
	if !workload.PrivateHost(host) {
		_, hint := s.offering(80, 443)
		return hint
	}
	nodes := s.Knowledge.Nodes()
	hint := closedByList(nodes, 80, 443)
	hides := func(n topology.Node) bool { return n.PublicIP().IsValid() && n.Format >= topology.PublicPortsFormat }
	if slices.ContainsFunc(nodes, hides) {
		return joinHints(hint, "this private name is not served on public addresses")
	}
	return hint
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
				if !v.Web.Access.NeedsLogin() {
					e.Hint += "; http://" + v.Web.Host + " works too"
				}
			}
			if len(n.Addresses) == 0 && strings.HasSuffix(v.Web.Host, ".local") {
				e.Hint = "this name does not resolve until the cluster has an address: run `piccolo address add`"
			}
		}
		e.Hint = joinHints(e.Hint, s.websiteClosed(v.Web.Host))
		for _, a := range s.Knowledge.Alerts() {
			if a.Kind == workload.AlertHosts {
				e.Silent = append(e.Silent, a.NodeName)
			}
		}
		out = append(out, e)
	}
	return out
}
