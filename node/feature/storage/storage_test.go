package storage

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/reboot"
	"piccolo.io/piccolo/node/host/runtest"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		runtest.OK(t, os.MkdirAll(filepath.Dir(path), 0o700))
		runtest.OK(t, os.WriteFile(path, []byte(text+"\n"), 0o700))
	}
}

func TestDisksAreListedWithUsageAndFaults(t *testing.T) {
	sys := t.TempDir()
	writeFiles(t, sys, map[string]string{
		"block/loop0/size": "2048", "block/loop0/dev": "7:0", "block/zram0/size": "2048", "block/mmcblk1boot0/size": "2048", "block/sdc/size": "0",
		"block/mmcblk0/size": "2048", "block/mmcblk0/device/type": "SD", "block/mmcblk0/device/name": "SC32G",
		"block/mmcblk0/mmcblk0p1/dev": "179:1", "block/mmcblk0/mmcblk0p2/dev": "179:2", "fs/ext4/mmcblk0p2/errors_count": "3",
		"block/mmcblk1/size": "2048", "block/mmcblk1/device/type": "MMC", "block/mmcblk1/device/life_time": "0x02 0x04", "block/mmcblk1/device/pre_eol_info": "0x02",
		"block/nvme0n1/size": "2048", "block/nvme0n1/device/state": "dead",
		"devices/usb2/sda/size": "2048", "devices/usb2/sda/device/model": "T7   ", "devices/usb2/sda/device/ioerr_cnt": "0x1a", "devices/usb2/sda/sda1/dev": "8:1",
		"block/sdb/size": "2048", "block/sdb/queue/rotational": "1",
	})
	runtest.OK(t, os.Symlink("../devices/usb2/sda", sys+"/block/sda"))
	var got []string
	for _, d := range listDisks(sys, []*mountinfo.Info{
		{Major: 179, Minor: 2, Root: "/", Mountpoint: "/none"},
		{Major: 7, Root: "/", Mountpoint: "/none/snap"},
		{Minor: 40, Root: "/x/data", Mountpoint: "/none/data", FSType: "btrfs", Source: "/none/sda1"},
		{Minor: 40, Root: "/", Mountpoint: "/none/ssd", FSType: "btrfs", Source: "/none/sda1"},
	}, "/none/data") {
		got = append(got, strings.Replace(d.String(), op.Bytes(1<<20).String(), "SIZE", 1))
	}
	want := []string{
		"mmcblk0p2: SD card SC32G, SIZE, 0 % in use at /none, file system errors: 3",
		"mmcblk1: eMMC, SIZE, not mounted, up to 40 % worn, worn out",
		"nvme0n1: NVMe, SIZE, not mounted, offline",
		"sda1: USB T7, SIZE, 0 % in use at /none/ssd, holds the storage",
		"sdb: HDD, SIZE, not mounted",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s", strings.Join(got, "\n"))
	}
}

func TestOnlyFailedReadsAndWritesAreReported(t *testing.T) {
	const (
		discard = "critical target error, dev sda, sector 8 op 0x3:(DISCARD) flags 0x0 phys_seg 1 prio class 2\n"
		other   = "I/O error, dev sdaa, sector 8 op 0x0:(READ) flags 0x0 phys_seg 1 prio class 2\n"
		write   = "I/O error, dev sda, sector 8 op 0x1:(WRITE) flags 0x800 phys_seg 1 prio class 2\n"
	)
	sys := t.TempDir()
	var failures ioErrors
	for _, step := range []struct {
		name, counter, log string
		after              time.Duration
		want               int64
	}{
		{name: "attached", counter: "0x3"},
		{name: "polled for SMART", counter: "0x5"},
		{name: "TRIM refused", counter: "0x6", log: discard + other},
		{name: "write failed", counter: "0x7", log: discard + write, want: 1},
		{name: "log not read again", counter: "0x7", want: 1},
		{name: "a day later", counter: "0x7", after: errorsLast},
	} {
		writeFiles(t, sys, map[string]string{"block/sda/size": "2048", "block/sda/device/ioerr_cnt": step.counter})
		failures.readLog = func(context.Context) (string, error) { return step.log, nil }
		failures.readAt = failures.readAt.Add(-step.after)
		disks := listDisks(sys, nil)
		runtest.OK(t, failures.fill(t.Context(), disks))
		r := reportOf(state{}, disks)
		if disks[0].IOErrors != step.want || (r != nil) != (step.want > 0) {
			t.Errorf("%s: got %d errors and the report %+v, want %d errors", step.name, disks[0].IOErrors, r, step.want)
		}
	}
}

func TestMissingDiskIsNamed(t *testing.T) {
	s := state{current: "/none/piccolo-x", dirs: []string{t.TempDir()}}
	if r := reportOf(s, nil); r == nil || r.Dropped != "/none" {
		t.Errorf("report = %+v, want /none as dropped", r)
	}
	if err := s.absent(s.dirs[0]); !strings.Contains(fmt.Sprint(err), "the disk at /none,") {
		t.Errorf("absent = %v, want an error that names /none", err)
	}
	if err := s.absent("/srv/other"); err != nil {
		t.Errorf("absent for another data directory = %v, want nil", err)
	}
}

func TestUnsuitableDisksAreRefused(t *testing.T) {
	for want, change := range map[string]func(*facts, *mountinfo.Info){
		"<nil>":                  func(*facts, *mountinfo.Info) {},
		"no disk is mounted":     func(f *facts, _ *mountinfo.Info) { f.disk = "/mnt/ssd/sub" },
		"file system exfat":      func(_ *facts, m *mountinfo.Info) { m.FSType = "exfat" },
		"noexec":                 func(_ *facts, m *mountinfo.Info) { m.Options = "rw,noexec" },
		"read-only":              func(_ *facts, m *mountinfo.Info) { m.Options = "ro" },
		"after a reboot":         func(f *facts, _ *mountinfo.Info) { f.configured = false },
		"nofail to its options":  func(f *facts, _ *mountinfo.Info) { f.required = true },
		"would hide x.mount":     func(f *facts, _ *mountinfo.Info) { f.nested = "x.mount" },
		"is inside /mnt":         func(f *facts, _ *mountinfo.Info) { f.dirs = []string{"/mnt"} },
		"is on nfs4":             func(f *facts, _ *mountinfo.Info) { f.dirs = []string{"/srv/piccolo"} },
		"already on the disk":    func(_ *facts, m *mountinfo.Info) { m.Major = 179 },
		"before the last move s": func(f *facts, _ *mountinfo.Info) { f.state.old = "/" },
	} {
		ssd := &mountinfo.Info{Mountpoint: "/mnt/ssd", Major: 8, FSType: "ext4", Options: "rw"}
		f := facts{disk: "/mnt/ssd", dirs: []string{"/var/lib/piccolo"}, configured: true, mounts: []*mountinfo.Info{
			{Mountpoint: "/", Major: 179, FSType: "ext4"}, {Mountpoint: "/srv", FSType: "nfs4"}, {Mountpoint: "/mnt/ssd", FSType: "autofs"}, ssd,
		}}
		if change(&f, ssd); !strings.Contains(fmt.Sprint(f.judge()), want) {
			t.Errorf("got %v, want %q", f.judge(), want)
		}
	}
}

// A move that cannot reboot its node must not stay pending, and must not cancel one whose reboot is in progress.
func TestMoveWithoutARebootIsCanceled(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var steps []string
	var last reboot.Reboot
	c, ctx := featuretest.Start(t, Serve, func(h *feature.Host) {
		op.Handle(h.Router, reboot.Get, func(context.Context, auth.Principal, op.None) (reboot.Reboot, error) { return last, nil })
		op.Handle(h.Router, reboot.Start, func(context.Context, auth.Principal, reboot.RebootRequest) (reboot.Reboot, error) {
			return last, api.Conflictf("a master is missing")
		})
	}), t.Context()
	c.RunNode(func(n *feature.Node) {
		n.Handle(name, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
			var step Step
			err := json.Unmarshal(request, &step)
			mu.Lock()
			defer mu.Unlock()
			steps = append(steps, step.Do)
			fmt.Fprint(s, "{}")
			return err
		})
	})
	q := StorageRequest{Node: "main", Disk: "/mnt/ssd"}
	_, err := Move.Call(ctx, c.As(auth.RoleOperator), q)
	c.WantError(err, api.KindDenied, "storage:write")
	_, err = Cancel.Call(ctx, c.As(auth.RoleOperator), "main")
	c.WantError(err, api.KindDenied, "storage:write")
	_, err = DeleteOld.Call(ctx, c.As(auth.RoleOperator), "main")
	c.WantError(err, api.KindDenied, "storage:write")

	admin := c.As(auth.RoleAdmin)
	_, err = Move.Call(ctx, admin, StorageRequest{Node: "main", Disk: "ssd"})
	c.WantError(err, api.KindInvalid, "invalid mount point")
	_, err = Move.Call(ctx, admin, q)
	c.WantError(err, api.KindConflict, "a master is missing")
	last.Steps = []reboot.RebootStep{{State: "draining"}}
	_, err = Move.Call(ctx, admin, q)
	c.WantError(err, api.KindConflict, "a reboot is in progress")
	mu.Lock()
	defer mu.Unlock()
	if !slices.Equal(steps, []string{DoMove, doCancel}) {
		t.Errorf("the node got %v", steps)
	}
}

func TestStorageFaultsRaiseAlerts(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	alerts := func(what string, want ...string) {
		t.Helper()
		runtest.Until(t, what, func() bool {
			var kinds []string
			for _, a := range c.Master.Alerts() {
				if strings.HasPrefix(a.Kind, "Storage") || a.Kind == "DiskErrors" {
					kinds = append(kinds, a.Kind)
				}
			}
			slices.Sort(kinds)
			return slices.Equal(kinds, want)
		})
	}
	c.RunNode(func(*feature.Node) {})
	sub := c.Join("sub").Run(func(n *feature.Node) {
		n.Report(name, report{Faulty: []NodeDisk{{Device: "sda1", IOErrors: 1}}, Failure: "no space"})
	})
	alerts("the node's faults", "DiskErrors", "StorageMoveFailed")

	sub.Lose()
	server, _, _ := c.Serve()
	conn, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + server.Addr().String(), TLS: c.ClientTLS(sub)})
	c.Must(err)
	defer conn.Close()
	_, err = Missing.Call(ctx, conn, MissingDisk{Node: c.Main.ID, Disk: "/mnt/ssd"})
	c.WantError(err, api.KindDenied, "own resources")
	_, err = Missing.Call(ctx, conn, MissingDisk{Node: sub.ID, Disk: "/mnt/ssd"})
	c.Must(err)
	alerts("the missing disk", "StorageMissing")
	sub.Run()
	alerts("the node's return")
}
