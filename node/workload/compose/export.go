package compose

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Export returns a Compose file from which Load builds the same app, apart from the fields that the masters set. The
// file refers to secrets and configs by their names in the cluster, and omits most defaults.
func Export(app workload.App) (string, error) { return render(describe(app)) }

// describe returns the sections of an app's Compose file, in order.
func describe(app workload.App) []doc {
	services := doc{}
	volumes := doc{}
	networks := doc{}
	paths := doc{}
	secrets := doc{}
	configs := doc{}
	for i, implied := range implied(app) {
		s := app.Services[i]
		all := s
		s.Spec = s.Spec.Only(0)
		d := describeSpec(s, configs, secrets)
		describeHooks(all, d, configs, secrets)
		d["deploy"] = describeDeploy(s)
		d[extension] = describeExtension(s, implied)
		services[s.Name] = d
	}
	for key, v := range app.Volumes {
		x := describeProtection(app.Protections[key])
		if v.Floating || v.Remote() {
			x["floating"] = &v.Floating
		}
		volumes[key] = &doc{
			"name":        v.Name,
			"external":    v.External,
			"driver":      v.Driver,
			"driver_opts": v.DriverOpts,
			"labels":      v.Labels,
			extension:     x,
		}
	}
	for source, p := range app.Protections {
		if strings.HasPrefix(source, "/") {
			paths[source] = describeProtection(p)
		}
	}
	for key, n := range app.Networks {
		subnets := mapped(n.Subnets, func(subnet string) any {
			outside := func(gateway string) bool { return !workload.Within(gateway, subnet) }
			gateways := slices.DeleteFunc(slices.Clone(n.Gateways), outside)
			return doc{"subnet": subnet, "gateway": strings.Join(gateways, "")}
		})
		d := doc{
			"name":        n.Name,
			"external":    n.External,
			"internal":    n.Internal,
			"driver":      n.Driver,
			"driver_opts": n.DriverOpts,
			"labels":      n.Labels,
			"enable_ipv6": n.IPv6,
			"ipam":        doc{"config": subnets},
		}
		networks[key] = d
		if key != "default" {
			networks[key] = &d
		}
	}
	return []doc{
		{"name": app.Name},
		{
			extension: doc{
				"timezone":   app.Timezone,
				"mqtt":       app.Broker,
				"signals":    app.Signals,
				"paths":      paths,
				"stay_local": app.StaysLocal,
			},
		},
		{"services": services},
		{"volumes": volumes},
		{"networks": networks},
		{"secrets": secrets},
		{"configs": configs},
	}
}

// implied returns the app's services with the values of move_after and beside that Load derives if the exported file
// does not set them.
func implied(app workload.App) []workload.Service {
	p := &project{
		app:     app.Clone(),
		folder:  os.DevNull,
		names:   map[string]string{},
		compose: &types.Project{Volumes: types.Volumes{}},
	}
	for key, v := range app.Volumes {
		p.compose.Volumes[key] = types.VolumeConfig{
			Extensions: types.Extensions{extension: map[string]any{"floating": v.Floating}},
		}
	}
	for i, s := range app.Services {
		p.names[s.Name] = s.Name
		p.app.Services[i].Placement.Beside = nil
		p.mobility(&p.app.Services[i])
	}
	p.beside()
	return p.app.Services
}

// describeSpec also adds the service's files to configs and secrets.
func describeSpec(service workload.Service, configs, secrets doc) doc {
	s := service.Spec
	dependencies := doc{}
	for _, on := range service.DependsOn {
		dependencies[on.Service] = doc{"condition": on.Condition, "required": unless(!on.Optional, true)}
	}
	d := doc{
		"image":             s.Image,
		"pull_policy":       unless(s.PullPolicy, workload.PullMissing),
		"platform":          s.Platform,
		"command":           s.Command,
		"entrypoint":        s.Entrypoint,
		"environment":       s.Env,
		"labels":            s.Labels,
		"annotations":       s.Annotations,
		"hostname":          s.Hostname,
		"domainname":        s.Domainname,
		"user":              s.User,
		"group_add":         s.GroupAdd,
		"working_dir":       s.WorkingDir,
		"tty":               s.TTY,
		"stdin_open":        s.StdinOpen,
		"init":              s.Init,
		"depends_on":        dependencies,
		"ports":             mapped(s.Ports, describePort),
		"expose":            s.Expose,
		"networks":          describeNetworks(s.Networks),
		"network_mode":      s.NetworkMode,
		"extra_hosts":       s.ExtraHosts,
		"dns":               s.DNS,
		"dns_search":        s.DNSSearch,
		"dns_opt":           s.DNSOptions,
		"secrets":           describeFiles(s.Secrets, "/run/secrets/", secrets),
		"configs":           describeFiles(s.Configs, "/", configs),
		"privileged":        s.Privileged,
		"cap_add":           s.CapAdd,
		"cap_drop":          s.CapDrop,
		"security_opt":      s.SecurityOpt,
		"read_only":         s.ReadOnly,
		"pid":               s.PIDMode,
		"ipc":               s.IPCMode,
		"sysctls":           s.Sysctls,
		"ulimits":           s.Ulimits,
		"shm_size":          sizeText(s.ShmSize),
		"oom_score_adj":     unless(s.OOMScoreAdj, -500*service.Priority.Rank()),
		"umask":             s.Umask,
		"healthcheck":       s.Health,
		"logging":           s.Logging,
		"restart":           s.Restart.Policy,
		"stop_signal":       s.StopSignal,
		"stop_grace_period": unless(s.StopGrace, topology.Duration(defaultGrace)),
		"devices": append(mapped(s.Devices, func(d workload.Device) any {
			return doc{"source": d.Source, "target": d.Target, "permissions": unless(d.Permissions, "rwm")}
		}), mapped(s.CDI, describeCDI)...),
	}
	if host := s.SharesNetwork(); host != "" && dependencies[host] == nil { // service:NAME would add a dependency
		d["network_mode"] = "container:" + host
	}
	describeMounts(s.Mounts, d)
	return d
}

// describeMounts adds mounts to the description d of a container.
func describeMounts(mounts []workload.Mount, d doc) {
	// Only tmpfs has options.
	short := slices.IndexFunc(mounts, func(m workload.Mount) bool { return len(m.Options) > 0 })
	if short < 0 {
		short = len(mounts)
	}
	d["volumes"] = mapped(mounts[:short], describeMount)
	d["tmpfs"] = mapped(mounts[short:], describeTmpfs)
}

func describeCDI(name string) any {
	if strings.Contains(name, ":") { // the short syntax would split it
		return doc{"source": name, "target": name}
	}
	return name
}

func describePort(p workload.PublishedPort) any {
	if p.HostIP == "" && p.HostPort > 0 && !p.OwnNode {
		return strings.TrimSuffix(fmt.Sprintf("%d:%d/%s", p.HostPort, p.ContainerPort, p.Protocol), "/tcp")
	}
	return doc{
		"host_ip":   p.HostIP,
		"published": p.HostPort,
		"target":    p.ContainerPort,
		"protocol":  unless(p.Protocol, "tcp"),
		"mode":      only(p.OwnNode, "host"),
	}
}

func describeNetworks(uses []workload.NetworkUse) doc {
	out := doc{}
	sorted := slices.IsSortedFunc(uses, func(a, b workload.NetworkUse) int { return strings.Compare(a.Name, b.Name) })
	for i, n := range uses {
		d := doc{
			"aliases":      n.Aliases,
			"ipv4_address": n.IPv4Address,
			"ipv6_address": n.IPv6Address,
			"mac_address":  n.MACAddress,
			"priority":     only(!sorted, len(uses)-i),
		}
		d["use_service_name_alias"] = unless(!n.NoServiceName, true)
		out[n.Name] = d
		if len(uses) > 1 || n.Name != "default" {
			out[n.Name] = &d
		}
	}
	return out
}

func describeMount(m workload.Mount) any {
	bind := m.Type == workload.MountBind
	hasOptions := m.CreatePath != bind || m.NoCopy || m.Propagation+m.SELinux+m.Subpath != ""
	plain := m.Source != "" && !hasOptions && !m.Shared()
	if plain && !strings.Contains(m.Source+m.Target, ":") {
		return m.Source + ":" + m.Target + only(m.ReadOnly, ":ro")
	}
	return doc{
		"type":      m.Type,
		"source":    m.Source,
		"target":    m.Target,
		"read_only": m.ReadOnly,
		"bind": doc{
			"propagation":      m.Propagation,
			"selinux":          m.SELinux,
			"create_host_path": only(bind, &m.CreatePath),
		},
		"volume": doc{"nocopy": m.NoCopy, "subpath": m.Subpath},
		"tmpfs":  doc{"size": sizeText(m.Size), "mode": only(!m.Shared(), m.Mode)},
		extension: doc{
			"scratch": m.Scratch,
			"group":   m.Group,
			"mode":    only(m.Shared() && m.Mode != 0, fmt.Sprintf("%04o", m.Mode)),
		},
	}
}

func describeTmpfs(m workload.Mount) any {
	options := []string{
		only(m.Size != 0, "size="+sizeText(m.Size)),
		only(m.Mode != 0, fmt.Sprintf("mode=%o", m.Mode)),
		only(m.ReadOnly, "ro"),
	}
	options = slices.DeleteFunc(append(options, m.Options...), func(option string) bool { return option == "" })
	return strings.TrimSuffix(m.Target+":"+strings.Join(options, ","), ":")
}

// describeFiles also declares the files in all. dir is the directory of their default target.
func describeFiles(uses []workload.SecretUse, dir string, all doc) []any {
	uses = slices.DeleteFunc(slices.Clone(uses), func(u workload.SecretUse) bool {
		return u.Env != "" || u.FromProject()
	})
	return mapped(uses, func(u workload.SecretUse) any {
		all[u.Name] = doc{"external": true}
		if u == (workload.SecretUse{Name: u.Name, Target: dir + u.Name, Mode: 0o444}) {
			return u.Name
		}
		return doc{"source": u.Name, "target": u.Target, "mode": only(u.Mode != 0o444, fmt.Sprintf("%04o", u.Mode)),
			"uid": only(u.UID != 0, strconv.Itoa(u.UID)), "gid": only(u.GID != 0, strconv.Itoa(u.GID))}
	})
}

func describeDeploy(s workload.Service) doc {
	amount := func(a workload.Amount) doc { return doc{"cpus": a.CPU, "memory": sizeText(a.Memory), "pids": a.PIDs} }
	standard := func(action workload.FailureAction) workload.Update { return new(service).update(nil, action, "") }
	spread := func(label string) any { return doc{"spread": "node.labels." + label} }
	r := s.Spec.Restart
	return doc{
		"mode":     unless(s.Mode, workload.ModeReplicated),
		"replicas": only(s.Mode == workload.ModeReplicated, unless(s.Replicas, 1)),
		"placement": doc{
			"constraints": mapped(s.Placement.Constraints, func(c workload.Constraint) any { return c.String() }),
			"preferences": mapped(s.Placement.Spread, spread), "max_replicas_per_node": s.Placement.MaxPerNode,
		},
		"resources": doc{"limits": amount(s.Spec.Limits), "reservations": amount(s.Spec.Reservations)},
		"restart_policy": only(r != workload.Restart{Policy: r.Policy},
			doc{"condition": r.Policy, "max_attempts": r.MaxAttempts, "delay": r.Delay, "window": r.Window}),
		"update_config":   unless(s.Update, standard(workload.FailureRollback)),
		"rollback_config": unless(s.Rollback, standard(workload.FailurePause)),
	}
}

func describeExtension(s, implied workload.Service) doc {
	variables := doc{}
	uploads := doc{}
	for _, u := range s.Spec.Secrets {
		if u.Env != "" {
			variables[u.Env] = u.Name
		} else if u.FromProject() {
			uploads[projectKey(u)] = u.Name
		}
	}
	describeDeliveries(s.Spec, uploads)
	x := doc{
		"exclusive":     s.Exclusive,
		"move_after":    unless(s.MoveAfter, implied.MoveAfter),
		"offline":       doc{"stop_after": s.Spec.StopAfter},
		"pin":           s.Placement.Node,
		"beside":        only(!slices.Equal(s.Placement.Beside, implied.Placement.Beside), &s.Placement.Beside),
		"devices":       only(s.Placement.DevicesAlone, "exclusive"),
		"logs":          s.Logs,
		"egress":        only(s.Spec.Egress != nil, &s.Spec.Egress),
		"rules":         s.Rules,
		"autoscale":     s.Autoscale,
		"priority":      s.Priority,
		"disposable":    s.Disposable,
		"secret_env":    variables,
		"project_files": uploads,
		"probes":        doc{"live": describeProbe(s.Spec.Live), "ready": describeProbe(s.Spec.Ready)},
	}
	if s.Placement.Floating {
		x["move_after"] = &s.MoveAfter
	}
	if m := s.Metrics; m != nil {
		x["metrics"] = strconv.Itoa(m.Port) + m.Path
	}
	if w := s.Web; w != nil {
		x["host"] = w.Host
		x["path"] = w.Path
		x["port"] = w.Target()
		x["certificate"] = w.Secret
		x["allow_from"] = w.Access.AllowFrom
		x["basic_auth"] = w.Access.BasicAuth
		x["forward_auth"] = doc{"address": w.Access.ForwardAuth.Address, "headers": w.Access.ForwardAuth.Headers}
		x["protocol"] = only(w.H2C, "h2c") + only(w.TLS, "https")
		x["trusted_proxies"] = w.TrustedProxies
	}
	return x
}

func describeProtection(p workload.Protection) doc {
	b := p.Backup
	return doc{"copies": p.Copies, "max_loss": p.MaxLoss, "size": sizeText(p.Size), "history": sizeText(p.History),
		"backup": doc{"to": b.To, "every": b.Every, "keep": b.Keep, "stop": b.Stop}}
}

// sizeText formats a size with the largest unit that is exact. It returns "" for 0.
func sizeText(n int64) string {
	unit := 0
	for ; n > 0 && n%1024 == 0 && unit < 3; unit++ {
		n /= 1024
	}
	return only(n != 0, strconv.FormatInt(n, 10)+[]string{"b", "k", "m", "g"}[unit])
}

// only returns value if the condition holds, and otherwise the zero value, which a doc omits.
func only[T any](condition bool, value T) (zero T) {
	if condition {
		return value
	}
	return zero
}

// unless returns a value that a doc omits only if it equals standard.
func unless[T comparable](value, standard T) *T { return only(value != standard, &value) }

func mapped[T any](list []T, f func(T) any) (out []any) {
	for _, v := range list {
		out = append(out, f(v))
	}
	return out
}
