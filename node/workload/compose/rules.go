package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// rule specifies how a Compose key is handled.
type rule struct {
	// no is the error message for a rejected key, and skip the warning for an ignored one. If both are empty, the key
	// is supported.
	no, skip string
	// same is a value that is accepted because it has no effect.
	same string
	// hint suggests a workaround.
	hint string
	// keys holds the rules for nested keys; "*" matches any key. If it is nil, all are accepted.
	keys map[string]rule
}

// used returns a table of supported keys.
func used(names ...string) map[string]rule {
	m := map[string]rule{}
	for _, n := range names {
		m[n] = rule{}
	}
	return m
}

func with(m map[string]rule, more map[string]rule) map[string]rule {
	maps.Copy(m, more)
	return m
}

// each returns a rule for a mapping of user-defined names that all have the same keys.
func each(keys map[string]rule) rule { return rule{keys: map[string]rule{"*": {keys: keys}}} }

const (
	unsupported = "is not supported"
	ignored     = "is not supported and is ignored"
)

// topRules returns the rules for top-level keys.
func topRules() map[string]rule {
	return with(used("name", "services"), map[string]rule{
		"include":  {keys: used("path", "env_file", "project_directory")},
		"models":   {no: unsupported, hint: "run the model as a service"},
		"volumes":  each(resourceRules("driver", "driver_opts")),
		"networks": each(networkRules()),
		"secrets":  each(fileRules()),
		"configs":  each(fileRules()),
	})
}

// resourceRules is like used, and adds the keys that volumes, networks, secrets and configs share.
func resourceRules(names ...string) map[string]rule {
	return with(used(names...), map[string]rule{"name": {}, "labels": {}, "external": {keys: used("name")}})
}

func networkRules() map[string]rule {
	options := map[string]rule{"*": {}}
	for key, value := range bridgeDefaults() {
		options[key] = rule{no: unsupported, same: value}
	}
	return with(resourceRules("driver", "internal", "enable_ipv4", "enable_ipv6"), map[string]rule{
		"driver_opts": {keys: options},
		"attachable":  {skip: "is ignored: only the app's containers use its networks"},
		"ipam": {keys: map[string]rule{
			"driver":  {skip: "is ignored: Podman assigns the addresses"},
			"options": {no: unsupported},
			"config": {keys: with(used("subnet", "gateway", "ip_range"), map[string]rule{
				"aux_addresses": {no: unsupported, hint: "assign service addresses with ipv4_address"},
			})},
		}},
	})
}

// bridgeDefaults returns the Docker bridge options that Podman lacks, each with the value that has no effect.
func bridgeDefaults() map[string]string {
	return map[string]string{
		"com.docker.network.bridge.enable_icc":           "true",
		"com.docker.network.bridge.enable_ip_masquerade": "true",
		"com.docker.network.bridge.host_binding_ipv4":    "0.0.0.0",
	}
}

func fileRules() map[string]rule {
	return with(resourceRules("file", "environment", "content"), map[string]rule{
		"driver":          {no: unsupported, hint: "remove it: piccolo stores the content itself"},
		"driver_opts":     {no: unsupported},
		"template_driver": {no: unsupported, hint: "use Compose variables in the content instead"},
	})
}

func serviceRules() map[string]rule {
	m := used("annotations", "cap_add", "cap_drop", "command", "cpu_period", "cpu_quota", "cpus", "dns", "dns_opt",
		"dns_search", "domainname", "entrypoint", "environment", "expose", "extra_hosts", "group_add", "hostname",
		"image", "init", "ipc", "label_file", "labels", "mac_address", "mem_limit", "mem_reservation", "network_mode",
		"oom_score_adj", "pid", "pids_limit", "platform", "privileged", "profiles", "pull_policy", "read_only",
		"restart", "scale", "security_opt", "shm_size", "stdin_open", "stop_grace_period", "stop_signal", "sysctls",
		"tmpfs", "tty", "umask", "user", "working_dir")
	m["configs"] = rule{keys: used("source", "target", "uid", "gid", "mode")}
	m["secrets"] = m["configs"]
	m["devices"] = rule{keys: used("source", "target", "permissions")}
	m["env_file"] = rule{keys: used("path", "format", "required")}
	m["extends"] = rule{keys: used("service", "file")}
	m["logging"] = rule{keys: used("driver", "options")}
	m["ulimits"] = each(used("soft", "hard"))
	m["healthcheck"] = rule{
		keys: used("disable", "interval", "retries", "test", "timeout", "start_period", "start_interval"),
	}
	m["depends_on"] = each(used("condition", "required", "restart"))
	networkKeys := used("aliases", "ipv4_address", "ipv6_address", "mac_address", "priority", "use_service_name_alias")
	m["networks"] = each(with(networkKeys, map[string]rule{
		"interface_name": {no: unsupported}, "link_local_ips": {no: unsupported}, "driver_opts": {no: unsupported},
		"gw_priority": {no: unsupported, hint: "use priority: the first network provides the default gateway"},
	}))
	m["ports"] = rule{keys: with(used("mode", "host_ip", "target", "published", "protocol"), map[string]rule{
		"name":         {skip: "has no effect"},
		"app_protocol": {skip: "has no effect"},
	})}
	m["volumes"] = rule{keys: with(used("type", "source", "target", "read_only"), map[string]rule{
		"consistency": {skip: "has no effect on Linux"},
		"bind": {
			keys: with(used("propagation", "create_host_path", "selinux"), map[string]rule{
				"recursive": {no: unsupported, hint: "bind mounts are always recursive"},
			}),
		},
		"volume": {
			keys: with(used("nocopy", "subpath"), map[string]rule{
				"labels": {
					no:   unsupported,
					hint: "use a named volume and set its labels under the top-level volumes key",
				},
			}),
		},
		"tmpfs": {keys: used("size", "mode")},
		"image": {keys: used("subpath")}, // mounts refuses the type
	})}
	m["gpus"] = rule{keys: gpuRules()}
	m["build"] = rule{keys: buildRules()}
	m["deploy"] = rule{keys: deployRules()}
	maps.Copy(m, skippedRules())
	maps.Copy(m, refusedRules())
	addHookRules(m)
	return m
}

func gpuRules() map[string]rule {
	return with(used("driver", "count", "device_ids", "capabilities"), map[string]rule{"options": {no: unsupported}})
}

func deployRules() map[string]rule {
	update := used("parallelism", "delay", "failure_action", "monitor", "max_failure_ratio", "order")
	return with(used("mode", "replicas", "labels", "endpoint_mode"), map[string]rule{
		"update_config":   {keys: update},
		"rollback_config": {keys: update},
		"restart_policy":  {keys: used("condition", "delay", "max_attempts", "window")},
		"placement": {keys: with(used("constraints", "max_replicas_per_node"), map[string]rule{
			"preferences": {keys: used("spread")},
		})},
		"resources": {keys: map[string]rule{
			"limits": {keys: used("cpus", "memory", "pids")},
			"reservations": {keys: with(used("cpus", "memory"), map[string]rule{
				"devices": {keys: gpuRules()},
				"generic_resources": {
					no:   unsupported,
					hint: "label the nodes that have the resource and use a node.labels.… constraint",
				},
			})},
		}},
	})
}

// skippedRules returns the rules for service keys that Piccolo does not need.
func skippedRules() map[string]rule {
	return map[string]rule{
		"attach":         {skip: "is ignored: use `piccolo logs` to view the output"},
		"container_name": {skip: "is used only as a network alias: containers are named APP-SERVICE-SLOT-HASH"},
		"develop":        {skip: "is used only by docker compose watch"},
		"links":          {skip: "are not needed: services reach each other by name"},
	}
}

// refusedRules returns the rules for unsupported service keys that would affect how a container runs.
func refusedRules() map[string]rule {
	return map[string]rule{
		"blkio_config": {skip: ignored},
		"cgroup": {
			no:   unsupported,
			same: "private",
			hint: "remove it: each container has its own cgroup namespace",
		},
		"cgroup_parent":  {skip: ignored},
		"cpu_count":      {no: unsupported, hint: "use cpus"},
		"cpu_percent":    {no: unsupported, hint: "use cpus"},
		"cpu_rt_period":  {no: unsupported},
		"cpu_rt_runtime": {no: unsupported},
		"cpu_shares": {
			skip: ignored,
			hint: "use deploy.resources.reservations.cpus to reserve CPU for the service",
		},
		"cpuset":          {skip: ignored, hint: "use cpus to limit CPU usage"},
		"credential_spec": {no: "is supported only on Windows"},
		"device_cgroup_rules": {
			skip: ignored,
			hint: "list the devices under devices, " +
				"or set privileged: true to also allow devices that are plugged in later",
		},
		"external_links":     {no: unsupported, hint: "attach both containers to an external network"},
		"isolation":          {no: "is supported only on Windows"},
		"mem_swappiness":     {skip: ignored},
		"memswap_limit":      {skip: ignored, hint: "mem_limit still applies"},
		"models":             {no: unsupported, hint: "run the model as a service"},
		"oom_kill_disable":   {skip: ignored, hint: "use oom_score_adj to make the container the last to be killed"},
		"provider":           {no: unsupported, hint: "run it as a service"},
		"pull_refresh_after": {no: unsupported, hint: "use pull_policy: always"},
		"runtime":            {no: unsupported, same: "runc", hint: "set it in the node's containers.conf"},
		"storage_opt":        {no: unsupported},
		"use_api_socket":     {no: unsupported, hint: "mount /run/podman/podman.sock"},
		"userns_mode":        {no: unsupported, same: "host", hint: "set user instead"},
		"uts":                {no: unsupported, hint: "use hostname"},
		"volumes_from":       {no: unsupported, hint: "mount the same named volumes in both services"},
	}
}

// check applies the rules to the merged files.
func (p *project) check(model map[string]any) {
	rules := topRules()
	for _, key := range slices.Sorted(maps.Keys(model)) {
		r, known := rules[key]
		p.apply(r, known, model[key], key)
	}
	services, _ := model["services"].(map[string]any)
	own := jobRules() // the schema keeps the keys of services and jobs apart
	for _, name := range slices.Sorted(maps.Keys(services)) {
		service, ok := services[name].(map[string]any)
		if !ok || !p.active(service) {
			continue
		}
		if image, _ := service["image"].(string); !p.isBuilt(image) {
			service = maps.Clone(service)
			delete(service, "build")
		}
		p.below(own, service, "services", name)
	}
}

// active reports whether a service is enabled by the profiles.
func (p *project) active(service map[string]any) bool {
	profiles, _ := service["profiles"].([]any)
	return len(profiles) == 0 || slices.Contains(p.profiles, "*") || slices.ContainsFunc(profiles, func(v any) bool {
		s, ok := v.(string)
		return ok && slices.Contains(p.profiles, s)
	})
}

// below applies the rules to every key of a mapping.
func (p *project) below(rules map[string]rule, m map[string]any, path ...string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		r, known := rules[key]
		if !known {
			r, known = rules["*"]
		}
		p.apply(r, known, m[key], append(slices.Clone(path), key)...)
	}
}

// apply records the finding for a key, if any, and recurses into its value.
func (p *project) apply(r rule, known bool, value any, path ...string) {
	key := path[len(path)-1]
	if key == extension && !allowsExtension(path) {
		p.fail("must be set on a service or volume", "", path...)
		return
	}
	switch {
	case strings.HasPrefix(key, "x-") || strings.HasPrefix(key, "#"):
		if hint := suggestExtension(path); hint != "" {
			p.warnAt("is ignored", hint, path...)
		}
		return
	case !known:
		p.fail(unsupported, "", path...)
		return
	case r.same != "" && value == r.same:
		return
	case r.no != "":
		p.fail(r.no, r.hint, path...)
		return
	case r.skip != "":
		f := p.finding(r.skip, r.hint, path...)
		f.Minor = r.skip != ignored
		p.warn(f)
		return
	case r.keys == nil:
		return
	}
	switch v := value.(type) {
	case map[string]any:
		p.below(r.keys, v, path...)
	case []any:
		for i, item := range v {
			if m, ok := item.(map[string]any); ok {
				p.below(r.keys, m, append(slices.Clone(path), index(i))...)
			}
		}
	}
}

// allowsExtension reports whether path is a key of the top level, a service, a volume, a mount or a start hook.
func allowsExtension(path []string) bool {
	if n := len(path); n >= 5 && path[0] == "services" {
		listed := path[2] == "volumes" || path[2] == "pre_start" || path[2] == "post_start"
		return listed && (n == 5 || n == 7 && path[4] == "volumes")
	}
	return len(path) == 1 || len(path) == 3 && (path[0] == "services" || path[0] == "volumes")
}

func index(i int) string { return strconv.Itoa(i) }

// finding returns a Finding for path, with its file and line.
func (p *project) finding(message, hint string, path ...string) Finding {
	path = p.sources.asWritten(path)
	shown := slices.DeleteFunc(slices.Clone(path), func(s string) bool { return strings.HasPrefix(s, "~") })
	f := Finding{Key: strings.Join(shown, "."), Message: message, Hint: hint}
	if isServiceSection(path[0]) && len(path) > 1 {
		f.Service = path[1]
	}
	f.File, f.Line, _ = p.sources.at(path...)
	return f
}

// fail records an error. A path element that starts with '~' selects the list item that contains the text after the
// '~'.
func (p *project) fail(message, hint string, path ...string) {
	p.errors = append(p.errors, p.finding(message, hint, path...))
}

func (p *project) warnAt(message, hint string, path ...string) {
	p.warn(p.finding(message, hint, path...))
}

// Names that the kernel and Podman accept. Without these lists, an invalid name would fail only when the node creates
// the container.
var (
	capabilities = strings.Fields(`ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN
		DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE
		MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN
		SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO
		SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM`)
	limits = strings.Fields(`as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime
		sigpending stack`)
	signals = strings.Fields(`ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR QUIT SEGV
		STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ`)
	security = strings.Fields("apparmor label mask no-new-privileges proc-opts seccomp unmask")

	// otherSignal matches numeric and real-time signals. App.Validate rejects malformed names.
	otherSignal = lean.Regexp(`^([0-9]+|(SIG)?RTM(IN|AX)([+-][0-9]+)?)$`)
	word        = lean.Regexp(`^[A-Z0-9]+$`)
)

// known rejects capabilities, ulimits, signals and security options that Linux or Podman does not have.
func (s *service) known() {
	for key, list := range map[string][]string{"cap_add": s.in.CapAdd, "cap_drop": s.in.CapDrop} {
		for _, name := range list {
			if !slices.Contains(capabilities, strings.TrimPrefix(strings.ToUpper(name), "CAP_")) {
				s.fail(fmt.Sprintf("unknown capability %q", name), "", key, "~"+name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.in.Ulimits)) {
		if !slices.Contains(limits, strings.ToLower(name)) {
			s.fail("unknown ulimit", "use one of "+strings.Join(limits, ", "), "ulimits", name)
		}
	}
	signal := strings.ToUpper(s.in.StopSignal)
	listed := slices.Contains(signals, strings.TrimPrefix(signal, "SIG"))
	if word.MatchString(signal) && !otherSignal.MatchString(signal) && !listed {
		s.fail(fmt.Sprintf("unknown signal %q", s.in.StopSignal), "", "stop_signal")
	}
	for _, line := range s.in.SecurityOpt {
		name := line
		if at := strings.IndexAny(line, "=:"); at >= 0 {
			name = line[:at]
		}
		hint := "use one of " + strings.Join(security, ", ")
		if name == "systempaths" {
			hint = "use unmask=ALL"
		}
		if !slices.Contains(security, name) {
			s.fail(fmt.Sprintf("Podman does not support %q", name), hint, "security_opt", "~"+line)
		}
	}
}
