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

// adaptServices changes what cannot work on one Docker host, and notes what will differ there.
func (e *exporter) adaptServices() {
	for _, original := range e.App.Services {
		s := e.out.Service(original.Name)
		s.Spec.PullPolicy = cmp.Or(s.Spec.PullPolicy, workload.PullMissing)
		e.adaptInstances(s)
		e.adaptHealth(s)
		e.adaptTemplates(s)
		e.noteLosses(s)
		if l := s.Spec.Logging; l != nil && (l.Driver == "k8s-file" || l.Driver == "passthrough") { // Podman's own
			l.Driver = "json-file"
		}
	}
	e.adaptNetworks()
	e.noteArchitectures()
}

func (e *exporter) adaptInstances(s *workload.Service) {
	if s.Mode == workload.ModeGlobal {
		s.Replicas = 1
	}
	s.Mode = workload.ModeReplicated
	hasFixedPort := slices.ContainsFunc(s.Spec.Ports, func(p workload.PublishedPort) bool { return p.HostPort > 0 })
	switch {
	case s.Gate() != "":
		s.Replicas = 0
		e.note("%s does not start, because a rule controls it; use `docker compose run %[1]s`", s.Name)
	case slices.Contains(e.StoppedServices, s.Name):
		s.Replicas = 0
		e.note("%s does not start, because it is stopped in the cluster; raise its replicas to start it", s.Name)
	case s.Replicas > 1 && (hasFixedPort || s.Spec.NetworkMode == "host"):
		e.note("%s has 1 replica instead of %d, because they would need the same port", s.Name, s.Replicas)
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
		e.note("the probes of %s do not run, and no service waits for them", s.Name)
		for _, other := range e.out.Services {
			for n, d := range other.DependsOn {
				if d.Service == s.Name && d.Condition == workload.ConditionHealthy {
					other.DependsOn[n].Condition = workload.ConditionStarted
				}
			}
		}
	}
	if h := s.Spec.Health; h != nil && h.StartPeriod == 0 { // Docker Compose refuses it then
		h.StartInterval = 0
	}
}

// adaptTemplates fills in Swarm's placeholders, which Docker Compose leaves alone.
func (e *exporter) adaptTemplates(s *workload.Service) {
	if !s.Spec.Templates {
		return
	}
	e.note("the templates of %s have the values of its first instance", s.Name)
	node := cmp.Or(e.Containers[s.Name].Node, "docker")
	task := e.App.Name + "-" + s.Name + "-1"
	values := map[string]string{
		".Node.ID": node, ".Node.Hostname": node, ".Service.Name": e.App.Name + "_" + s.Name,
		".Task.Slot": "1", ".Task.ID": task, ".Task.Name": task,
	}
	fill := func(text string) string {
		known, _ := workload.Placeholders(text)
		for _, placeholder := range known {
			text = strings.ReplaceAll(text, placeholder, values[strings.Trim(placeholder, "{}- ")])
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

// noteLosses notes the settings of a service that only a cluster can honor.
func (e *exporter) noteLosses(s *workload.Service) {
	if s.Web != nil {
		e.note("nothing serves the website %s; put a proxy with its certificate and access rules before port %d of %s",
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
		e.note("%s may connect to any address", s.Name)
	}
	if s.Autoscale != nil || len(s.Rules) > 0 && s.Gate() == "" {
		e.note("the rules of %s do not run", s.Name)
	}
	if s.Spec.HasHooks() {
		e.note("the hooks of %s need a recent Docker Compose", s.Name)
	}
	for _, p := range s.Spec.Ports {
		address, err := netip.ParseAddr(strings.Trim(p.HostIP, "[]"))
		if err == nil && !address.IsLoopback() && !address.IsUnspecified() {
			e.note("%s publishes port %d on %s, which the Docker host must have", s.Name, p.HostPort, address)
		}
	}
	if len(e.App.Protections) > 0 {
		e.note("the data has no copies and no backups")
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
		hasAddress := func(s workload.Service) bool {
			return slices.ContainsFunc(s.Spec.Networks, func(use workload.NetworkUse) bool {
				return use.Name == key && use.IPv4Address+use.IPv6Address != ""
			})
		}
		if n.External = slices.ContainsFunc(e.out.Services, hasAddress); n.External {
			e.note("network %s must exist, with a subnet for the services' addresses", n.Name)
		} else {
			e.note("the other apps on network %s are not in the export", n.Name)
		}
		e.out.Networks[key] = n
	}
}

func (e *exporter) noteArchitectures() {
	var all []string
	for _, c := range e.Containers {
		if c.Arch != "" {
			all = append(all, c.Arch)
		}
	}
	if len(all) > 0 && len(e.builds)+len(e.script.volumes) > 0 {
		slices.Sort(all)
		e.note("the app ran on %s; another architecture may be unable to run its own images or read its databases",
			strings.Join(slices.Compact(all), " and "))
	}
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
