package life

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
)

// boardChanges lists what other software does to a board, each with a command that succeeds once it is repaired. Some
// do nothing on a board without containers.
var boardChanges = []struct{ name, script, repaired string }{
	{
		"an upgrade stops Podman's socket", // the volume makes the node query Podman
		"systemctl stop podman.socket podman.service; podman volume rm $(podman volume create)", "systemctl is-active podman.socket",
	},
	{"forwarding is switched off", "echo 0 >/proc/sys/net/ipv4/ip_forward", "grep 1 /proc/sys/net/ipv4/ip_forward"},
	{
		"containers leave their bridges",
		`for port in /sys/class/net/podman*/brif/*; do ip link set "${port##*/}" nomaster || true; done`, "! ip -o link | grep ': veth' | grep -v master",
	},
	{"the firewall is flushed", "nft flush ruleset", "nft list table inet piccolo"},
	{"the tunnel loses its routes", "ip -4 route flush dev piccolo0", "ip -4 route list dev piccolo0 | grep ."},
}

// changeBoard makes the next of boardChanges, and waits for its repair. It draws no random numbers, so it does not
// affect the operations of a seed.
func (u *user) changeBoard() {
	n, boards := int(u.Seed%1000)+len(u.changed), u.boards()
	change, board := boardChanges[n%len(boardChanges)], boards[n%len(boards)]
	u.changed = append(u.changed, board.Name)
	u.log("# on %s, %s", board.Name, change.name)
	u.on(board, "", change.script)
	require(greenIsTrue, poll(u.ctx, settleLimit, board.Name+" is repaired", func() error {
		_, err := u.Lab.Run(u.ctx, strings.NewReader(""), "exec", board.Name, "--", "sh", "-c", change.repaired)
		return err
	}))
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
