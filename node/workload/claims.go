package workload

import "slices"

// NameClaim is a DNS name that a service requests on a network.
type NameClaim struct {
	// Network is the network's name on the nodes. Name is in lower case, without a trailing dot.
	Network, Name string
}

// NameClaims lists the names, host names and aliases of the app's services on each of their networks.
func (a App) NameClaims() (out []NameClaim) {
	for _, s := range a.Services {
		for _, use := range s.Spec.Networks {
			for _, name := range namesOf(s, use) {
				out = append(out, NameClaim{Network: NetworkName(a.Name, use.Name, a.Networks[use.Name]), Name: name})
			}
		}
	}
	return out
}

// Claims reports whether a service of the app uses c.Name on c.Network.
func (a App) Claims(c NameClaim) bool {
	key := a.NetworkNamed(c.Network)
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Networks, func(use NetworkUse) bool {
			return use.Name == key && slices.Contains(namesOf(s, use), c.Name)
		})
	})
}

func namesOf(s Service, use NetworkUse) (out []string) {
	names := append([]string{s.Name, s.Spec.Hostname}, use.Aliases...)
	if use.NoServiceName {
		names = names[1:]
	}
	for _, name := range names {
		if name != "" {
			out = append(out, CleanHost(name))
		}
	}
	return out
}
