package network

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network/ports"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/network/tunnel"
)

// nftTime bounds one run of nft.
const nftTime = 30 * time.Second

// discard is the port to which packets go that nobody needs to read.
const discard = 9

// kernel is what this node has told its kernel.
type kernel struct {
	opts   Options
	tunnel *tunnel.Tunnel
	// others are the tunnel's peers as they were set last.
	others []tunnel.Peer
	names  *resolver
	ports  *ports.Ports
	// taken are published ports that another program of this node has.
	taken map[ports.Port]bool
	conns connections
	// table as it was loaded last, empty for none.
	table string
}

func (k *kernel) close() {
	k.names.close()
	k.ports.Close()
	if k.tunnel != nil {
		_ = k.tunnel.Close() // it only asks
	}
}

// apply makes the kernel as s says. What is right already is not touched.
func (k *kernel) apply(ctx context.Context, s rules.State) error {
	if s.Network.Slot == 0 {
		return k.remove(ctx)
	}
	changed, err := k.connect(ctx, s)
	if err != nil {
		return err
	}
	if err := k.routes(s); err != nil {
		return err
	}
	if err := preferMainTable(s.Network.Range); err != nil {
		return err
	}
	if changed {
		handshake(s)
	}
	namesErr := k.names.set(ctx, s) // the rest works without it
	s = k.publish(s)
	if table := s.Table(); table != k.table {
		if err := nft(ctx, table); err != nil {
			return err
		}
		k.table, k.conns.checked = table, time.Time{}
	}
	return errors.Join(namesErr, k.conns.update(s, time.Now()))
}

// connect has the tunnel lead to the other nodes, and makes it where it is missing: its process
// may have died. changed: it leads elsewhere than before.
func (k *kernel) connect(ctx context.Context, s rules.State) (changed bool, err error) {
	peers := k.peers(s)
	if k.tunnel != nil {
		link, err := netlink.LinkByName(rules.Tunnel)
		if err == nil && link.Attrs().Flags&net.FlagUp != 0 && reflect.DeepEqual(peers, k.others) { // setting them loses packets that are on their way
			return false, k.tunnel.FitMTU()
		}
		if err == nil {
			err = k.tunnel.Set(peers)
		}
		if err == nil {
			k.others = peers
			return true, nil
		}
		k.opts.Logger.Warn("the tunnel to other nodes is made again", "error", err)
		_ = k.tunnel.Close() // it only asks
		k.tunnel, k.others = nil, nil
	}
	if err := k.opts.Forward(); err != nil {
		return false, err
	}
	t, err := tunnel.Open(ctx, rules.Tunnel, k.opts.Key, k.opts.Port, func() error { return k.opts.StartTunnel(rules.Tunnel) })
	if err != nil {
		return false, err
	}
	k.tunnel = t
	if err := t.Set(peers); err != nil {
		return false, err
	}
	k.others = peers
	return true, nil
}

// renew has connect open the tunnels again.
func (k *kernel) renew() {
	if k.tunnel == nil {
		return
	}
	if err := k.tunnel.Set(nil); err != nil { // connect makes it again
		k.opts.Logger.Debug("the tunnels are not closed", "error", err)
	}
	k.others = nil
}

// reset starts new sessions with these nodes.
func (k *kernel) reset(s rules.State, nodes map[string]bool) {
	if k.tunnel == nil || len(nodes) == 0 {
		return
	}
	for _, n := range s.Network.Nodes {
		if nodes[n.ID] && len(n.Key) == wgtypes.KeyLen {
			if err := k.tunnel.Reset(wgtypes.Key(n.Key)); err != nil {
				k.opts.Logger.Warn("the tunnel to a node was not reset", "node", n.ID, "error", err)
				k.others = nil // connect sets all peers again
			}
		}
	}
	handshake(s)
}

// handshake sends each other node a packet, which has WireGuard agree on new keys. Without it, one that knew this node before it lost its
// power goes on with the old keys, and is not understood for up to 15 s.
func handshake(s rules.State) {
	for _, n := range s.Network.Nodes {
		if n.Slot == s.Network.Slot {
			continue
		}
		if c, err := net.Dial("udp", netip.AddrPortFrom(s.Network.Range.Node(n.Slot), discard).String()); err == nil {
			_, _ = c.Write(nil) // whoever does not hear it now greets when it is back
			c.Close()
		}
	}
}

// remove takes away what a plan with a network has left.
func (k *kernel) remove(ctx context.Context) error {
	k.close()
	k.tunnel, k.others, k.table, k.conns, k.taken = nil, nil, "", connections{}, nil
	k.opts.OnPortsTaken(nil)
	return Remove(ctx)
}

// Remove takes away all that this machine's kernel has of a cluster's network.
func Remove(ctx context.Context) error {
	var script string
	if there, err := netmon.TableThere(rules.Name); err == nil && there { // a kernel that does not tell has none
		script = "delete table inet " + rules.Name + "\n"
	}
	marked, _ := netmon.Marked()
	for _, rule := range marked {
		script += "delete rule " + rule + "\n"
	}
	var err error
	if script != "" {
		err = nft(ctx, script)
	}
	_ = firewalld(ctx, "removeInterface") // it forgets that by itself with the next boot
	return errors.Join(err, removeRoutingRules(), tunnel.Remove(rules.Tunnel))
}

// keepAlive is how often a packet goes to a node behind a router, which forgets a way that nobody
// uses; see WireGuard's own advice.
const keepAlive = 25 * time.Second

// peers are all other nodes, each with its part of the range behind it, and with those of nodes
// that are reached by way of it.
func (k *kernel) peers(s rules.State) []tunnel.Peer {
	var out []tunnel.Peer
	at := map[string]int{}
	for _, n := range s.Network.Nodes {
		if n.Slot == s.Network.Slot || len(n.Key) != wgtypes.KeyLen {
			continue
		}
		p := tunnel.Peer{Key: wgtypes.Key(n.Key)}
		if a := k.opts.Address(n.ID); a.IsValid() {
			p.Endpoint = a
			if routes, err := netlink.RouteGet(a.Addr().AsSlice()); k.opts.Behind() || err == nil && len(routes) > 0 && routes[0].Gw != nil {
				p.KeepAlive = keepAlive
			}
		}
		at[n.ID] = len(out)
		out = append(out, p)
	}
	for _, n := range s.Network.Nodes {
		to, there := at[n.ID]
		if !there {
			continue
		}
		if by, ok := at[k.opts.Relay(n.ID)]; ok {
			to = by
		}
		out[to].Allowed = append(out[to].Allowed, s.Network.Range.Parts(n.Slot)...)
	}
	return out
}

// setAddress gives a link an address. One that it has stays untouched: the kernel would tell everybody of a change, who
// would look again whether the network is as it should be.
func setAddress(link netlink.Link, address *net.IPNet) error {
	have, err := netlink.AddrList(link, unix.AF_INET)
	if err != nil || slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IPNet.String() == address.String() }) {
		return err
	}
	return netlink.AddrReplace(link, &netlink.Addr{IPNet: address})
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}

// nft loads rules, all or none of them.
func nft(ctx context.Context, script string) error {
	ctx, cancel := context.WithTimeout(ctx, nftTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return errors.New("nft is not installed: apt-get install -y nftables")
	}
	if err != nil {
		return fmt.Errorf("load the firewall's rules with nft: %w: %.300s", err, bytes.TrimSpace(out))
	}
	return nil
}

// Open has the other firewalls of this machine let containers through: Docker, ufw and firewalld
// drop what they do not know. Who may reach which container is decided before, by the table.
func Open(ctx context.Context) error {
	trusted := firewalld(ctx, "addInterface")
	forward, input, err := netmon.Closed()
	if err != nil || len(forward)+len(input) == 0 {
		return errors.Join(trusted, err)
	}
	var script strings.Builder
	insert := func(chains []string, match string) {
		for _, chain := range chains {
			fmt.Fprintf(&script, "insert rule %s %s accept comment %q\n", chain, match, netmon.Mark)
		}
	}
	for _, from := range []string{"podman*", rules.Tunnel} { // iptables can show these rules, too
		insert(forward, fmt.Sprintf("iifname %q", from))
		insert(forward, fmt.Sprintf("oifname %q", from))
		insert(input, fmt.Sprintf("iifname %q udp dport %d", from, NamesPort))
		insert(input, fmt.Sprintf("iifname %q tcp dport %d", from, NamesPort))
	}
	return errors.Join(trusted, nft(ctx, script.String()))
}

// firewalld has it add the tunnel to its trusted zone, or remove it there: it lets nobody else
// change its rules. Podman does the same with its networks.
func firewalld(ctx context.Context, method string) error {
	if there, err := netmon.TableThere("firewalld"); err != nil || !there {
		return err
	}
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return fmt.Errorf("ask firewalld to let containers through: %w", err)
	}
	defer bus.Close()
	const name = "org.fedoraproject.FirewallD1"
	err = bus.Object(name, "/org/fedoraproject/FirewallD1").CallWithContext(ctx, name+".zone."+method, dbus.FlagNoAutoStart, "trusted", rules.Tunnel).Err
	if err != nil && !strings.Contains(err.Error(), "ALREADY_") { // it is in a zone
		return fmt.Errorf("ask firewalld to let containers through: %w", err)
	}
	return nil
}
