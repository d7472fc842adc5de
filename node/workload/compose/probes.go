package compose

import (
	"cmp"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Probe defaults.
const (
	probeInterval = topology.Duration(10 * time.Second)
	probeTimeout  = topology.Duration(5 * time.Second)
	probeRetries  = 3
)

// probes converts the service's probes and reports whether their keys are valid.
func (s *service) probes(value any) bool {
	all, ok := value.(map[string]any)
	for name, keys := range all {
		switch name {
		case "live":
			s.out.Spec.Live = s.probe(name, keys)
		case "ready":
			s.out.Spec.Ready = s.probe(name, keys)
		default:
			ok = false
		}
	}
	return s.must(ok, "must have the keys live or ready, such as ready: {http: 8080/health}", "probes")
}

func (s *service) probe(name string, keys any) *workload.HealthCheck {
	var h workload.HealthCheck
	var http, https, tcp string
	var command []string
	s.decode(keys, map[string]any{
		"http": &http, "https": &https, "tcp": &tcp, "command": &command,
		"interval": &h.Interval, "timeout": &h.Timeout, "retries": &h.Retries, "start_period": &h.StartPeriod,
	}, "services", s.written, extension, "probes", name)
	switch { // Validate rejects a probe without a test
	case http+https+tcp == "":
		h.Test = append([]string{"CMD"}, command...)
	case command == nil && https+tcp == "":
		h.Test = []string{"HTTP", http}
	case command == nil && http+tcp == "":
		h.Test = []string{"HTTPS", https}
	case command == nil && http+https == "":
		h.Test = []string{"TCP", tcp}
	}
	h.Interval = cmp.Or(h.Interval, probeInterval)
	h.Timeout = cmp.Or(h.Timeout, probeTimeout)
	h.Retries = cmp.Or(h.Retries, probeRetries)
	return &h
}

func describeProbe(h *workload.HealthCheck) doc {
	if h == nil || len(h.Test) == 0 {
		return nil
	}
	d := doc{"interval": unless(h.Interval, probeInterval), "timeout": unless(h.Timeout, probeTimeout),
		"retries": unless(h.Retries, probeRetries), "start_period": h.StartPeriod}
	switch {
	case h.Dials():
		d[strings.ToLower(h.Test[0])] = h.Test[1]
	case h.Test[0] == "CMD":
		d["command"] = h.Test[1:]
	case h.Test[0] == "CMD-SHELL":
		d["command"] = []string{"sh", "-c", strings.Join(h.Test[1:], " ")}
	default: // redacted
		d["command"] = h.Test
	}
	return d
}
