//go:build lab && long

package system

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// hangs has a scenario for each row of the manual's table of repairs that concerns a server that does not answer.
var hangs = map[string]func(*cluster){
	"silent_mounts":   (*cluster).shareFallsSilent,
	"failed_mounts":   (*cluster).shareStartsLate,
	"hung_containers": (*cluster).volumeHangsInPodman,
}

// mountingApp takes the app's name, its replicas, the source of its mount, and the definition of the volume "data".
const mountingApp = `name: %s
services:
  web:
    image: localhost/web:1
    deploy: {replicas: %d}
    volumes: ["%s:/media"]
volumes: {data: {%s}}
`

func TestHangsHoldUpOnlyTheirUsers(t *testing.T) {
	t.Parallel()
	c := &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "trixie"}), t: t}
	c.Board(1).Do("systemctl", "is-system-running", "--wait")
	c.Board(1).Exec("sh", "-ec", "mount --make-rshared /; mkdir /mnt/nas /mnt/late")
	c.startWithSystemd()
	for row, scenario := range hangs {
		c.chapter(row, func(c *cluster) {
			scenario(c)
			c.prints(c.Board(1), "", "! piccolo alert ls -o json | grep Repair/"+row)
		})
	}
}

// runsOtherApps checks that the node can still start and remove an app with a network and a volume.
func (c *cluster) runsOtherApps() {
	c.deploy(fmt.Sprintf(mountingApp, "other", 1, "data", ""), ok("App other is running"))
	c.piccolo(c.Board(1), ok(), "app rm other --yes")
	c.piccolo(c.Board(1), ok(" Ready "), "node ls")
}

func (c *cluster) shareFallsSilent() {
	const reason = "/mnt/nas (nas:/media) is not responding"
	b := c.Board(1)
	c.deploy(fmt.Sprintf(mountingApp, "player", 5, "/mnt/nas", ""), ok()) // more than the runner starts at once
	b.Exec("systemd-run", "--unit", "nas", "sh", "-c", `exec 3<>/dev/fuse
		mount -icn -t fuse -o subtype=sshfs,fd=3,rootmode=40000,user_id=0,group_id=0,allow_other nas:/media /mnt/nas
		exec sleep 600`)
	c.prints(b, reason, "piccolo alert ls -o json")
	b.Exec("podman", "kill", "--all")
	c.prints(b, reason, "piccolo app show player -o json")
	c.piccolo(b, ok("player"), "volume ls")
	c.runsOtherApps()

	b.Exec("sh", "-ec", "systemctl stop nas; umount --lazy --no-canonicalize /mnt/nas")
	c.prints(b, "web 5/5", "piccolo app ls | grep player")
	c.piccolo(b, ok(), "app rm player --yes")
}

func (c *cluster) shareStartsLate() {
	b := c.Board(1)
	b.Exec("sh", "-ec", `echo "/root/late.img /mnt/late ext4 loop,nofail 0 0" >>/etc/fstab
		systemctl daemon-reload; ! systemctl start mnt-late.mount`)
	c.deploy(fmt.Sprintf(mountingApp, "late", 1, "/mnt/late", ""), ok(), "--detach")
	c.prints(b, "/mnt/late failed to mount", "piccolo alert ls -o json")

	b.Exec("sh", "-ec", "mkfs.ext4 -q /root/new.img 8M; mv /root/new.img /root/late.img")
	c.prints(b, "web 1/1", "piccolo app ls | grep late")
	c.piccolo(b, ok(), "app rm late --yes")
}

func (c *cluster) volumeHangsInPodman() {
	b := c.Board(1)
	b.WriteFile("/sbin/mount.slow", `#!/bin/sh
		timeout 600 sh -c 'until [ -e /run/answers ]; do sleep 1; done' && mount -t tmpfs tmpfs "$2"`)
	b.Exec("chmod", "+x", "/sbin/mount.slow")
	c.deploy(fmt.Sprintf(mountingApp, "slow", 1, "data", `driver_opts: {type: slow, device: "nas:/films"}`), ok(), "--detach")
	c.prints(b, "(which mounts nas:/films)", "piccolo alert ls -o json")
	c.runsOtherApps()

	b.Exec("sh", "-ec", "systemctl stop piccolo; systemctl start piccolo")
	c.prints(b, "", `test "$(journalctl --namespace +piccolo -u piccolo | grep -c 'podman is up')" = 2`)
	c.prints(b, "(which mounts nas:/films)", "piccolo alert ls -o json")
	c.prints(b, "", "! piccolo events | grep 'Podman is not responding'")
	c.runsOtherApps()

	b.Exec("touch", "/run/answers")
	c.prints(b, "web 1/1", "piccolo app ls | grep slow")
	c.piccolo(b, ok(), "app rm slow --yes")
}
