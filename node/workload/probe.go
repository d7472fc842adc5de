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
	return h.is("HTTP") || h.is("HTTPS") || h.is("TCP")
}

// is reports whether a check, which may be nil, is of the given kind.
func (h *HealthCheck) is(kind string) bool { return h != nil && len(h.Test) > 1 && h.Test[0] == kind }

// requests reports whether a check, which may be nil, sends an HTTP request to a port.
func (h *HealthCheck) requests(port int) bool {
	return (h.is("HTTP") || h.is("HTTPS")) && strings.HasPrefix(h.Test[1]+"/", strconv.Itoa(port)+"/")
}

// withProbeHost returns the instance's spec with the website's name added to the probes of its port.
func (i Instance) withProbeHost() ContainerSpec {
	for _, probe := range []**HealthCheck{&i.Spec.Live, &i.Spec.Ready} {
		if h := *probe; i.Website != (Website{}) && h.requests(i.Website.Port) {
			*probe = new(*h)
			(*probe).Test = []string{h.Test[0], h.Test[1], i.Website.Host}
		}
	}
	return i.Spec
}

// Website is the host name under which a container's port is served.
type Website struct {
	Host string `json:"host"`
	Port int    `json:"port"`
}

func (s ContainerSpec) probes(f findings) {
	if s.Live != nil && s.Health != nil {
		f.at("live").add("cannot be combined with healthcheck: remove one")
	}
	for name, probe := range map[string]*HealthCheck{"live": s.Live, "ready": s.Ready} {
		if probe == nil {
			continue
		}
		f := f.at(name)
		h := *probe
		if len(h.Test) < 2 || h.Dials() && len(h.Test) > 2 {
			f.add("must have exactly one of http, https, tcp and command")
			continue
		}
		if h.Dials() {
			port, path, hasPath := strings.Cut(h.Test[1], "/")
			n, badPort := strconv.ParseUint(port, 10, 16)
			_, badPath := url.ParseRequestURI("/" + path)
			validPort := badPort == nil && n != 0
			validPath := badPath == nil && !strings.Contains(path, " ")
			if !validPort || !validPath || (hasPath && h.Test[0] == "TCP") {
				f.add("invalid target %.80q: use a container port without a host, such as tcp: 5432 or http: 8080/health",
					h.Test[1])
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
