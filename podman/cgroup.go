package podman

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// CgroupStats is like Engine.Stats but reads the cgroup files, so that polling does not keep the Podman service awake.
// It returns false if a running container has no cgroup files under root, which is "/" in production.
func CgroupStats(ctx context.Context, root string, containers []Container) ([]Usage, bool) {
	var all []Usage
	var groups []cgroup
	var before []time.Duration
	for _, c := range containers {
		if c.PID == 0 {
			continue
		}
		g := cgroupOf(root, c)
		cpu, ok := g.cpu()
		if !ok {
			return nil, false
		}
		all = append(all, Usage{ID: c.ID, Name: c.Name})
		groups = append(groups, g)
		before = append(before, cpu)
	}
	if len(all) == 0 {
		return nil, len(containers) == 0
	}
	from := time.Now()
	select {
	case <-time.After(cgroupSample):
	case <-ctx.Done():
		return nil, false
	}
	board, _ := number(filepath.Join(root, "proc/meminfo"), "MemTotal:") // KiB
	for i, g := range groups {
		cpu, ok := g.cpu()
		used, limit, known := g.memory()
		if !ok || !known {
			return nil, false
		}
		if limit == 0 || limit > board<<10 {
			limit = board << 10
		}
		all[i].CPUPercent = 100 * max(0, cpu-before[i]).Seconds() / time.Since(from).Seconds()
		all[i].MemoryBytes = used
		all[i].MemoryLimit = limit
	}
	return all, true
}

// CgroupCounters returns the CPU time and the memory that a running container has used, from its cgroup
// files under root.
func CgroupCounters(root string, c Container) (cpu time.Duration, memory uint64, ok bool) {
	g := cgroupOf(root, c)
	cpu, ok = g.cpu()
	memory, _, known := g.memory()
	return cpu, memory, ok && known
}

// OOMKills returns how many processes the kernel has killed for lack of memory since it booted, on the machine or in
// any cgroup, or 0 if that is unknown. root is "/" in production.
func OOMKills(root string) uint64 {
	n, _ := number(filepath.Join(root, "proc/vmstat"), "oom_kill")
	return n
}

// Freezer returns the file under root that freezes the processes of a running container, or "" if it has none.
func Freezer(root string, c Container) string {
	g := cgroupOf(root, c)
	if g.freezerV1 != "" {
		return g.freezerV1 + "/freezer.state"
	} else if g.unified != "" {
		return g.unified + "/cgroup.freeze"
	}
	return ""
}

const cgroupSample = 250 * time.Millisecond

// cgroup holds the cgroup directories of a container: one for cgroup v2, or one per controller for v1.
type cgroup struct{ unified, cpuacct, memoryV1, freezerV1 string }

func cgroupOf(root string, c Container) (g cgroup) {
	text, _ := os.ReadFile(filepath.Join(root, "proc", strconv.Itoa(c.PID), "cgroup")) // on error, g stays empty
	for line := range strings.Lines(string(text)) {
		part := strings.SplitN(strings.TrimSpace(line), ":", 3)
		// Find the container's cgroup by its ID: the process may be in a child cgroup, or the PID may have been reused.
		at := strings.Index(part[len(part)-1], c.ID)
		if len(part) < 3 || c.ID == "" || at < 0 {
			continue
		}
		last, _, _ := strings.Cut(part[2][at:], "/")
		dir := filepath.Join(root, "sys/fs/cgroup", part[1], part[2][:at]+last)
		switch {
		case part[1] == "":
			g.unified = dir
		case part[1] == "memory":
			g.memoryV1 = dir
		case part[1] == "freezer":
			g.freezerV1 = dir
		case strings.Contains(part[1], "cpuacct"):
			g.cpuacct = dir
		}
	}
	return g
}

func (g cgroup) cpu() (time.Duration, bool) {
	if g.cpuacct != "" {
		ns, ok := number(g.cpuacct+"/cpuacct.usage", "")
		return time.Duration(ns), ok
	}
	us, ok := number(g.unified+"/cpu.stat", "usage_usec")
	return time.Duration(us) * time.Microsecond, ok && g.unified != ""
}

// memory returns the usage without the inactive file cache, and the limit, which is 0 if there is none.
func (g cgroup) memory() (used, limit uint64, ok bool) {
	dir := g.unified
	current := "/memory.current"
	most := "/memory.max"
	inactive := "inactive_file"
	if g.memoryV1 != "" {
		dir = g.memoryV1
		current = "/memory.usage_in_bytes"
		most = "/memory.limit_in_bytes"
		inactive = "total_inactive_file"
	}
	used, ok = number(dir+current, "")
	cache, _ := number(dir+"/memory.stat", inactive)
	limit, _ = number(dir+most, "")
	return used - min(used, cache), limit, ok && dir != ""
}

// number returns the value for key in a file. If key is empty, it returns the file's only value.
func number(path, key string) (uint64, bool) {
	text, _ := os.ReadFile(path) // on error, no value is found
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 1 && key == "" || len(f) > 1 && f[0] == key {
			n, err := strconv.ParseUint(f[min(1, len(f)-1)], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
