package podman

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// CgroupStats is Engine.Stats from the kernel's own files, so that a regular question does not keep Podman's service
// awake. It is false where one of the running containers has no such files below root, which is "/" on a board.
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
		all, groups, before = append(all, Usage{ID: c.ID, Name: c.Name}), append(groups, g), append(before, cpu)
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
		all[i].CPUPercent, all[i].MemoryBytes, all[i].MemoryLimit = 100*max(0, cpu-before[i]).Seconds()/time.Since(from).Seconds(), used, limit
	}
	return all, true
}

const cgroupSample = 250 * time.Millisecond

// cgroup is the directories of one container: v2 has one, v1 one for each controller.
type cgroup struct{ unified, cpuacct, memoryV1 string }

func cgroupOf(root string, c Container) (g cgroup) {
	text, _ := os.ReadFile(filepath.Join(root, "proc", strconv.Itoa(c.PID), "cgroup")) // without it there are no files
	for line := range strings.Lines(string(text)) {
		part := strings.SplitN(strings.TrimSpace(line), ":", 3)
		// The container's own group has its id: the process may be in one below that, or be another's by now.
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

// memory leaves out the file cache that the kernel takes back first. limit is 0 for none.
func (g cgroup) memory() (used, limit uint64, ok bool) {
	dir, current, most, inactive := g.unified, "/memory.current", "/memory.max", "inactive_file"
	if g.memoryV1 != "" {
		dir, current, most, inactive = g.memoryV1, "/memory.usage_in_bytes", "/memory.limit_in_bytes", "total_inactive_file"
	}
	used, ok = number(dir+current, "")
	cache, _ := number(dir+"/memory.stat", inactive)
	limit, _ = number(dir+most, "")
	return used - min(used, cache), limit, ok && dir != ""
}

// number reads the one behind a key in a file, or the only one for "".
func number(path, key string) (uint64, bool) {
	text, _ := os.ReadFile(path) // then it has none
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 1 && key == "" || len(f) > 1 && f[0] == key {
			n, err := strconv.ParseUint(f[min(1, len(f)-1)], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
