package workload

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func appOf(t *testing.T, spec, rest string) (a App) {
	t.Helper()
	if err := json.Unmarshal([]byte(`{"name":"shop","services":[{"name":"web","spec":{`+spec+`}}]`+rest+`}`), &a); err != nil {
		t.Fatal(err)
	}
	return a
}

func TestHostAccessNamesTheSetting(t *testing.T) {
	for _, x := range [][3]string{
		{`"privileged":true`, "", "privileged"},
		{`"network_mode":"host"`, "", "network_mode: host"},
		{`"pid_mode":"host"`, "", "pid: host"},
		{`"ipc_mode":"host"`, "", "ipc: host"},
		{`"devices":[{"source":"/dev/mem"}]`, "", "/dev/mem"},
		{`"cdi":["nvidia.com/gpu=all"]`, "", "nvidia.com/gpu=all"},
		{`"annotations":{"run.oci.hooks.stdout":"/etc/x"}`, "", "annotations"},
		{`"oom_score_adj":-1000`, "", "oom_score_adj"},
		{`"ports":[{"host_port":22}]`, "", "port 22"},
		{`"mounts":[{"type":"bind","source":"/run/podman/podman.sock","read_only":true}]`, "", "podman.sock"},
		{`"mounts":[{"type":"bind","source":"/etc/localtime"}]`, "", "/etc/localtime"},
		{`"cap_add":["chown","cap_sys_admin"]`, "", "cap_sys_admin"},
		{`"cap_add":["ALL"]`, "", "ALL"},
		{`"security_opt":["seccomp=unconfined"]`, "", "seccomp"},
		{`"sysctls":{"kernel.core_pattern":"|/x"}`, "", "core_pattern"},
		{`"logging":{"options":{"path":"/etc/cron.d/x"}}`, "", "logging.options: path"},
		{"", `,"volumes":{"v":{"driver_opts":{"o":"bind","device":"/"}}}`, "volume v has a driver"},
		{"", `,"volumes":{"v":{"name":"theirs"}}`, "volume v is external"},
		{"", `,"networks":{"n":{"driver":"macvlan"}}`, "network n has a driver"},
		{"", `,"networks":{"n":{"subnets":["8.8.8.0/24"]}}`, "subnet"},
		{"", `,"networks":{"n":{"name":"host","external":true}}`, "the host network"},
	} {
		if got := appOf(t, x[0], x[1]).HostAccess(); !strings.Contains(got, x[2]) {
			t.Errorf("%s%s: %q, want %q", x[0], x[1], got, x[2])
		}
	}
	usual := appOf(t, `"user":"0","network_mode":"service:vpn","ports":[{"host_port":80}],"cap_drop":["ALL"],"cap_add":["NET_BIND_SERVICE"],
		"security_opt":["no-new-privileges:true"],"sysctls":{"net.core.somaxconn":"1024"},"logging":{"options":{"max-size":"1m"}},
		"mounts":[{"type":"bind","source":"/etc/localtime","read_only":true},{"type":"volume","source":"v"},{"type":"tmpfs"}]`, `,"volumes":{"v":{}},"networks":{"n":{"internal":true}}`)
	if got := usual.HostAccess(); got != "" {
		t.Errorf("host access of an ordinary app = %s, want none", got)
	}
}

// The author of a new field must decide whether it gives a container access to the host.
func TestEveryFieldIsJudged(t *testing.T) {
	for structure, known := range map[reflect.Type]string{
		reflect.TypeFor[ContainerSpec](): `Privileged NetworkMode PIDMode IPCMode Devices Annotations OOMScoreAdj Ports Mounts CapAdd SecurityOpt Sysctls Logging
			Image PullPolicy Platform Command Entrypoint Env Labels Hostname Domainname User GroupAdd WorkingDir TTY StdinOpen Init Expose Networks ExtraHosts
			DNS DNSSearch DNSOptions Secrets Configs CapDrop ReadOnly Ulimits ShmSize Limits Reservations Health Live Ready Restart StopSignal StopGrace StopAfter Turn Templates
			Egress CDI Umask PreStart PostStart PreStop`,
		reflect.TypeFor[Hook]():    "Privileged CapAdd SecurityOpt Command User WorkingDir Env Image Entrypoint CapDrop ReadOnly Limits Isolated Timeout Ulimits ShmSize Umask Cleared",
		reflect.TypeFor[Mount]():   "Type Source ReadOnly SELinux Target Size Mode Options Propagation CreatePath NoCopy Subpath Group Scratch Step Delivery",
		reflect.TypeFor[Volume]():  "Name External Driver DriverOpts Labels Floating Adopted",
		reflect.TypeFor[Network](): "Name Driver DriverOpts Subnets External Internal Labels IPv6 Gateways Number OfApp",
	} {
		for f := range structure.Fields() {
			if !slices.Contains(strings.Fields(known), f.Name) {
				t.Errorf("%s.%s is new: if it gives access to the host, hostaccess.go must report it", structure.Name(), f.Name)
			}
		}
	}
}

func TestRedactedAppHasNoVariableValues(t *testing.T) {
	app := appOf(t, `"env":{"PASSWORD":"hunter2"},"command":["--key","hunter2"],"entrypoint":["hunter2"],"health":{"test":["CMD","hunter2"]}`, `,"volumes":{"v":{"driver_opts":{"o":"password=hunter2"}}}`)
	text, _ := json.Marshal(app.Redacted())
	if strings.Contains(string(text), "hunter2") || !strings.Contains(string(text), "PASSWORD") || app.Services[0].Spec.Env["PASSWORD"] != "hunter2" {
		t.Errorf("redacted app = %s, want PASSWORD without its value, and the original unchanged", text)
	}
}

func TestOwnSpaceIsNoHostAccess(t *testing.T) {
	for name, own := range map[string]bool{
		"shop/data": true, "shop": false, "shop/..": false, "blog/data": false, "shop/data/link": false, "shop/data.piccolo-new-1": false,
	} {
		i := Instance{App: "shop", Spec: ContainerSpec{Mounts: []Mount{{Type: MountBind, Source: AppsDir + "/" + name}}}}
		if i.HostAccess() == own {
			t.Errorf("%s: host access = %t, want %t", name, own, !own)
		}
	}
}
