package workload

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
)

// Liveness returns the check whose failure restarts the container, or nil if the image decides.
func (s ContainerSpec) Liveness() *HealthCheck { return cmp.Or(s.Live, s.Health) }

// Readiness returns the check that the container must pass to receive traffic, or nil if the image decides.
func (s ContainerSpec) Readiness() *HealthCheck { return cmp.Or(s.Ready, s.Liveness()) }

// Dials reports whether the check connects to the container instead of running a command in it.
func (h HealthCheck) Dials() bool {
	return len(h.Test) == 2 && (h.Test[0] == "HTTP" || h.Test[0] == "TCP")
}

func (s ContainerSpec) probes(f findings) {
	if s.Live != nil && s.Health != nil {
		f.add("live: cannot be combined with healthcheck: remove one")
	}
	for name, probe := range map[string]*HealthCheck{"live": s.Live, "ready": s.Ready} {
		if probe == nil {
			continue
		}
		f, h := f.at("%s", name), *probe
		if len(h.Test) < 2 {
			f.add("must have exactly one of http, tcp and command")
			continue
		}
		if h.Dials() {
			port, path, hasPath := strings.Cut(h.Test[1], "/")
			n, badPort := strconv.ParseUint(port, 10, 16)
			_, badPath := url.ParseRequestURI("/" + path)
			if n == 0 || badPort != nil || badPath != nil || strings.Contains(path, " ") || hasPath && h.Test[0] == "TCP" {
				f.add("invalid target %.80q: use a container port without a host, such as tcp: 5432 or http: 8080/health", h.Test[1])
			}
			if s.NetworkMode == "none" {
				f.add("cannot connect to a container with network_mode: none; use command")
			}
			text(f, "path", path)
			h.Test = nil
		}
		h.validate(f)
	}
}
