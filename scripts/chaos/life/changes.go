package life

import (
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
)

// boardChanges lists what other software does to a board. Each returns once the node has repaired the change. Some do
// nothing on a board without containers.
var boardChanges = []struct {
	name string
	do   func(*user, *lab.Host)
}{
	// dpkg-reconfigure runs the package's scripts for an upgrade. The volume makes the node query Podman.
	{"Podman's package is upgraded", scripted("dpkg-reconfigure -f noninteractive podman; podman volume rm $(podman volume create)", "systemctl is-active podman.socket")},
	{"a disk is replugged", (*user).replugDisk},
	{"forwarding is switched off", scripted("echo 0 >/proc/sys/net/ipv4/ip_forward", "grep 1 /proc/sys/net/ipv4/ip_forward")},
	{"containers leave their bridges", scripted(
		`for port in /sys/class/net/podman*/brif/*; do ip link set "${port##*/}" nomaster || true; done`, "! ip -o link | grep ': veth' | grep -v master",
	)},
	{"the firewall is flushed", scripted("nft flush ruleset", "nft list table inet piccolo")},
	{"the tunnel loses its routes", scripted("ip -4 route flush dev piccolo0", "ip -4 route list dev piccolo0 | grep .")},
}

// scripted returns a change that runs a script, and waits until the command repaired succeeds.
func scripted(script, repaired string) func(*user, *lab.Host) {
	return func(u *user, board *lab.Host) {
		u.on(board, "", script)
		u.succeeds(board, repaired)
	}
}

// succeeds waits until a command succeeds on a board.
func (u *user) succeeds(board *lab.Host, command string) {
	require(greenIsTrue, poll(u.ctx, settleLimit, board.Name+" is repaired", func() error {
		_, err := u.Lab.Run(u.ctx, strings.NewReader(""), "exec", board.Name, "--", "sh", "-c", command)
		return err
	}))
}

// mediaApp takes a board's name. It serves the files of a removable disk.
const mediaApp = `name: media
services:
  web:
    image: ` + forgeAddress + `/first:1
    command: [busybox, httpd, -f, -p, "8080", -h, /media]
    stop_signal: SIGKILL
    ports: ["8999:8080"]
    volumes: ["/mnt/media/files:/media:ro"]
    x-piccolo: {pin: %s}
`

// replugDisk replaces the disk under a running service. A disk that returns is another device, so it uses two.
func (u *user) replugDisk(board *lab.Host) {
	plug := func(disk string) {
		u.on(board, "", fmt.Sprintf(`mkdir -p /mnt/media /root/disk/files; cd /root; echo %[1]s >disk/files/index.html
			mkfs.ext4 -qF -d disk %[1]s.img 8M; mount -o loop,ro %[1]s.img /mnt/media`, disk))
	}
	serves := func(disk string) { u.succeeds(board, "curl -sm 5 http://"+board.Address+":8999/ | grep "+disk) }
	plug("first")
	u.write("media.yaml", fmt.Sprintf(mediaApp, board.Name))
	u.piccolo("deploy -f media.yaml")
	serves("first")
	u.on(board, "", "umount /mnt/media")
	plug("second")
	serves("second")
	u.piccolo("app rm media --yes")
	u.on(board, "", "umount --lazy /mnt/media; rm /root/first.img /root/second.img")
}

// changeBoard makes the next of boardChanges. It draws no random numbers, so it does not affect the operations of a seed.
func (u *user) changeBoard() {
	n, boards := int(u.Seed%1000)+len(u.changed), u.boards()
	change, board := boardChanges[n%len(boardChanges)], boards[n%len(boards)]
	u.changed = append(u.changed, board.Name)
	u.log("# on %s, %s", board.Name, change.name)
	change.do(u, board)
	u.nodesReady()
}

// checkRepairs fails if a node has repaired something that nothing had changed.
func (w *world) checkRepairs() {
	for _, e := range read[[]api.Event](w, "events?limit=1000") {
		if e.Kind == "Repaired" && !slices.Contains(w.changed, e.Node) {
			fail(greenIsTrue, "%s made a needless repair: %s", e.Node, e.Message)
		}
	}
}
