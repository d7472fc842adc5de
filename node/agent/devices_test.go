package agent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/wake"
)

// board's devices, as links to one that every machine has.
func plug(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		path := filepath.Join(dir, name)
		runtest.OK(t, os.MkdirAll(filepath.Dir(path), 0o755))
		runtest.OK(t, os.Symlink("/dev/null", path))
	}
}

// TestUsableDevicesAreReported: devices that containers can request are reported, others are not, and hotplugging
// triggers a report.
func TestUsableDevicesAreReported(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	plug(t, dir, "gpiochip0", "i2c-1", "ttyUSB0", "serial/by-id/usb-Radio-if00", "video0", "tty1", "null", "pts/3", "sda1", "ttyS0", "snd/pcmC0D0p", "dri/by-path/card",
		"disk/by-id/x", "disk/by-uuid/y", "bus/usb/001/002", "net/tun", "kmsg", "mmcblk0", "loop3", "pps0")
	runtest.OK(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
	d := &devices{dir: dir, logger: slog.New(slog.DiscardHandler)}
	changes := make(chan struct{}, 1)
	runtest.Run(t, "the watch", func(ctx context.Context) error { return d.watch(ctx, func() { wake.Up(changes) }) })
	expect := func(what string, want ...string) {
		t.Helper()
		eventually(t, what, func() string {
			if got := d.known(); !slices.Equal(got, want) {
				return fmt.Sprint(got)
			}
			return ""
		})
		eventually(t, what+": reported", func() string {
			select {
			case <-changes:
				return ""
			default:
				return "no change was reported"
			}
		})
	}
	base := []string{
		"/dev/bus/usb", "/dev/disk", "/dev/disk/by-id", "/dev/disk/by-id/x", "/dev/disk/by-uuid", "/dev/dri", "/dev/dri/by-path", "/dev/dri/by-path/card",
		"/dev/gpiochip0", "/dev/i2c-1", "/dev/kmsg", "/dev/mmcblk0", "/dev/net", "/dev/net/tun", "/dev/null", "/dev/pps0", "/dev/sda1",
		"/dev/serial", "/dev/serial/by-id", "/dev/serial/by-id/usb-Radio-if00", "/dev/snd", "/dev/snd/pcmC0D0p", "/dev/ttyS0", "/dev/ttyUSB0", "/dev/video0",
	}
	expect("at the start", base...)
	plug(t, dir, "ttyACM0", "v4l/by-id/camera")
	more := append(slices.Clone(base), "/dev/ttyACM0", "/dev/v4l", "/dev/v4l/by-id", "/dev/v4l/by-id/camera")
	slices.Sort(more)
	expect("plugged in", more...)
	for _, name := range []string{"ttyACM0", "v4l"} {
		runtest.OK(t, os.RemoveAll(filepath.Join(dir, name)))
	}
	expect("plugged out", base...)
}
