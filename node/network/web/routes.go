package web

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
)

// Route is the destination of the requests for a host, or for a path of it.
type Route struct {
	// To lists the instances that share the requests.
	To  []Instance
	Web workload.Web
	// Login lists the instances of the login service that Web names.
	Login []Instance
	// From is the source address that the instances see. If it is zero, the kernel chooses one.
	From netip.Addr
	// Public limits the route on public addresses.
	Public workload.PublicAccess
}

// Instance is an endpoint of a website's service.
type Instance struct {
	Address  netip.AddrPort
	Endpoint workload.Endpoint
}

// Update derives the routes from the state of the network. Call it when the plan or an instance's readiness may have
// changed. It takes a function so that concurrent calls cannot leave an outdated state.
func (s *Server) Update(state func() rules.State) {
	s.updating.Lock()
	defer s.updating.Unlock()
	now := state()
	routes := map[string]Route{}
	n := now.Network
	for _, v := range n.Services {
		if v.Web == nil || n.Slot == 0 {
			continue
		}
		route := Route{Web: *v.Web, From: n.Range.Node(n.Slot), Public: n.Public}
		route.To = instancesOf(now, v, uint16(v.Web.Target()))
		if login, has := v.Web.Login(v.App); has {
			for _, other := range n.Services {
				if other.App == login.App && other.Name == login.Service {
					route.Login = instancesOf(now, other, login.Port)
				}
			}
		}
		routes[v.Web.Host+v.Web.Path] = route
	}
	s.Set(routes)
	if len(now.Away) == 0 {
		return
	}
	// A node that has failed cannot close its connections.
	leads := now.Leads()
	s.transport.disconnect(func(i Instance) bool {
		_, used := leads[i.Address.Addr()]
		return slices.Contains(now.Lost, i.Endpoint.Slot) ||
			slices.Contains(now.Away, i.Endpoint.Slot) && !used && !now.Runs(i.Endpoint)
	})
}

// instancesOf returns a port of each instance that serves a service.
func instancesOf(now rules.State, v workload.NetworkService, port uint16) (out []Instance) {
	for _, e := range now.Endpoints(v) {
		address := netip.AddrPortFrom(now.Network.Address(e, v.Networks[0].Number), port)
		out = append(out, Instance{Address: address, Endpoint: e})
	}
	return out
}

// Set replaces the routes. Each key is a host name followed by the route's path, if it has one.
func (s *Server) Set(all map[string]Route) {
	routes := map[string][]Route{}
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(all))) {
		host, _, _ := strings.Cut(key, "/")
		routes[host] = append(routes[host], all[key])
	}
	s.mu.Lock()
	same := maps.EqualFunc(s.routes, routes, func(a, b []Route) bool {
		return slices.EqualFunc(a, b, func(a, b Route) bool { return reflect.DeepEqual(a.Web, b.Web) })
	})
	first := s.routes == nil
	s.routes = routes
	s.mu.Unlock()
	if first || !same {
		wake.Up(s.wake)
	}
}

// current returns the present version of a request's route. It has no instances if the request has not
// passed its restrictions.
func (s *Server) current(r request) Route {
	if r.asksFor != nil {
		return s.current(request{route: *r.asksFor, host: r.host}).toLogin()
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, route := range s.routes[r.host] {
		if route.Web.Path == r.route.Web.Path && !route.differs(r.route) {
			return route
		}
	}
	return Route{}
}
