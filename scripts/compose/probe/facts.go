package main

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// report writes one fact.
type report func(name string, values ...any)

func observe(w io.Writer) {
	r := report(func(name string, values ...any) {
		fmt.Fprintf(w, "%s=%s\n", name, strings.Join(strings.Fields(fmt.Sprintln(values...)), " "))
	})
	r.process()
	r.limits()
	r.mounts()
	r.files()
	r.network()
}

// read returns the content of the first readable file.
func read(paths ...string) string {
	for _, path := range paths {
		if text, err := os.ReadFile(path); err == nil {
			return strings.TrimSpace(string(text))
		}
	}
	return "unreadable"
}

func (r report) process() {
	host, _ := os.Hostname()
	generated := regexp.MustCompile(`^([0-9a-f]{12}|board\d)$`)
	anonymous := func(s string) string {
		if s == host && generated.MatchString(s) {
			return fmt.Sprint("generated, ", len(s), " characters")
		}
		return s
	}
	r("hostname", anonymous(host))
	r("arguments", fmt.Sprintf("%q", os.Args))
	for _, v := range os.Environ() {
		name, value, _ := strings.Cut(v, "=")
		r("variable/"+name, fmt.Sprintf("%q", anonymous(value)))
	}
	dir, _ := os.Getwd()
	groups, _ := os.Getgroups()
	r("directory", dir)
	r("user", os.Getuid(), os.Getgid(), slices.Compact(slices.Sorted(slices.Values(append(groups, os.Getgid())))))
	r("accounts", read("/etc/passwd"), read("/etc/group"))
	r("first-process", os.Getpid() == 1)
	r("host-processes", read("/proc/1/comm") == "systemd")
	for fd := range 2 {
		target, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
		kind, _, _ := strings.Cut(target, ":")
		r(fmt.Sprint("stream/", fd), kind)
	}
	for line := range strings.Lines(read("/proc/self/status")) {
		switch name, value, _ := strings.Cut(line, ":"); name {
		case "Umask", "NoNewPrivs", "Seccomp":
			r("status/"+name, value)
		case "CapEff", "CapBnd", "CapAmb":
			var set uint64
			_, _ = fmt.Sscanf(value, "%x", &set) // the kernel's format
			who := map[bool]string{true: "root", false: "user"}[os.Getuid() == 0]
			for bit := range 41 {
				r(fmt.Sprint("capability/", who, "/", name, "/", bit), set>>bit&1)
			}
		}
	}
}

func (r report) limits() {
	limits, _ := exec.Command("/bin/busybox", "cat", "/proc/self/limits").Output() // Go raises its own limit on files
	for line := range strings.Lines(string(limits)) {
		if name, ok := strings.CutPrefix(line, "Max "); ok {
			r("limit/"+strings.ReplaceAll(strings.TrimSpace(name[:22]), " ", "-"), name[22:63])
		}
	}
	r("oom-score", read("/proc/self/oom_score_adj"))
	const cgroup = "/sys/fs/cgroup/"
	r("cgroup/pids", read(cgroup+"pids.max", cgroup+"pids/pids.max"))
	r("cgroup/memory", read(cgroup+"memory.max", cgroup+"memory/memory.limit_in_bytes"))
	r("cgroup/swap", read(cgroup+"memory.swap.max", cgroup+"memory/memory.memsw.limit_in_bytes"))
	r("cgroup/reservation", read(cgroup+"memory.low", cgroup+"memory/memory.soft_limit_in_bytes"))
	var quota, period float64
	_, _ = fmt.Sscan(read(cgroup+"cpu.max", cgroup+"cpu/cpu.cfs_quota_us")+" "+read(cgroup+"cpu/cpu.cfs_period_us"), &quota, &period) // "max" is 0
	r("cgroup/cpus", max(quota, 0)/max(period, 1))
	settings := []string{"kernel/domainname"}
	if os.Getenv("SHARED_NETWORK") != "host" {
		settings = append(settings, "net/ipv4/ip_unprivileged_port_start", "net/ipv4/ping_group_range", "net/core/somaxconn",
			"net/ipv4/tcp_keepalive_time", "net/ipv6/conf/lo/disable_ipv6", "net/ipv4/conf/all/route_localnet")
	}
	for _, name := range append(settings, "kernel/msgmax") {
		r("sysctl/"+name, read("/proc/sys/"+name))
	}
}

func (r report) mounts() {
	for _, dir := range []string{"/tmp", "/run", "/etc", "/dev", "/dev/shm", "/proc/sys/kernel/domainname"} {
		r("writable"+dir, syscall.Access(dir, 2) == nil)
	}
	if os.Getenv("SHARED_NETWORK") == "" { // in a shared network, it depends on how the first container mounted it
		r("writable/sys", syscall.Access("/sys/kernel", 2) == nil)
	}
	for line := range strings.Lines(read("/proc/self/mounts")) {
		f := strings.Fields(line)
		kept := []string{"ro", "rw"}
		switch {
		case f[1] == "/dev/shm", strings.Contains(f[1], "tmpfs"):
			kept = append(kept, "noexec", "nosuid", "nodev", "size")
		case !strings.HasPrefix(f[1], "/m/"):
			continue
		}
		if !strings.Contains(f[1], "inline") { // Compose copies such a file into the container
			r("mount"+f[1], slices.DeleteFunc(strings.Split(f[3], ","), func(o string) bool { return !slices.Contains(kept, strings.Split(o, "=")[0]) }))
		}
	}
	marker, err := os.Stat("/.dockerenv")
	r("dockerenv", err == nil && marker.Mode().IsRegular())
	device, err := os.Open("/dev/extra")
	r("device", err == nil)
	if err == nil {
		device.Close()
	}
}

func (r report) files() {
	for _, root := range []string{"/m", "/run/secrets", "/var/lib/app"} {
		_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil || path == "/m" || path == "/run/secrets" {
				return nil
			}
			info, err := d.Info()
			if err != nil {
				return nil
			}
			stat := info.Sys().(*syscall.Stat_t)
			r("mode"+path, info.Mode())
			r("owner"+path, fmt.Sprint(stat.Uid, ":", stat.Gid))
			if link, err := os.Readlink(path); err == nil {
				r("content"+path, "link to", link)
			} else if info.Mode().IsRegular() {
				r("content"+path, read(path))
				r("links"+path, stat.Nlink)
				if year := info.ModTime().Year(); year <= 2020 { // later times are those of the run
					r("time"+path, info.ModTime().Unix())
				}
			}
			return nil
		})
	}
}

func (r report) network() {
	r("hosts/board", strings.Contains(read("/etc/hosts"), "127.0.1.1"))
	if os.Getenv("SHARED_NETWORK") == "host" {
		return
	}
	links, _ := net.Interfaces()
	for _, l := range links {
		if !strings.HasPrefix(l.Name, "eth") {
			continue
		}
		r("interface/"+l.Name, l.Flags&net.FlagUp)
		r(fmt.Sprint("mtu/", l.MTU), "used")
		if mac := l.HardwareAddr.String(); strings.HasPrefix(mac, "02:00:00") {
			r("mac", mac)
		}
		addresses, _ := l.Addrs()
		for _, a := range addresses {
			if strings.HasPrefix(a.String(), "10.200.") {
				r("address", a)
			}
		}
	}
	resolv := read("/etc/resolv.conf")
	r("resolv.conf/docker", strings.Contains(resolv, "127.0.0.11"))
	r("resolv.conf/option", strings.Contains(resolv, "attempts:3"))
	if os.Getenv("SHARED_NETWORK") == "none" {
		return
	}
	host, _ := os.Hostname()
	r("name/own", resolves(net.DefaultResolver, host))
	for name := range strings.FieldsSeq(os.Getenv("NAMES")) {
		r("name/"+name, resolves(net.DefaultResolver, name))
	}
	for _, protocol := range []string{"udp", "tcp"} {
		r("docker-resolver/"+protocol, resolves(&net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, protocol, "127.0.0.11:53")
		}}, "plain."))
	}
	c, err := net.DialTimeout("tcp", "plain:80", timeout)
	r("connects", err == nil)
	if err == nil {
		c.Close()
	}
}

// timeout is short because the caller asks again.
const timeout = 2 * time.Second

func resolves(r *net.Resolver, name string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	found, _ := r.LookupIP(ctx, "ip4", name)
	return len(found) > 0
}
