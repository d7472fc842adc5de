package loss

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

const httpsPort = 443

// endpointFates returns the fates of a service's published ports and website.
func (s *scenario) endpointFates(service *workload.Service, fate ServiceFate) (list []EndpointFate) {
	add := func(kind, name string, nodes []string) {
		e := EndpointFate{Kind: kind, Name: name, App: fate.App, Service: fate.Service, Fate: fate.Fate}
		e.Weakness = fate.Weakness
		if fate.Fate != Down {
			e.Nodes = nodes
		}
		list = append(list, e)
	}
	for _, port := range service.Spec.Ports {
		switch {
		case service.Spec.Everywhere(port):
			add("port", port.String(), s.offering(port.HostPort))
		case port.HostPort > 0:
			add("port", port.String(), fate.Nodes)
		}
	}
	if web := service.Web; web != nil {
		add("website", web.Host+web.Path, s.offering(httpsPort))
	}
	return list
}

// offering names the remaining nodes that allow a port.
func (s *scenario) offering(port int) []string {
	closed := func(id string) bool { return !s.board(id).Node.Ports.Has(port) }
	return s.names(slices.DeleteFunc(slices.Clone(s.remaining), closed))
}

// addressFates returns the fates of the floating addresses that the lost nodes hold. They move without a master.
func (s *scenario) addressFates() []EndpointFate {
	list := []EndpointFate{}
	for _, a := range s.Addresses {
		if !slices.Contains(s.names(s.lost), a.Holder) {
			continue
		}
		e := EndpointFate{Kind: "address", Name: a.Address.String(), Fate: Moves}
		e.Nodes = within(s.names(s.remaining), a.Nodes)
		if len(e.Nodes) == 0 {
			e.Fate = Down
			e.Weakness = Weakness{
				Cause:  NoNode,
				Reason: "no other node is in its subnet",
				Remedy: Remedy{Text: "connect another node to that subnet"},
			}
		}
		list = append(list, e)
	}
	return list
}
