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
	"piccolo.io/piccolo/node/workload"
)

// nftTime is the timeout for one run of nft.
const nftTime = 30 * time.Second

// discard is the port of the discard protocol.
const discard = 9

// kernel tracks the configuration that was applied to the kernel.
type kernel struct {
	opts   Options
	tunnel *tunnel.Tunnel
	// others lists the tunnel's peers as last configured.
	others []tunnel.Peer
	names  *resolver
	ports  *ports.Ports
	// taken holds the published ports that other programs are using.
	taken map[ports.Port]bool
	conns connections
	// running holds the addresses of this node's running endpoints.
	running map[netip.Addr]bool
	// table is the last loaded nftables table, or "".
	table string
	// applied is the plan of the last update. partial is set if that failed before its table was loaded.
	applied workload.ClusterNetwork
	partial bool
}

func (k *kernel) close() {
	k.names.close()
	k.ports.Close()
	if k.tunnel != nil {
		_ = k.tunnel.Close() // closes only the control connection
	}
}

// apply reconciles the kernel with s. It leaves correct settings untouched.
func (k *kernel) apply(ctx context.Context, s rules.State) error {
	k.applied = s.Network
	k.partial = s.Network.Slot > 0
	if s.Network.Slot == 0 {
		return k.remove(ctx)
	}
	if err := k.link(ctx, s); err != nil {
		if s.Network.Public.Ports == "" {
			return err
		}
		// Podman publishes its ports without the tunnel, so the rules that close them must not wait for it.
		return errors.Join(err, k.load(ctx, k.withLAN(k.publish(s))))
	}
	namesErr := k.names.set(ctx, s) // the rest works without DNS
	s = k.withLAN(k.publish(s))
	if err := k.load(ctx, s); err != nil {
		return err
	}
	k.partial = false
	return errors.Join(namesErr, k.conns.update(s, time.Now(), forget), resolveNeighbors(k.started(s)))
}

// link configures the tunnel and its routes.
func (k *kernel) link(ctx context.Context, s rules.State) error {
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
	return nil
}

// load loads the table of s, unless the kernel already has it.
func (k *kernel) load(ctx context.Context, s rules.State) error {
	table := s.Table()
	if table == k.table {
		return nil
	}
	if err := nft(ctx, table); err != nil {
		return err
	}
	k.table = table
	k.conns.checked = time.Time{}
	return nil
}

// started returns the addresses of this node's endpoints that have started since the last call.
func (k *kernel) started(s rules.State) (out []netip.Addr) {
	before := k.running
	k.running = map[netip.Addr]bool{}
	for a, e := range s.Leads() {
		if e.Slot == s.Network.Slot && s.Runs(e) {
			k.running[a] = true
			if !before[a] {
				out = append(out, a)
			}
		}
	}
	return out
}

// withLAN returns s with the other nodes' addresses, if its rules need them.
func (k *kernel) withLAN(s rules.State) rules.State {
	if !s.ChecksClients() {
		return s
	}
	s.LAN = map[netip.Addr]int{}
	for _, n := range s.Network.Nodes {
		if a := k.opts.LANAddress(n.ID); a.IsValid() && n.Slot != s.Network.Slot {
			s.LAN[a] = n.Slot
		}
	}
	return s
}

// connect configures the tunnel's peers and reports whether they changed. It recreates a missing tunnel, whose process
// may have died.
func (k *kernel) connect(ctx context.Context, s rules.State) (changed bool, err error) {
	peers := k.peers(s)
	if k.tunnel != nil {
		link, err := netlink.LinkByName(rules.Tunnel)
		// Reconfiguring drops packets in flight.
		if err == nil && link.Attrs().Flags&net.FlagUp != 0 && reflect.DeepEqual(peers, k.others) {
			return false, k.tunnel.FitMTU()
		}
		if err == nil {
			err = k.tunnel.Set(peers)
		}
		if err == nil {
			k.others = peers
			return true, nil
		}
		k.opts.Logger.Warn("recreating the tunnel", "error", err)
		_ = k.tunnel.Close() // closes only the control connection
		k.tunnel = nil
		k.others = nil
	}
	if err := k.opts.Forward(); err != nil {
		return false, err
	}
	start := func() error { return k.opts.StartTunnel(rules.Tunnel) }
	t, err := tunnel.Open(ctx, rules.Tunnel, k.opts.Key, k.opts.Port, start)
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

// renew removes all peers, so that connect adds them again.
func (k *kernel) renew() {
	if k.tunnel == nil {
		return
	}
	if err := k.tunnel.Set(nil); err != nil { // connect recreates the tunnel
		k.opts.Logger.Debug("cannot remove tunnel peers", "error", err)
	}
	k.others = nil
}

// reset starts new sessions with the given nodes. The map's values report whether they are silent.
func (k *kernel) reset(s rules.State, nodes map[string]bool) {
	if k.tunnel == nil || len(nodes) == 0 {
		return
	}
	for _, n := range s.Network.Nodes {
		if silent, listed := nodes[n.ID]; listed && len(n.Key) == wgtypes.KeyLen {
			if err := k.tunnel.Reset(wgtypes.Key(n.Key), silent); err != nil {
				k.opts.Logger.Warn("cannot reset the tunnel to a node", "node", n.ID, "error", err)
				k.others = nil // makes connect reconfigure all peers
			}
		}
	}
	handshake(s)
}

// handshake sends a packet to every other node to trigger a WireGuard handshake. Otherwise, after this node loses
// power, its peers keep using the old session keys for up to 15 s.
func handshake(s rules.State) {
	for _, n := range s.Network.Nodes {
		if n.Slot == s.Network.Slot {
			continue
		}
		if c, err := net.Dial("udp", netip.AddrPortFrom(s.Network.Range.Node(n.Slot), discard).String()); err == nil {
			_, _ = c.Write(nil) // a node that misses it starts a handshake when it returns
			c.Close()
		}
	}
}

// remove tears down the network of a previous plan.
func (k *kernel) remove(ctx context.Context) error {
	k.close()
	k.tunnel = nil
	k.others = nil
	k.table = ""
	k.conns = connections{}
	k.taken = nil
	k.opts.OnPortsTaken(nil)
	return Remove(ctx)
}

// Remove removes the cluster network from this machine's kernel.
func Remove(ctx context.Context) error {
	var script string
	if there, err := netmon.TableThere(rules.Name); err == nil && there { // a kernel that cannot list tables has none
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
	_ = firewalld(ctx, "removeInterface") // the setting does not survive a reboot anyway
	return errors.Join(err, removeRoutingRules(), tunnel.Remove(rules.Tunnel))
}

// keepAlive is the keepalive interval that WireGuard recommends to stop NAT mappings from expiring.
const keepAlive = 25 * time.Second

// peers returns a peer for every other node. Its allowed addresses are its own subnets and those of the nodes that it
// relays for.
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
			routes, err := netlink.RouteGet(a.Addr().AsSlice())
			if k.opts.Behind() || err == nil && len(routes) > 0 && routes[0].Gw != nil {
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

// setAddress adds an address to a link unless the link already has it. Replacing it would emit a netlink event, which
// would trigger another network check.
func setAddress(link netlink.Link, address *net.IPNet) error {
	have, err := netlink.AddrList(link, unix.AF_INET)
	isAddress := func(a netlink.Addr) bool { return a.IPNet.String() == address.String() }
	if err != nil || slices.ContainsFunc(have, isAddress) {
		return err
	}
	return netlink.AddrReplace(link, &netlink.Addr{IPNet: address})
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}

// nft runs an nftables script atomically.
func nft(ctx context.Context, script string) error {
	ctx, cancel := context.WithTimeout(ctx, nftTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script)
	out, err := cmd.CombinedOutput()
	if errors.Is(err, exec.ErrNotFound) {
		return errors.New("nft is not installed: run `apt-get install -y nftables`")
	}
	if err != nil {
		return fmt.Errorf("cannot load firewall rules with nft: %w: %.300s", err, bytes.TrimSpace(out))
	}
	return nil
}

// Open allows container traffic through this machine's other firewalls, since Docker and ufw drop unknown traffic.
// Piccolo's own table runs first and enforces access control.
func Open(ctx context.Context) error {
	forward, input, err := netmon.Closed()
	if err != nil || len(forward)+len(input) == 0 {
		return err
	}
	var script strings.Builder
	insert := func(chains []string, match string) {
		for _, chain := range chains {
			fmt.Fprintf(&script, "insert rule %s %s accept comment %q\n", chain, match, netmon.Mark)
		}
	}
	for _, from := range []string{"podman*", rules.Tunnel} { // iptables can list these rules too
		insert(forward, fmt.Sprintf("iifname %q", from))
		insert(forward, fmt.Sprintf("oifname %q", from))
		insert(input, fmt.Sprintf("iifname %q udp dport %d", from, NamesPort))
		insert(input, fmt.Sprintf("iifname %q tcp dport %d", from, NamesPort))
	}
	return nft(ctx, script.String())
}

// Trust is like Open for firewalld.
func Trust(ctx context.Context) error { return firewalld(ctx, "addInterface") }

// firewalld adds the tunnel to firewalld's trusted zone or removes it, as Podman does for its networks. Other programs
// cannot change firewalld's rules directly.
func firewalld(ctx context.Context, method string) error {
	if there, err := netmon.TableThere("firewalld"); err != nil || !there {
		return err
	}
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return fmt.Errorf("cannot allow container traffic in firewalld: %w", err)
	}
	defer bus.Close()
	const name = "org.fedoraproject.FirewallD1"
	service := bus.Object(name, "/org/fedoraproject/FirewallD1")
	err = service.CallWithContext(ctx, name+".zone."+method, dbus.FlagNoAutoStart, "trusted", rules.Tunnel).Err
	if err != nil && !strings.Contains(err.Error(), "ALREADY_") { // already in a zone
		return fmt.Errorf("cannot allow container traffic in firewalld: %w", err)
	}
	return nil
}
