package hostpath

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// board is one whose disks are lines in a file.
type board struct {
	t    *testing.T
	dir  string
	kept *Memory
}

func newBoard(t *testing.T) *board {
	t.Helper()
	b := &board{t: t, dir: t.TempDir()}
	for _, dir := range []string{"etc/systemd/system", "mnt/usb", "srv", "volumes"} {
		runtest.OK(t, os.MkdirAll(filepath.Join(b.dir, dir), 0o755))
	}
	b.mount()
	return b
}

// mount has disks at the places below the board's directory, and no others.
func (b *board) mount(places ...string) {
	text := "1 1 8:1 / / rw - ext4 /dev/root rw\n"
	for n, place := range places {
		text += fmt.Sprintf("%d 1 8:%d / %s rw - ext4 /dev/sd%d rw\n", n+2, n+2, filepath.Join(b.dir, place), n)
	}
	b.write("mountinfo", text)
}

func (b *board) write(name, text string) {
	b.t.Helper()
	runtest.OK(b.t, os.WriteFile(filepath.Join(b.dir, name), []byte(text), 0o600))
}

// start begins a daemon that knows what the one before has kept.
func (b *board) start(plan ...workload.Instance) *Paths {
	return New(Options{
		Memory: b.kept, Plan: plan, Volumes: filepath.Join(b.dir, "volumes"), Etc: filepath.Join(b.dir, "etc"), Mountinfo: filepath.Join(b.dir, "mountinfo"),
		Cleared: []string{}, Keep: func(m Memory) error { b.kept = &m; return nil },
	})
}

// binds is an instance that mounts a path below the board's directory.
func (b *board) binds(place string) workload.Instance {
	return workload.Instance{App: "shop", Spec: workload.ContainerSpec{Mounts: []workload.Mount{
		{Type: workload.MountBind, Source: filepath.Join(b.dir, place), Target: "/data", CreatePath: true},
	}}}
}

// volumeUser is an instance that mounts a named volume.
func volumeUser() workload.Instance {
	return workload.Instance{
		App: "shop", Spec: workload.ContainerSpec{Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}},
		Volumes: map[string]workload.Volume{"data": {}},
	}
}

// want checks what an instance misses: a text in the reason, or nothing.
func (b *board) want(p *Paths, i workload.Instance, reason string) {
	b.t.Helper()
	err := p.Check(i, map[string]string{})
	var gone *MissingError
	switch {
	case reason == "" && err != nil:
		b.t.Errorf("it misses something: %v", err)
	case reason != "" && (!errors.As(err, &gone) || !strings.Contains(err.Error(), reason)):
		b.t.Errorf("it misses %v, want %q", err, reason)
	}
}

func (b *board) make(place string) {
	b.t.Helper()
	runtest.OK(b.t, os.MkdirAll(filepath.Join(b.dir, place), 0o755))
}

// TestConfiguredMountIsAwaited: what the board's configuration mounts is waited for from the first time on, also where
// the mount point itself is the source.
func TestConfiguredMountIsAwaited(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	b.write("etc/fstab", "# disks\nUUID=1 "+b.dir+"/mnt/usb ext4 nofail 0 2\nUUID=2 none swap sw 0 0\n")
	b.write("etc/systemd/system/backup.mount", "[Mount]\nWhat=/dev/sdb1\nWhere="+b.dir+"/srv/backup\n")
	p := b.start()
	b.want(p, b.binds("mnt/usb/db"), b.dir+"/mnt/usb is not mounted")
	b.want(p, b.binds("mnt/usb"), b.dir+"/mnt/usb is not mounted")
	b.want(p, b.binds("srv/backup/x"), b.dir+"/srv/backup is not mounted")
	b.want(p, b.binds("srv/backups"), "")
	b.mount("mnt/usb", "srv/backup")
	b.want(p, b.binds("mnt/usb/db"), "")
	b.want(p, b.binds("srv/backup/x"), "")
}

// TestUnusedDisksAreNotAccessed: nothing is asked of a disk that an instance does not use, as its server may not
// answer. Here the answer would be a link to what the instance mounts.
func TestUnusedDisksAreNotAccessed(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	for _, link := range []string{"mnt/nfs", "mnt/local"} {
		runtest.OK(t, os.Symlink(filepath.Join(b.dir, "srv"), filepath.Join(b.dir, link)))
	}
	b.write("etc/fstab", "server:/ "+b.dir+"/mnt/nfs nfs nofail 0 0\n")
	b.mount("mnt/nfs")
	b.want(b.start(), b.binds("srv/db"), "")
	b.write("etc/fstab", "UUID=1 "+b.dir+"/mnt/local ext4 nofail 0 2\n")
	b.want(b.start(), b.binds("srv/db"), b.dir+"/mnt/local is not mounted")
}

// TestLostPathIsNotRecreated: a path that an instance has used is not created again by any later instance or daemon,
// until the plan no longer uses it.
func TestLostPathIsNotRecreated(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	i := b.binds("srv/db")
	p := b.start()
	b.want(p, i, "")
	b.make("srv/db")
	b.want(p, i, "")
	runtest.OK(t, os.Remove(filepath.Join(b.dir, "srv/db")))
	p = b.start()
	b.want(p, i, "srv/db is missing")
	other := b.binds("srv/db")
	other.App = "another"
	b.want(p, other, "srv/db is missing")
	p.Retain([]workload.Instance{b.binds("srv/other")})
	b.want(b.start(), i, "")
}

// TestManualMountIsRemembered: a disk that was mounted by hand is missed when it is not there any more.
func TestManualMountIsRemembered(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	b.mount("mnt/usb")
	b.want(b.start(), b.binds("mnt/usb"), "")
	b.mount()
	p := b.start()
	b.want(p, b.binds("mnt/usb"), b.dir+"/mnt/usb is not mounted")
	p.Retain(nil) // an app that was removed and comes again has its data there still
	b.want(b.start(), b.binds("mnt/usb/db"), b.dir+"/mnt/usb is not mounted")
}

// TestDiskGoneForGood: a disk that is taken out of the board's configuration is not waited
// for any more, also where it was first mounted by hand.
func TestDiskGoneForGood(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	b.mount("mnt/usb")
	p := b.start()
	b.want(p, b.binds("mnt/usb"), "")
	b.write("etc/fstab", "UUID=1 "+b.dir+"/mnt/usb ext4 nofail 0 2\n")
	b.want(p, b.binds("mnt/usb"), "")
	b.mount()
	b.want(p, b.binds("mnt/usb"), b.dir+"/mnt/usb is not mounted")
	b.write("etc/fstab", "")
	b.want(p, b.binds("mnt/usb"), "")
}

// TestUpgradeAdoptsPlannedPaths: what the plan of an earlier release has was there.
func TestUpgradeAdoptsPlannedPaths(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	i := b.binds("srv/db")
	b.want(b.start(i), i, "srv/db is missing")
	b = newBoard(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := b.start().Run(ended); err != nil || b.kept == nil {
		t.Error("the second start of a new node would take its plan for an earlier release's")
	}
}

// A volume of the plan that an earlier release has not made yet is made now; one whose directory is there, or the disk
// of all is missing, has had data.
func TestUpgradeCreatesOnlyVolumesThatNeverHadData(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	i := volumeUser()
	b.want(b.start(i), i, "")
	b.make("volumes/piccolo-shop-data")
	b.kept = nil
	b.want(b.start(i), i, "volume piccolo-shop-data is missing")
	runtest.OK(t, os.RemoveAll(filepath.Join(b.dir, "volumes")))
	b.kept = nil
	b.want(b.start(i), i, "volume piccolo-shop-data is missing")
}

// TestLostVolumeIsNotReplaced: a volume that is gone is not replaced by an empty one, and one that is a path of the
// board needs its disk.
func TestLostVolumeIsNotReplaced(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	i := volumeUser()
	p := b.start()
	b.want(p, i, "")
	dir := filepath.Join(b.dir, "volumes/piccolo-shop-data/_data")
	listed := map[string]string{"piccolo-shop-data": dir}
	var gone *MissingError
	if err := p.Check(i, listed); !errors.As(err, &gone) || !strings.Contains(err.Error(), "mkdir -p "+dir) {
		t.Errorf("a volume without its directory: %v", err)
	}
	b.make("volumes/piccolo-shop-data/_data")
	if err := p.Check(i, listed); err != nil {
		t.Error(err)
	}
	b.want(p, i, "volume piccolo-shop-data is missing")

	b = newBoard(t)
	b.write("etc/fstab", "UUID=1 "+b.dir+"/mnt/usb ext4 nofail 0 2\nUUID=2 "+b.dir+"/volumes ext4 nofail 0 2\n")
	b.mount("volumes")
	i.Volumes["data"] = workload.Volume{DriverOpts: map[string]string{"type": "none", "o": "bind", "device": b.dir + "/mnt/usb"}}
	b.want(b.start(), i, b.dir+"/mnt/usb is not mounted")
	b.mount("mnt/usb")
	b.want(b.start(), i, b.dir+"/volumes is not mounted")
}

// TestSandboxMountsAreNotDisks: what systemd mounts over itself for piccolo to write there is no disk.
func TestSandboxMountsAreNotDisks(t *testing.T) {
	t.Parallel()
	list := filepath.Join(t.TempDir(), "mountinfo")
	runtest.OK(t, os.WriteFile(list, []byte("1 1 8:1 / / ro - ext4 a rw\n2 1 8:1 /srv /srv rw - ext4 a rw\n3 2 8:2 / /srv/disk rw - ext4 b rw\n4 1 8:1 /disks/one /mnt/one rw - ext4 a rw\n"), 0o600))
	table, err := readMounts(list)
	runtest.OK(t, err)
	if table.has("/srv") || !table.has("/srv/disk") || !table.has("/mnt/one") {
		t.Errorf("mounted are %v", table)
	}
}

// run has Changed work until the test ends.
func (b *board) run(p *Paths) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	b.t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			b.t.Error(err)
		}
	})
}

// TestNewDirectoryIsNoticed: a directory that is made by hand is noticed.
func TestNewDirectoryIsNoticed(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	i := b.binds("srv/shop/db")
	p := b.start(i)
	b.run(p)
	b.want(p, i, "is missing")
	b.make("srv/shop/db")
	deadline := time.After(10 * time.Second) // the kernel notifies at once; a busy machine may not
	for p.Check(i, nil) != nil {
		select {
		case <-p.Changed():
		case <-deadline:
			t.Fatal("no notification after the directory was created")
		}
	}
}

// TestEditedConfigurationIsNoticed: an editor may write the file in place or replace it.
func TestEditedConfigurationIsNoticed(t *testing.T) {
	t.Parallel()
	for name, format := range map[string]string{"etc/fstab": "UUID=1 %s/mnt/usb ext4 nofail 0 2\n", "etc/systemd/system/usb.mount": "[Mount]\nWhere=%s/mnt/usb\n"} {
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			b := newBoard(t)
			folders, err := machine.WatchFolders()
			runtest.OK(t, err)
			defer folders.Close()
			p, i, text := b.start(), b.binds("mnt/usb"), fmt.Sprintf(format, b.dir)
			p.folders = folders
			wantReported := func(what string) {
				t.Helper()
				select {
				case <-folders.C:
				case <-time.After(10 * time.Second): // the kernel notifies at once; a busy machine may not
					t.Fatalf("no notification after the file was %s", what)
				}
			}
			b.write(name, text)
			for range 2 { // the second time it is another file
				b.want(p, i, "is not mounted")
				b.write(name, "")
				wantReported("written in place")
				b.want(p, i, "")
				b.write("new", text)
				runtest.OK(t, os.Rename(filepath.Join(b.dir, "new"), filepath.Join(b.dir, name)))
				wantReported("replaced")
			}
		})
	}
}

// TestNewVolumeIsNoticed: a volume that is made by hand is noticed, also where Podman lists it only some time after its
// directory is there.
func TestNewVolumeIsNoticed(t *testing.T) {
	t.Parallel()
	b := newBoard(t)
	b.kept = &Memory{Had: []string{"volume piccolo-shop-data"}}
	i := volumeUser()
	p := b.start()
	b.run(p)
	b.want(p, i, "volume piccolo-shop-data is missing")
	made, deadline := time.Now(), time.After(volumeDelay+10*time.Second) // before the watcher can start its timer
	b.make("volumes/piccolo-shop-data")
	for time.Since(made) < volumeDelay {
		select {
		case <-p.Changed():
		case <-deadline:
			t.Fatal("no notification that Podman may list the volume")
		}
	}
}

// TestWatchMountsLosesNoChange: a change that arrives during the previous notification is delivered too. A pipe
// replaces the kernel's mount list.
func TestWatchMountsLosesNoChange(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "mountinfo")
	runtest.OK(t, unix.Mkfifo(name, 0o600))
	pipe, err := os.OpenFile(name, os.O_RDWR, 0)
	runtest.OK(t, err)
	defer pipe.Close()
	change := func() {
		if _, err := pipe.WriteString("x"); err != nil {
			t.Error(err)
		}
	}
	reported, next := make(chan struct{}), make(chan struct{})
	stop, err := watchMounts(name, func() {
		select {
		case reported <- struct{}{}:
			<-next
		case <-next: // the test has ended
		}
	})
	runtest.OK(t, err)
	defer stop()
	defer close(next)
	change()
	deadline := time.After(10 * time.Second) // a busy machine is late
	for range 200 {
		select {
		case <-reported:
		case <-deadline:
			t.Fatal("a change was lost")
		}
		change()
		next <- struct{}{}
	}
}
