//go:build lab && long

package system

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// storageApp has a protected volume, and a project directory on board2.
const storageApp = `
name: ledger
x-service: &service
  image: ` + postgres.Image + `
  command: [sleep, infinity]
  stop_signal: SIGKILL
  network_mode: none
services:
  safe: {<<: *service, volumes: ["safe:/d"], x-piccolo: {copies: 1, size: 160MiB}}
  files: {<<: *service, volumes: ["/srv/piccolo-apps/ledger/files:/d"], x-piccolo: {pin: board2}}
volumes: {safe: {}}
`

const (
	// ssd is the second disk. It lies on the system disk, so that a power cut also discards its unsynced writes.
	ssd      = "/.lab/system/ssd.img"
	makeSSD  = "truncate -s 3G " + ssd + " && mkfs.ext4 -q " + ssd + " && mkdir /mnt/ssd && mount -o loop " + ssd + " /mnt/ssd"
	ssdEntry = "echo '" + ssd + " /mnt/ssd ext4 loop%s 0 0' >/etc/fstab"
	// stallingCopy stops once, in the middle of the images.
	stallingCopy = `#!/bin/sh
case $* in *containers*) [ -e /stalled ] || { touch /stalled; sync -f /stalled; timeout 0.2 /bin/cp "$@"; touch /run/stalled; exec sleep 600; } ;; esac
exec /bin/cp "$@"
`
)

func TestStorageMove(t *testing.T) {
	l := &ledgerLab{startHistoryLab(t, 2), map[string]int{}}
	b := l.Board(2)
	m := &mirrored{cluster: l.cluster, master: l.master, db: postgres.Database{Lab: l.hosts, App: "shop"}}
	m.must(m.db.Deploy(t.Context(), "node.hostname == board2", "{}"))
	m.client = &postgres.Client{Database: m.db}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { m.client.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	l.deploy(storageApp, ok())
	check := func(what string) {
		t.Helper()
		m.check(what, false)
		l.add("safe")
		l.add("files")
		l.recording("ledger/safe")
	}
	// move returns when the board has shut down, because the lab does not restart it.
	move := func(b *lab.Board) {
		t.Helper()
		l.master.Spawn("piccolo", "node", "storage", b.Name, "/mnt/ssd", "--yes")
		l.Eventually(databaseTime, b.Name+" shuts down", func() error {
			if isOn(b) {
				return errors.New(tail(l.master.Console(), 10))
			}
			return nil
		})
	}
	check("start")

	l.do(fails(2, "no disk is mounted at /mnt/ssd"), "node storage board2 /mnt/ssd --yes")
	b.Exec("sh", "-c", makeSSD)
	l.do(fails(2, "would not be mounted after a reboot"), "node storage board2 /mnt/ssd --yes")
	b.Exec("sh", "-c", fmt.Sprintf(ssdEntry, ""))
	l.do(fails(2, "add nofail"), "node storage board2 /mnt/ssd --yes")
	b.Exec("sh", "-c", fmt.Sprintf(ssdEntry, ",nofail")+"; fallocate -l 2G /mnt/ssd/full")
	l.do(fails(4, "not enough space"), "node storage board2 /mnt/ssd --yes")
	b.Exec("rm", "/mnt/ssd/full")
	l.do(ok("can move to /mnt/ssd"), "node storage board2 /mnt/ssd --dry-run")

	const volume = "/var/lib/containers/storage/volumes/piccolo-shop-data/_data"
	b.WriteFile("/usr/local/bin/cp", stallingCopy)
	b.Exec("chmod", "+x", "/usr/local/bin/cp")
	move(b)
	b.Start()
	l.prints(b, "", "test -e /run/stalled -a -d "+volume+" -a ! -w "+volume)
	b.PowerCut()
	b.Start()
	l.Eventually(databaseTime, "the command ends", func() error {
		if out := l.master.Console(); !strings.Contains(out, "Moved the storage of board2 to /mnt/ssd/") {
			return errors.New(tail(out, 10))
		}
		return nil
	})
	check("move with a power cut")
	l.expect(b, ok(), "sh", "-exc", `for dir in `+volume+` /var/lib/piccolo/disks /srv/piccolo-apps/ledger; do [ $(stat -c %d $dir) = $(stat -c %d /mnt/ssd) ]; done
		[ $(du -m /var/lib/piccolo/disks/*/image | cut -f1) -ge 160 ]
		tar --xattrs --no-recursion -cf - `+volume+` | grep -a user.piccolo.created`)
	l.do(ok(`loop\d+: virtual, .* in use at /mnt/ssd, holds the storage`, "--delete-old"), "node show board2")

	l.prints(b, "", "test -e /var/lib/piccolo-storage/identity/node.json")
	l.prints(b, "imageCopyTmpDir: /var/lib/containers/storage/tmp", "systemctl stop podman.service; podman --remote info")
	b.Exec("mv", ssd, ssd+".unplugged")
	b.Reboot()
	l.shows(l.master, "alert ls", "board2 cannot start: the disk at /mnt/ssd")
	l.expect(b, ok(), "sh", "-exc", `! systemctl is-active piccolo || exit 1; ! podman ps || exit 1; test ! -e /var/lib/piccolo/node.json
		test -s /var/lib/containers/storage/.before-move/volumes/piccolo-shop-data/_data/PG_VERSION`)
	for _, command := range []string{"status", "init"} {
		l.prints(b, "waiting for the disk at /mnt/ssd", "! piccolo "+command+" 2>&1")
	}
	b.Exec("mv", ssd+".unplugged", ssd)
	check("boot without the disk")

	l.do(ok("Deleted"), "node storage board2 --delete-old --yes")
	l.expect(b, ok(), "sh", "-exc", `[ -z "$(find /.lab/data/piccolo /.lab/system/containers/storage -mindepth 1)" ]`)
	l.do(fails(4, "already on the disk"), "node storage board2 /mnt/ssd --yes")

	l.master.Exec("sh", "-c", makeSSD+"; "+fmt.Sprintf(ssdEntry, ",nofail"))
	move(l.master)
	l.master.Start()
	l.prints(l.master, "Rebooted board1", "timeout 20 piccolo node reboot")
	l.do(ok("The storage is in /mnt/ssd/"), "node storage board1")
	check("move of the only master")
	l.prints(l.master, "", "! piccolo alert ls | grep -E 'Storage|Disk|Volume'")
}
