package agent

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"github.com/shirou/gopsutil/v3/common"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestDiskWritesAreCounted(t *testing.T) {
	sys := t.TempDir()
	for name, text := range map[string]string{
		"devices/mmcblk0/mmcblk0p2/partition": "2", "devices/mmcblk0/mmcblk0p3/partition": "3", "devices/mmcblk0/stat": "1 2 3 4 5 6 100 8",
		"devices/sda/sda1/partition": "1", "devices/sda/stat": "1 2 3 4 5 6 10 8",
		"devices/dm-0/stat": "1 2 3 4 5 6 10 8",
	} {
		write(t, filepath.Join(sys, name), text)
	}
	for name, to := range map[string]string{
		"dev/block/179:2": "mmcblk0/mmcblk0p2", "dev/block/179:3": "mmcblk0/mmcblk0p3", "dev/block/253:0": "dm-0", "class/block/sda1": "sda/sda1", "devices/dm-0/slaves/sda1": "sda/sda1",
	} {
		path := filepath.Join(sys, name)
		runtest.OK(t, os.MkdirAll(filepath.Dir(path), 0o755))
		runtest.OK(t, os.Symlink(filepath.Join(sys, "devices", to), path))
	}
	const root = "20 1 179:2 / / rw - ext4 /dev/root rw\n21 20 0:5 / /run rw - tmpfs tmpfs rw\n"
	card, stick := filepath.Join(sys, "devices/mmcblk0"), filepath.Join(sys, "devices/sda")
	for name, c := range map[string]struct {
		mounts string
		want   []string
		bytes  uint64
	}{
		"one card":                   {root, []string{card}, 51200},
		"two partitions of it":       {root + "22 20 179:3 / /var/lib/piccolo rw shared:1 - ext4 /dev/mmcblk0p3 rw\n", []string{card}, 51200},
		"Podman on an encrypted one": {root + "22 20 253:0 / /var/lib/containers rw - ext4 /dev/mapper/usb rw\n", []string{card, stick}, 56320},
		"btrfs":                      {root + "22 20 0:40 /@var /var rw - btrfs /dev/sda1 rw\n", []string{stick}, 5120},
		"a journal in memory":        {root + "22 20 0:41 / /var/log rw - tmpfs tmpfs rw\n", []string{card}, 51200},
		"a read-only root below":     {root + "22 20 0:42 / / rw - overlay overlay rw,lowerdir=/,upperdir=/run/up,workdir=/run/w\n23 22 253:0 / /var/lib/piccolo rw - ext4 /dev/mapper/usb rw\n", []string{stick}, 5120},
	} {
		mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(c.mounts), nil)
		runtest.OK(t, err)
		got := disks(sys, mounts, "/var/lib/piccolo", "/var/lib/containers/storage", journalDir)
		if hasCard(got) != slices.Contains(c.want, card) {
			t.Errorf("%s: has a card: %t", name, hasCard(got))
		}
		if bytes := diskWritten(got); !slices.Equal(got, c.want) || bytes != c.bytes {
			t.Errorf("%s: %v, %d bytes; want %v, %d", name, got, bytes, c.want, c.bytes)
		}
	}
}

// TestBrokenSensorIsIgnored: a sensor without a probe reports an impossible temperature.
func TestBrokenSensorIsIgnored(t *testing.T) {
	sys := t.TempDir()
	for name, text := range map[string]string{"0/type": "cpu", "0/temp": "48000", "1/type": "none", "1/temp": "65535000"} {
		write(t, filepath.Join(sys, "class/thermal/thermal_zone"+name), text)
	}
	ctx := context.WithValue(t.Context(), common.EnvKey, common.EnvMap{common.HostSysEnvKey: sys})
	if u := newBoardStats(sys, sys, time.Now).usage(ctx); u.Temperature == nil || *u.Temperature != 48 {
		t.Errorf("temperature = %v, want 48", u.Temperature)
	}
}

func TestProgramMemoryCountsSharedPagesOnce(t *testing.T) {
	proc := t.TempDir()
	for pid, p := range map[string][2]string{
		"10": {"piccolo", "VmRSS:\t 30 kB\nRssAnon:\t 20 kB\nRssFile:\t 10 kB\nRssShmem:\t 0 kB\n"},
		"11": {"conmon", "RssAnon:\t 1 kB\nRssFile:\t 4 kB\n"}, "12": {"conmon", "RssAnon:\t 2 kB\nRssFile:\t 5 kB\n"},
		"13": {"postgres", "RssAnon:\t 999 kB\n"},
	} {
		write(t, filepath.Join(proc, pid, "comm"), p[0]+"\n")
		write(t, filepath.Join(proc, pid, "status"), p[1])
	}
	if got, want := programMemory(proc), map[string]uint64{"piccolo": 30 << 10, "conmon": 8 << 10}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	runtest.OK(t, os.MkdirAll(filepath.Dir(path), 0o755))
	runtest.OK(t, os.WriteFile(path, []byte(text), 0o644))
}
