package podman

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCgroupStatsReadsV1AndV2(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for path, text := range map[string]string{
		"proc/meminfo":  "MemTotal:  1024 kB\n",
		"proc/1/cgroup": "0::/machine.slice/libpod-aa.scope/container\n",
		"sys/fs/cgroup/machine.slice/libpod-aa.scope/cpu.stat":       "usage_usec 5\nuser_usec 1\n",
		"sys/fs/cgroup/machine.slice/libpod-aa.scope/memory.current": "9000\n",
		"sys/fs/cgroup/machine.slice/libpod-aa.scope/memory.stat":    "anon 1\ninactive_file 2000\n",
		"sys/fs/cgroup/machine.slice/libpod-aa.scope/memory.max":     "max\n",
		"proc/2/cgroup": "4:memory:/libpod-bb\n3:cpu,cpuacct:/libpod-bb\n0::/\n",
		"sys/fs/cgroup/cpu,cpuacct/libpod-bb/cpuacct.usage":    "7\n",
		"sys/fs/cgroup/memory/libpod-bb/memory.usage_in_bytes": "500\n",
		"sys/fs/cgroup/memory/libpod-bb/memory.limit_in_bytes": "4096\n",
	} {
		path = filepath.Join(root, path)
		if os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(path, []byte(text), 0o600) != nil {
			t.Fatalf("%s is not written", path)
		}
	}
	got, ok := CgroupStats(t.Context(), root, []Container{{ID: "aa", PID: 1}, {ID: "ended"}, {ID: "bb", PID: 2}})
	if !ok || len(got) != 2 || got[0] != (Usage{ID: "aa", MemoryBytes: 7000, MemoryLimit: 1 << 20}) || got[1] != (Usage{ID: "bb", MemoryBytes: 500, MemoryLimit: 4096}) {
		t.Errorf("CgroupStats = %+v, %v, want aa using 7000 bytes of 1 MiB and bb using 500 of 4096", got, ok)
	}
	if got, ok := CgroupStats(t.Context(), root, []Container{{ID: "cc", PID: 1}}); ok {
		t.Errorf("the process is another container's by now: %+v", got)
	}
}

func TestFreezerIsThatOfTheWholeContainer(t *testing.T) {
	for groups, want := range map[string]string{
		"0::/machine.slice/libpod-abc.scope/container\n":        "/sys/fs/cgroup/machine.slice/libpod-abc.scope/cgroup.freeze",
		"6:freezer:/libpod_parent/libpod-abc\n0::/libpod-abc\n": "/sys/fs/cgroup/freezer/libpod_parent/libpod-abc/freezer.state",
		"0::/system.slice/another.service\n":                    "",
	} {
		root := t.TempDir()
		if err := errors.Join(os.MkdirAll(root+"/proc/7", 0o700), os.WriteFile(root+"/proc/7/cgroup", []byte(groups), 0o600)); err != nil {
			t.Fatal(err)
		}
		if got := strings.TrimPrefix(Freezer(root, Container{ID: "abc", PID: 7}), root); got != want {
			t.Errorf("%q: got %q, want %q", groups, got, want)
		}
	}
}
