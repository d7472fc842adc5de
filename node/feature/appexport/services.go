package appexport

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// adaptServices changes what cannot work on one Docker host, and lists what will differ there.
func (e *exporter) adaptServices() {
	for _, original := range e.App.Services {
		s := e.out.Service(original.Name)
		s.Spec.PullPolicy = cmp.Or(s.Spec.PullPolicy, workload.PullMissing)
		e.adaptInstances(s)
		e.adaptHealth(s)
		e.adaptTemplates(s)
		adaptLogging(s)
		e.listClusterOnlySettings(s)
	}
	e.adaptNetworks()
	e.listArchitectures()
}

// adaptLogging replaces the drivers that only Podman has.
func adaptLogging(s *workload.Service) {
	logging := s.Spec.Logging
	if logging == nil {
		return
	}
	if logging.Driver == "k8s-file" || logging.Driver == "passthrough" {
		logging.Driver = "json-file"
	}
}

func (e *exporter) adaptInstances(s *workload.Service) {
	if s.Mode == workload.ModeGlobal {
		s.Replicas = 1
	}
	s.Mode = workload.ModeReplicated
	hasFixedPort := slices.ContainsFunc(s.Spec.Ports, func(p workload.PublishedPort) bool { return p.HostPort > 0 })
	usesHostPorts := hasFixedPort || s.Spec.NetworkMode == "host"
	switch {
	case s.Gate() != "":
		s.Replicas = 0
		e.addDifference("%s does not start, because a rule controls it; use `docker compose run %[1]s`", s.Name)
	case slices.Contains(e.StoppedServices, s.Name):
		s.Replicas = 0
		e.addDifference("%s does not start, because it is stopped in the cluster; raise its replicas to start it",
			s.Name)
	case s.Replicas > 1 && usesHostPorts:
		e.addDifference("%s has 1 replica instead of %d, because they would need the same port", s.Name, s.Replicas)
		s.Replicas = 1
	}
}

// adaptHealth turns a probe with a command into the health check, and keeps services from waiting for other probes.
func (e *exporter) adaptHealth(s *workload.Service) {
	probe := cmp.Or(s.Spec.Ready, s.Spec.Live)
	switch {
	case probe != nil && !probe.Dials():
		s.Spec.Health = probe
	case probe != nil:
		e.addDifference("the probes of %s do not run, and no service waits for them", s.Name)
		e.awaitOnlyStartOf(s.Name)
	}

	// Docker Compose refuses a start interval without a start period.
	health := s.Spec.Health
	if health != nil && health.StartPeriod == 0 {
		health.StartInterval = 0
	}
}

// awaitOnlyStartOf lets the dependents of a service start without waiting until it is healthy.
func (e *exporter) awaitOnlyStartOf(service string) {
	for _, dependent := range e.out.Services {
		for n, d := range dependent.DependsOn {
			if d.Service == service && d.Condition == workload.ConditionHealthy {
				dependent.DependsOn[n].Condition = workload.ConditionStarted
			}
		}
	}
}

// adaptTemplates fills in Swarm's placeholders, which Docker Compose leaves alone.
func (e *exporter) adaptTemplates(s *workload.Service) {
	if !s.Spec.Templates {
		return
	}
	e.addDifference("the templates of %s have the values of its first instance", s.Name)
	node := cmp.Or(e.Containers[s.Name].Node, "docker")
	task := e.App.Name + "-" + s.Name + "-1"
	values := map[string]string{
		".Node.ID":       node,
		".Node.Hostname": node,
		".Service.Name":  e.App.Name + "_" + s.Name,
		".Task.Slot":     "1",
		".Task.ID":       task,
		".Task.Name":     task,
	}
	fill := func(text string) string {
		known, _ := workload.Placeholders(text)
		for _, placeholder := range known {
			field := strings.Trim(placeholder, "{}- ")
			text = strings.ReplaceAll(text, placeholder, values[field])
		}
		return text
	}
	s.Spec.Hostname = fill(s.Spec.Hostname)
	environments := []map[string]string{s.Spec.Env}
	for _, hook := range slices.Concat(s.Spec.PreStart, s.Spec.PostStart, s.Spec.PreStop) {
		environments = append(environments, hook.Env)
	}
	for _, env := range environments {
		for name, value := range env {
			env[name] = fill(value)
		}
	}
}

// listClusterOnlySettings lists the settings of a service that only a cluster can honor.
func (e *exporter) listClusterOnlySettings(s *workload.Service) {
	if s.Web != nil {
		e.addDifference("nothing serves the website %s; "+
			"put a proxy with its certificate and access rules before port %d of %s",
			s.Web.Host, s.Web.Target(), s.Name)
		for _, secret := range []string{s.Web.Secret, s.Web.Access.BasicAuth} {
			if secret != "" {
				e.leaveBehind("secret %s, which only the website %s uses", secret, s.Web.Host)
			}
		}
	}
	for _, target := range e.Containers[s.Name].Unkept {
		e.leaveBehind("the anonymous volume %s of %s, which is disposable or separate for each instance", target, s.Name)
	}
	if s.Spec.Egress != nil {
		e.addDifference("%s may connect to any address", s.Name)
	}
	hasUnlistedRules := len(s.Rules) > 0 && s.Gate() == "" // adaptInstances lists a service that a rule starts
	if s.Autoscale != nil || hasUnlistedRules {
		e.addDifference("the rules of %s do not run", s.Name)
	}
	if s.Spec.HasHooks() {
		e.addDifference("the hooks of %s need a recent Docker Compose", s.Name)
	}
	for _, p := range s.Spec.Ports {
		address, err := netip.ParseAddr(strings.Trim(p.HostIP, "[]"))
		isOnOneAddress := err == nil && !address.IsLoopback() && !address.IsUnspecified()
		if isOnOneAddress {
			e.addDifference("%s publishes port %d on %s, which the Docker host must have", s.Name, p.HostPort, address)
		}
	}
	if len(e.App.Protections) > 0 {
		e.addDifference("the data has no copies and no backups")
	}
}

// adaptNetworks lets Docker Compose create the external networks, as a cluster does.
func (e *exporter) adaptNetworks() {
	for _, key := range slices.Sorted(maps.Keys(e.out.Networks)) {
		n := e.out.Networks[key]
		if !n.External {
			continue
		}
		n.Name = cmp.Or(n.Name, key)
		n.External = e.hasFixedAddressesOn(key)
		if n.External {
			e.addDifference("network %s must exist, with a subnet for the services' addresses", n.Name)
		} else {
			e.addDifference("the other apps on network %s are not in the export", n.Name)
		}
		e.out.Networks[key] = n
	}
}

// hasFixedAddressesOn reports whether any service asks for a certain address on a network.
func (e *exporter) hasFixedAddressesOn(network string) bool {
	for _, s := range e.out.Services {
		for _, use := range s.Spec.Networks {
			hasAddress := use.IPv4Address != "" || use.IPv6Address != ""
			if use.Name == network && hasAddress {
				return true
			}
		}
	}
	return false
}

// listArchitectures names the nodes' architectures if the export has images or data that may depend on them.
func (e *exporter) listArchitectures() {
	var all []string
	for _, c := range e.Containers {
		if c.Arch != "" {
			all = append(all, c.Arch)
		}
	}
	hasImagesOrData := len(e.builds) > 0 || len(e.script.volumes) > 0
	if len(all) == 0 || !hasImagesOrData {
		return
	}
	slices.Sort(all)
	names := strings.Join(slices.Compact(all), " and ")
	e.addDifference("the app ran on %s; another architecture may be unable to run its own images or read its databases",
		names)
}

// newService returns a service that has no network and no instances, and is never restarted.
func (e *exporter) newService(like string) workload.Service {
	s := workload.Service{Mode: workload.ModeReplicated}
	s.Name = freeName(like, func(name string) bool { return e.out.Service(name) != nil })
	s.Spec.NetworkMode = "none"
	s.Spec.PullPolicy = workload.PullMissing
	s.Spec.Restart.Policy = workload.RestartNo
	s.Spec.StopGrace = topology.Duration(10 * time.Second) // the default
	return s
}

// freeName returns like, with a number if that is taken.
func freeName(like string, taken func(string) bool) string {
	name := like
	for n := 2; taken(name); n++ {
		name = fmt.Sprintf("%s-%d", like, n)
	}
	return name
}
