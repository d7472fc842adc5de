package workload

import (
	"maps"
	"slices"
	"strings"
)

// HostAccess describes the first Compose setting that gives the app access to the host, or returns "" if there is none.
// A user who can deploy such an app, or run a command in it, can become root on a node.
func (a App) HostAccess() string {
	for _, s := range a.Services {
		if s.Priority == PriorityHigh { // displaces other apps
			return "service " + s.Name + " has priority: high"
		}
		if what := s.Spec.hostAccess(a.Name); what != "" {
			return "service " + s.Name + " has " + what
		}
	}
	for _, name := range slices.Sorted(maps.Keys(a.Volumes)) {
		switch v := a.Volumes[name]; {
		case v.OfHost():
			return "volume " + name + " has a driver or driver_opts"
		case v.External || v.Name != "": // could be any volume on the node
			return "volume " + name + " is external or has a custom name"
		}
	}
	for _, name := range slices.Sorted(maps.Keys(a.Networks)) {
		switch n := a.Networks[name]; {
		case n.Driver != "" && n.Driver != "bridge", len(n.DriverOpts) > 0:
			return "network " + name + " has a driver or driver_opts"
		case len(n.Subnets) > 0: // the node routes these subnets to the containers
			return "network " + name + " has a custom subnet"
		case n.Name == "host":
			return "network " + name + " is the host network"
		}
	}
	return ""
}

// LabelHostAccess is "true" on the container of an instance with host access, because the container may outlive its
// app.
const LabelHostAccess = "io.piccolo.host-access"

// HostAccess reports whether the instance has access to the host; see App.HostAccess.
func (i Instance) HostAccess() bool {
	networks := map[string]Network{}
	for _, use := range i.Spec.Networks {
		if !use.Cluster { // the node itself sets the subnet and options of cluster networks
			networks[use.Name] = i.Networks[use.Name]
		}
	}
	app := App{Name: i.App, Services: []Service{{Spec: i.Spec}}, Volumes: i.Volumes, Networks: networks}
	return app.HostAccess() != ""
}

// OfHost reports whether the volume could be any directory or device on the node.
func (v Volume) OfHost() bool { return v.Driver != "" && v.Driver != "local" || len(v.DriverOpts) > 0 }

// sshPort counts as host access: if an app publishes it, the app replaces the SSH server on every node.
const sshPort = 22

func (s ContainerSpec) hostAccess(app string) string {
	switch {
	case s.Privileged:
		return "privileged"
	case s.NetworkMode != "" && s.NetworkMode != "none" && s.SharesNetwork() == "":
		return "network_mode: " + s.NetworkMode
	case s.PIDMode != "":
		return "pid: " + s.PIDMode
	case s.IPCMode != "":
		return "ipc: " + s.IPCMode
	case len(s.Devices) > 0:
		return "the device " + s.Devices[0].Source
	case len(s.CDI) > 0:
		return "the device " + s.CDI[0]
	case len(s.Annotations) > 0: // annotations control the runtime and its hooks
		return "annotations"
	case s.OOMScoreAdj < 0:
		return "oom_score_adj below 0"
	case slices.ContainsFunc(s.Ports, func(p PublishedPort) bool { return p.HostPort == sshPort }):
		return "host port 22"
	}
	for _, m := range s.Mounts {
		timeZone := slices.Contains([]string{"/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"}, m.Source)
		harmless := timeZone && m.ReadOnly && m.SELinux == ""
		own := IsOwnPath(app, m.Source) && m.Propagation == ""
		if m.Type == MountBind && !harmless && !own {
			return "the host path " + m.Source
		}
	}
	for _, c := range s.CapAdd { // default capabilities may be added back after `cap_drop: [ALL]`
		usual := []string{
			"CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "NET_RAW",
			"SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
		}
		if !slices.Contains(usual, strings.TrimPrefix(strings.ToUpper(c), "CAP_")) {
			return "cap_add: " + c
		}
	}
	for _, o := range s.SecurityOpt {
		if !slices.Contains([]string{"no-new-privileges", "no-new-privileges:true", "no-new-privileges=true"}, o) {
			return "security_opt: " + o
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Sysctls)) {
		if !strings.HasPrefix(name, "net.") {
			return "sysctls: " + name
		}
	}
	if s.Logging != nil {
		for _, name := range slices.Sorted(maps.Keys(s.Logging.Options)) {
			if name != "max-size" && name != "max-file" && name != "tag" { // the path option can write to any file
				return "logging.options: " + name
			}
		}
	}
	return s.hookAccess(app)
}

// Redacted returns a copy of the app without the values that often contain passwords: environment variables, commands
// and volume driver options.
func (a App) Redacted() App {
	const hidden = "[hidden]"
	a = a.Clone()
	for i := range a.Services {
		s := &a.Services[i].Spec
		for name := range s.Env {
			s.Env[name] = hidden
		}
		commands := []*[]string{&s.Command, &s.Entrypoint}
		for _, h := range []*HealthCheck{s.Health, s.Live, s.Ready} {
			if h != nil {
				commands = append(commands, &h.Test)
			}
		}
		for _, hooks := range s.Hooks() {
			for n, h := range hooks {
				for name := range h.Env {
					h.Env[name] = hidden
				}
				commands = append(commands, &hooks[n].Command, &hooks[n].Entrypoint)
			}
		}
		for n := range a.Services[i].Rules {
			commands = append(commands, &a.Services[i].Rules[n].Command)
		}
		for _, c := range commands {
			if len(*c) > 0 {
				*c = []string{hidden}
			}
		}
	}
	for _, v := range a.Volumes {
		for name := range v.DriverOpts {
			v.DriverOpts[name] = hidden
		}
	}
	return a
}
