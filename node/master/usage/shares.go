package usage

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// maxShares limits the memory of shares. They are counted apart, so that they displace no service.
const maxShares = 100

// Share returns the key for the usage of a service, "APP/SERVICE", on one node.
func Share(service, node string) string { return service + "@" + node }

// Services returns the services that have a share on a node, sorted.
func (h *History) Services(node string) (out []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key := range h.subjects {
		if service, ok := strings.CutSuffix(key, Share("", node)); ok {
			out = append(out, service)
		}
	}
	slices.Sort(out)
	return out
}

// admit reports whether there is room for a new service or share. If necessary, it deletes the share that has been
// without readings for longest, because a service that moves leaves one behind.
func (h *History) admit(key string) bool {
	var shares []string
	for have := range h.subjects {
		if strings.Contains(have, "@") {
			shares = append(shares, have)
		}
	}
	if !strings.Contains(key, "@") {
		return len(h.subjects)-len(shares) < maxSubjects
	} else if len(shares) < maxShares {
		return true
	}
	minute := func(key string) int { return h.subjects[key].figures["cpu_percent"][0].last }
	lean.SortFunc(shares, func(a, b string) int { return minute(a) - minute(b) })
	idle := minute(shares[len(shares)-1])-minute(shares[0]) > 5
	if idle {
		delete(h.subjects, shares[0])
	}
	return idle
}
