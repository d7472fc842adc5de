//go:build lab

package podman_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
)

// full is a container with nearly all that can be asked for, and what it then sees of it. dir is bound, link
// leads to a device.
func full(dir, link string) (podman.Spec, map[string]string) {
	s := podman.Spec{
		Name: "full", Image: podmantest.Image, Env: map[string]string{"COLOUR": "deep red"},
		Labels: map[string]string{"a": "b"}, Annotations: map[string]string{"org.example.a": "b"},
		Hostname: "box", Domainname: "home.lan", User: "1234:2345", Groups: []string{"3456"}, WorkDir: "/srv/here", Init: true,
		Expose:     []string{"3000-3002/udp", "80"},
		Networks:   []podman.NetworkUse{{Name: "front", Aliases: []string{"db"}, IPv4: "10.99.8.9", MAC: "02:00:00:00:00:09"}},
		Ports:      []podman.Port{{HostIP: "127.0.0.1", ContainerPort: 80, Protocol: "tcp"}},
		ExtraHosts: []string{"printer:10.1.2.3", "outside:host-gateway"}, DNS: []string{"10.99.8.53"}, DNSSearch: []string{"home.lan"}, DNSOptions: []string{"ndots:3"},
		Mounts: []podman.Mount{
			{Type: podman.MountVolume, Source: "data", Target: "/data", ReadOnly: true},
			{Type: podman.MountBind, Source: dir, Target: "/bound", ReadOnly: true, Propagation: "rslave"},
			{Type: podman.MountTmpfs, Target: "/scratch", Size: 1 << 20, Mode: 0o1770, Options: []string{"noexec"}},
		},
		Devices: []podman.Device{{Source: link, Target: "/dev/gpiochip9", Permissions: "r"}},
		CapDrop: []string{"ALL"}, CapAdd: []string{"NET_RAW"}, SecurityOpt: []string{"no-new-privileges:true", "seccomp=unconfined", "unmask=/proc/acpi"},
		ReadOnly: true, Sysctls: map[string]string{"net.ipv4.ip_unprivileged_port_start": "42"},
		Ulimits: map[string]podman.Ulimit{"nofile": {Soft: 100, Hard: 200}, "nproc": {Soft: 300, Hard: 400}, "core": {}},
		ShmSize: 2 << 20, OOMScoreAdj: 321, Umask: "0027", Limits: podman.Limits{CPU: 0.5, Memory: 64 << 20, PIDs: 50},
		LogDriver: "k8s-file", LogOptions: map[string]string{"max-size": "10k"}, StopSignal: "SIGHUP", StopTimeout: 2 * time.Second,
	}
	return s, map[string]string{
		"env COLOUR": `deep red`, "show host": `box`, "show id": `id 1234 2345 .*3456`, "show dir": `/srv/here`,
		"show /proc/sys/kernel/domainname":                   `home\.lan`,
		"show /proc/1/comm":                                  `podman-init`,
		"show /etc/hosts":                                    `10\.1\.2\.3\s+printer[\s\S]*10\.99\.8\.1\s+outside`,
		"show /etc/resolv.conf":                              `search .*home\.lan[\s\S]*ndots:3`,
		"show /proc/self/mounts":                             `/bound \S+ ro[\s\S]*`,
		"show /proc/1/mountinfo":                             `/scratch \S*noexec`,
		"show /bound/file":                                   `bound content`,
		"show /dev/gpiochip9":                                `gpiochip9 <nil>`,
		"show /proc/1/status":                                `Umask:\s+0027[\s\S]*NoNewPrivs:\s+1\nSeccomp:\s+0`,
		"show /proc/sys/net/ipv4/ip_unprivileged_port_start": `42`,
		"show /proc/1/limits":                                `Max processes\s+300\s+400[\s\S]*Max open files\s+100\s+200`,
		"show /proc/1/oom_score_adj":                         `321`,
		"show /sys/fs/cgroup/memory/memory.limit_in_bytes":   `67108864`,
		"show /sys/fs/cgroup/cpu/cpu.cfs_quota_us":           `50000`,
		"show /sys/fs/cgroup/pids/pids.max":                  `50`,
		"show /sys/class/net/eth0/address":                   `02:00:00:00:00:09`,
		"show /proc/net/fib_trie":                            `10\.99\.8\.9`,
	}
}

func TestRealSpec(t *testing.T) {
	for name, root := range roots(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := podmantest.NewReal(t, root)
			e := engine(t, r.Socket(), podman.Timeouts{})
			// A path that is the same on the machine and for Podman, which has its own mounts.
			dir := t.TempDir()
			if root != "" {
				dir = "/etc/containers"
			} else if err := os.WriteFile(filepath.Join(dir, "file"), []byte("bound content"), 0o644); err != nil {
				t.Fatal(err)
			}
			link := filepath.Join(t.TempDir(), "a:link")
			if err := os.Symlink("/dev/null", link); err != nil {
				t.Fatal(err)
			}
			s, sees := full(dir, link)
			if root != "" {
				delete(sees, "show /bound/file")
			}
			if _, err := e.EnsureNetwork(t.Context(), podman.Network{Name: "front", DNS: true, Subnets: []podman.Subnet{{Subnet: "10.99.8.0/24"}}}); err != nil {
				t.Fatal(err)
			}
			if _, err := e.EnsureVolume(t.Context(), podman.Volume{Name: "data"}); err != nil {
				t.Fatal(err)
			}
			id, err := e.Create(t.Context(), s)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := e.Remove(context.Background(), id, true, true); err != nil {
					t.Error(err)
				}
			})
			if err := e.Start(t.Context(), id); err != nil {
				t.Fatal(err)
			}
			for command, want := range sees {
				var out, errs bytes.Buffer
				code, err := e.Exec(t.Context(), id, podman.ExecOptions{Command: append([]string{"/app"}, strings.Fields(command)...), Stdout: &out, Stderr: &errs})
				if err != nil || code != 0 || !regexp.MustCompile(want).MatchString(out.String()) {
					t.Errorf("%s: %d, %v, %s%s; want %s", command, code, err, &errs, &out, want)
				}
			}
			c, err := e.Inspect(t.Context(), id)
			if err != nil || len(c.Ports) != 1 || c.Ports[0].HostIP != "127.0.0.1" || c.Ports[0].HostPort == 0 {
				t.Errorf("the published port: %+v, %v", c, err)
			}
		})
	}
}

// TestRealPrivilegedDevice: a privileged container has a device under the name that it asks for, too.
func TestRealPrivilegedDevice(t *testing.T) {
	for name, root := range roots(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := engine(t, podmantest.NewReal(t, root).Socket(), podman.Timeouts{})
			id, err := e.Create(t.Context(), podman.Spec{Name: "radio", Image: podmantest.Image, Privileged: true, Devices: []podman.Device{{Source: "/dev/null", Target: "/dev/radio"}}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := e.Remove(context.Background(), id, true, true); err != nil {
					t.Error(err)
				}
			})
			if err := e.Start(t.Context(), id); err != nil {
				t.Fatal(err)
			}
			var out, errs bytes.Buffer
			code, err := e.Exec(t.Context(), id, podman.ExecOptions{Command: []string{"/app", "show", "/dev/radio"}, Stdout: &out, Stderr: &errs})
			if err != nil || code != 0 || !strings.Contains(out.String(), "radio <nil>") {
				t.Errorf("Exec = %d, %v with output %s%s, want code 0 and an accessible /dev/radio", code, err, &errs, &out)
			}
		})
	}
}

func TestRealModes(t *testing.T) {
	for name, root := range roots(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := engine(t, podmantest.NewReal(t, root).Socket(), podman.Timeouts{})
			for i, s := range []podman.Spec{
				{NetworkMode: podman.NetworkHost, PIDHost: true, IPCHost: true, Privileged: true, Hostname: "box"},
				{NetworkMode: podman.NetworkNone, TTY: true, Stdin: true, Entrypoint: []string{"/app", "serve"}},
				{LogDriver: "json-file", LogOptions: map[string]string{"max-size": "1m", "max-file": "3"}},
				{LogDriver: "k8s-file", LogOptions: map[string]string{"max-file": "3"}},
				{SecurityOpt: []string{"apparmor=unconfined", "label=disable", "mask=/proc/version", "no-new-privileges"}, Limits: podman.Limits{CPU: 0.001, PIDs: -1}},
			} {
				s.Name, s.Image = fmt.Sprint("mode", i), podmantest.Image
				id, err := e.Create(t.Context(), s)
				if err == nil {
					err = e.Start(t.Context(), id)
				}
				if err != nil {
					t.Errorf("container with spec %+v: %v, want no error", s, err)
				}
				if s.LogDriver != "" {
					if err := e.Logs(t.Context(), id, podman.LogOptions{}, func(podman.LogLine) error { return nil }); err != nil {
						t.Errorf("read the logs of %+v: %v", s, err)
					}
				}
				if err := e.Remove(t.Context(), s.Name, true, true); err != nil {
					t.Error(err)
				}
			}
		})
	}
}
