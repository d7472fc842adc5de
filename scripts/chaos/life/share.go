package life

import "fmt"

// shareApp takes the app's name, a host path and a board's name.
const shareApp = `name: %s
services:
  web:
    image: ` + forgeAddress + `/first:1
    command: [busybox, httpd, -f, -p, "8080", -h, /media]
    stop_signal: SIGKILL
    volumes: ["%s:/media"]
    x-piccolo: {pin: %s}
`

// silentShare covers /mnt/nas with a FUSE share whose server never answers, so that calls on it block in the kernel.
const silentShare = `systemd-run --quiet --collect --unit silent-share sh -c 'exec 3<>/dev/fuse
	mount -icn -t fuse -o subtype=sshfs,fd=3,rootmode=40000,user_id=0,group_id=0,allow_other nas:/media /mnt/nas
	exec sleep 600'`

// silenceShare makes the share of a running service hang. The node must name it, and keep running other apps.
func (u *user) silenceShare() {
	board := u.boards()[0] // always the same one, because the apps stay with their directories
	deploy := func(app, path string) {
		u.write(app+".yaml", fmt.Sprintf(shareApp, app, path, board.Name))
		u.piccolo("deploy -f %s.yaml", app)
	}
	u.on(board, "", "mkdir -p /mnt/nas /mnt/local")
	deploy("player", "/mnt/nas")

	u.log("# a share of %s stops responding", board.Name)
	u.on(board, "", silentShare)
	u.succeeds(board, "grep nas:/media /proc/mounts")
	u.piccolo("volume ls")
	deploy("bystander", "/mnt/local")
	u.succeeds(u.boards()[0], "piccolo alert ls -o json | grep -F '/mnt/nas (nas:/media) is not responding'")
	u.nodesReady()

	u.on(board, "", "systemctl stop silent-share; umount --lazy --no-canonicalize /mnt/nas")
	u.piccolo("app rm player --yes")
	u.piccolo("app rm bystander --yes")
}
