//go:build lab && long

package system

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const underChange = `name: shop
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080", "127.0.0.1:8001:8080"]
    volumes: ["/mnt/usb/media:/media"]
    x-piccolo: {pin: board2}
  near: {image: "localhost/web:1", networks: [default, back], x-piccolo: {pin: board2}}
  far: {image: "localhost/web:1", x-piccolo: {pin: board1}}
networks:
  back: {internal: true, ipam: {config: [{subnet: 172.30.9.0/24}]}} # with a subnet, Podman isolates it
`

const onVLAN = `name: iot
services:
  sensor: {image: "localhost/sensor:1", networks: [lan], x-piccolo: {pin: board2}}
networks:
  lan: {driver: macvlan, driver_opts: {parent: eth0.20}, ipam: {config: [{subnet: 192.168.20.0/24}]}}
`

// ownNamespace has a process that leaves the network namespace that Podman has connected, as a sandbox does.
const ownNamespace = `name: sandbox
services:
  jail:
    image: localhost/web:1
    entrypoint: [/usr/bin/unshare, --net, /usr/bin/sleep, infinity]
    healthcheck: {disable: true}
    stop_signal: SIGKILL
    cap_add: [SYS_ADMIN]
    volumes: ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/usr/lib64:/lib64:ro"]
    x-piccolo: {pin: board2}
`

// onBoard2 defines the variables that the changes use.
const onBoard2 = `web=$(podman ps -qf name=shop-web); pid=$(podman inspect -f '{{.State.Pid}}' $web)
	bridge=$(podman network inspect -f '{{.NetworkInterface}}' $(podman inspect -f '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}' $web))
	veth=$(ip -o link | grep "^$(nsenter -t $pid -n ip -o link show eth0 | grep -oP '@if\K\d+'):" | grep -oP 'veth\w+')
	`

// boardChanges lists, for each row of the manual's table, changes and the events that they must cause.
var boardChanges = []struct{ row, script, event string }{
	{"podman_socket", "systemctl stop podman.socket podman.service; kill -9 $pid", "podman.socket was stopped; Piccolo started it"},
	{"podman_socket", "systemctl stop podman.service; rm /run/podman/podman.sock; kill -9 $pid", "podman.sock was deleted"},
	{"kernel_settings", "echo 0 >/proc/sys/net/ipv4/ip_forward", "net.ipv4.ip_forward was changed; Piccolo set it to 1"},
	{"kernel_settings", "echo 0 >/proc/sys/net/ipv4/conf/eth0/forwarding", "eth0.forwarding was changed"},
	{"kernel_settings", "echo 0 >/proc/sys/net/ipv4/conf/$bridge/route_localnet", "route_localnet was changed"},
	{"kernel_settings", "echo 0 >/proc/sys/net/ipv4/conf/piccolo0/forwarding", "piccolo0.forwarding was changed"},
	{"kernel_settings", "echo 0 >/proc/sys/net/ipv4/conf/$bridge/forwarding", `podman\d+.forwarding was changed; Piccolo set it to 1`},
	{"bridges", "ip link set $bridge down", "was set down; Piccolo restored the bridge"},
	{"bridges", "ip -4 address flush dev $bridge", "lost its address .*; Piccolo restored the bridge"},
	{"bridges", "ip -4 route flush dev $bridge", "lost its route"},
	{"container_links", "ip link set $veth nomaster", "shop-web.* lost its link .*; Piccolo reconnected the container"},
	{"container_links", "ip link set $veth down", "shop-web.* lost its link"},
	{"container_links", "ip link delete $veth", "shop-web.* lost its link"},
	{"container_links", "ip link delete $bridge", "shop-near.* lost its link"},
	{"podman_dns", "kill -9 $(cat /run/containers/networks/aardvark-dns/aardvark.pid)", "aardvark-dns has exited"},
	{"podman_rules", "nft flush ruleset", "Podman's firewall rules were removed"},
	{"cluster_dns", "kill -9 $(pgrep -xf 'nft -i')", "the DNS server or its nft process has exited"},
	{"other_firewalls", "nft 'table inet other { chain forward { type filter hook forward priority 0; policy drop; }; }'", "drops container traffic in inet other forward"},
	{"vlans", "ip link set eth0.20 down", "VLAN eth0.20 was set down; Piccolo set it up"},
	{"mounts", "umount /mnt/usb; mount -o loop /root/second.img /mnt/usb", "/mnt/usb was mounted again under shop-web.*; Piccolo recreated the container"},
	{"cluster_network", "ip link delete piccolo0", "piccolo0 was removed; Piccolo set up the cluster network again"},
	{"cluster_network", "ip -4 route flush table all dev piccolo0", "the route to .* was removed"},
	{"cluster_network", "ip link set piccolo0 down", "piccolo0 was set down"},
	{"cluster_network", "ip -4 address flush dev piccolo0", "piccolo0 lost its address"},
	{"cluster_network", "ip rule delete priority 100", "a routing rule"},
	{"cluster_network", "nft flush table inet piccolo", "table inet piccolo was changed"},
	{"kernel_settings", "for link in /proc/sys/net/ipv4/conf/podman*; do echo 1 >$link/forwarding; done", "forwarding was changed; Piccolo set it to 0"},
}

// TestBoardChanges breaks each entry of docs/repairs.md under a running app.
func TestBoardChanges(t *testing.T) {
	manual, err := os.ReadFile("../../docs/repairs.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|").FindAllStringSubmatch(string(manual), -1) {
		if hangs[row[1]] == nil && !slices.ContainsFunc(boardChanges, func(c struct{ row, script, event string }) bool { return c.row == row[1] }) {
			t.Errorf("no change breaks %s", row[1])
		}
	}
	c := &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}
	b := c.Board(2)
	b.Do("systemctl", "is-system-running", "--wait")
	b.Exec("sh", "-ec", `mount --make-rshared /; mkdir -p /mnt/usb /root/files/media; cd /root
		for disk in first second; do echo $disk >files/media/disk; mkfs.ext4 -q -d files $disk.img 8M; done
		mount -o loop first.img /mnt/usb`)
	// Piccolo creates the VLAN itself, unless this machine's kernel has no VLANs.
	b.Exec("sh", "-c", "ip link add link eth0 name trial type vlan id 1 && ip link delete trial || ip link add eth0.20 type veth peer name trunk")
	c.startWithSystemd()
	c.chapter("a healthy node repairs nothing", func(c *cluster) {
		c.deploy(underChange, ok("3 of 3 instances are ready"))
		c.deploy(onVLAN, ok("App iot is running"))
		for _, command := range []string{"app restart shop", "app stop shop", "app start shop"} {
			c.piccolo(c.Board(1), ok(), command)
		}
		c.shopAnswers()
		c.deploy(ownNamespace, ok())
		c.piccolo(c.Board(2), ok(`dependencies +ok +nothing needs repair`), "check")
		c.piccolo(c.Board(1), ok(), "app rm sandbox --yes")
		if repairs := c.repairs(); len(repairs) > 0 {
			c.t.Errorf("unexpected repairs: %q", repairs)
		}
	})
	for _, change := range boardChanges {
		c.chapter(change.row, func(c *cluster) {
			before, began := len(c.repairs()), time.Now()
			c.Board(2).Exec("bash", "-ec", onBoard2+change.script)
			c.Eventually(ready, "an event says "+change.event, func() error {
				if added := c.repairs()[before:]; !slices.ContainsFunc(added, regexp.MustCompile(change.event).MatchString) {
					return fmt.Errorf("the new events are %q", added)
				}
				return nil
			})
			c.shopAnswers()
			c.t.Logf("%s: answers after %s: %q", change.script, time.Since(began).Round(time.Second), c.repairs()[before:])
		})
	}
	c.chapter("a repair is undone again and again", func(c *cluster) {
		c.shows(c.Board(1), "alert ls", "keeps undoing .*Repair/cluster_network")
	})
	c.chapter("what is restored in other ways", (*cluster).restoredInOtherWays)
	c.unrepairableChanges()
}

// unrepairableChanges makes changes that last until the test undoes them.
func (c *cluster) unrepairableChanges() {
	c.chapter("a disk stays away", func(c *cluster) {
		b := c.Board(2)
		const read = `cat /proc/$(podman inspect -f '{{.State.Pid}}' $(podman ps -qf name=shop-web))/root/media/disk`
		c.prints(b, "second", read)
		b.Exec("umount", "/mnt/usb")
		c.prints(c.Board(1), "/mnt/usb was unmounted", "piccolo alert ls")
		c.shows(c.Board(1), "app show shop", "web .*Unhealthy .*/mnt/usb was unmounted")
		b.Exec("mount", "-o", "loop", "/root/first.img", "/mnt/usb")
		c.prints(b, "first", read)
		c.shopAnswers()
		c.prints(c.Board(1), "", "! piccolo alert ls | grep Repair/mounts")
	})
	c.chapter("a link cannot be repaired", func(c *cluster) {
		b := c.Board(2)
		b.Exec("bash", "-ec", onBoard2+"chmod -x /usr/lib/podman/netavark; ip link delete $veth")
		c.shows(c.Board(1), "app show shop", "web .*Unhealthy .*lost its link")
		b.Exec("chmod", "+x", "/usr/lib/podman/netavark")
		c.shopAnswers()
	})
	c.chapter("a masked socket is left alone", func(c *cluster) {
		b := c.Board(2)
		b.Exec("bash", "-ec", onBoard2+"systemctl mask --now podman.socket; kill -9 $pid")
		c.shows(c.Board(1), "app show shop", "web .*Unhealthy .*exited")
		c.prints(c.Board(1), "podman.socket is masked", "piccolo alert ls")
		b.Exec("systemctl", "unmask", "podman.socket")
		c.shopAnswers()
	})
}

// restoredInOtherWays breaks entries of the manual's second table, which cause no event.
func (c *cluster) restoredInOtherWays() {
	for _, script := range []string{"podman rm -f -t 0 $web", "systemctl kill --signal KILL --kill-whom main piccolo"} {
		c.Board(2).Exec("bash", "-ec", onBoard2+script)
		c.shopAnswers()
	}
	c.piccolo(c.Board(1), ok(), "address add "+sharedAddress)
	floating := "http://" + sharedAddress + ":8000/"
	c.reaches([]*lab.Board{c.Switch()}, floating)
	const remove = `held=$(ip -4 -o address show lo | grep -o "$0/[0-9]*") && ip address delete "$held" dev lo`
	if !slices.ContainsFunc(c.Boards(), func(b *lab.Board) bool { return b.Do("sh", "-c", remove, sharedAddress).Code == 0 }) {
		c.t.Fatal("no board has the floating address")
	}
	c.reaches([]*lab.Board{c.Switch()}, floating)
}

// repairs returns the events about repairs, oldest first.
func (c *cluster) repairs() []string {
	lines := strings.Split(c.Board(1).Exec("piccolo", "events", "--limit", "1000", "-o", "wide"), "\n")
	return slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, "Repaired") })
}

// shopAnswers waits until the app answers through every node, on localhost and by name from both nodes, and has hairpin mode.
func (c *cluster) shopAnswers() {
	c.t.Helper()
	for _, b := range c.Boards() {
		c.reaches([]*lab.Board{c.Switch()}, "http://"+b.Address()+":8000/")
	}
	c.reaches([]*lab.Board{c.Board(2)}, "http://127.0.0.1:8001/")
	for i, client := range []string{"far", "near"} {
		c.prints(c.Board(i+1), "", "podman exec $(podman ps -qf name=shop-"+client+") /app check http://web:8080/healthz")
	}
	c.prints(c.Board(2), "1", onBoard2+"cat /sys/class/net/$veth/brport/hairpin_mode")
}
