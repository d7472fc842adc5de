package tunnel

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"piccolo.io/piccolo/node/host/wake"
)

// head is WireGuard's encapsulation overhead. MTU is the tunnel's MTU over a 1500-byte link.
const (
	head = 80
	MTU  = 1500 - head
)

// processTime is the timeout for the userspace process to create the interface.
const processTime = 10 * time.Second

// Peer is another node.
type Peer struct {
	Key wgtypes.Key
	// Endpoint is the peer's address, or the zero value if the peer must initiate the connection.
	Endpoint netip.AddrPort
	// Allowed lists the subnets that are routed to the peer.
	Allowed []netip.Prefix
	// KeepAlive is the interval of the packets that keep a NAT mapping open. 0 disables them.
	KeepAlive time.Duration
}

// Tunnel is a WireGuard interface.
type Tunnel struct {
	name   string
	client *wgctrl.Client
	// endpoints holds the configured addresses. WireGuard learns a roaming peer's new address from its packets.
	endpoints map[wgtypes.Key]netip.AddrPort
}

// Open configures the interface, creating it if necessary. If the kernel lacks WireGuard it calls start, which must run
// [Main] in a separate process.
func Open(ctx context.Context, name string, key wgtypes.Key, port int, start func() error) (*Tunnel, error) {
	if err := ensure(ctx, name, start); err != nil {
		return nil, fmt.Errorf("cannot create tunnel %s: %w", name, err)
	}
	client, err := wgctrl.New()
	if err != nil {
		return nil, fmt.Errorf("cannot open the WireGuard client: %w", err)
	}
	// The kernel stores the key clamped (RFC 7748, section 5), and drops all sessions if it is given different bytes.
	key[0] &= 248
	key[31] = key[31]&127 | 64
	t := &Tunnel{name: name, client: client, endpoints: map[wgtypes.Key]netip.AddrPort{}}
	if err := retry(ctx, func() error {
		return client.ConfigureDevice(name, wgtypes.Config{PrivateKey: &key, ListenPort: &port})
	}); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot configure tunnel %s: %w", name, err), client.Close())
	}
	return t, nil
}

// retry calls f until the userspace process has created its interface and socket.
func retry(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, processTime)
	defer cancel()
	for {
		err := f()
		if err == nil ||
			!errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ECONNREFUSED) &&
				!errors.As(err, &netlink.LinkNotFoundError{}) {
			return err
		}
		if !wake.Sleep(ctx, 20*time.Millisecond) {
			return fmt.Errorf("the tunnel process is not ready: %w", err)
		}
	}
}

func ensure(ctx context.Context, name string, start func() error) error {
	if _, err := netlink.LinkByName(name); err == nil {
		return nil
	}
	attributes := netlink.NewLinkAttrs()
	attributes.Name = name
	attributes.MTU = MTU
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attributes})
	if errors.Is(err, unix.EOPNOTSUPP) {
		if err := start(); err != nil {
			return err
		}
		err = retry(ctx, func() error { _, err := netlink.LinkByName(name); return err })
	}
	return err
}

// Set brings the interface up with exactly the given peers. It preserves the sessions of existing peers.
func (t *Tunnel) Set(peers []Peer) error {
	link, err := netlink.LinkByName(t.name)
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err != nil {
		return fmt.Errorf("cannot bring up %s: %w", t.name, err)
	}
	device, err := t.client.Device(t.name)
	if err != nil {
		return fmt.Errorf("cannot read the peers of %s: %w", t.name, err)
	}
	known := map[wgtypes.Key]bool{}
	for _, p := range device.Peers {
		known[p.PublicKey] = true
	}
	var config wgtypes.Config
	wanted := map[wgtypes.Key]netip.AddrPort{}
	for _, p := range peers {
		c := wgtypes.PeerConfig{PublicKey: p.Key, ReplaceAllowedIPs: true, PersistentKeepaliveInterval: &p.KeepAlive}
		for _, a := range p.Allowed {
			c.AllowedIPs = append(c.AllowedIPs, net.IPNet{
				IP:   a.Addr().AsSlice(),
				Mask: net.CIDRMask(a.Bits(), a.Addr().BitLen()),
			})
		}
		if p.Endpoint.IsValid() && (!known[p.Key] || t.endpoints[p.Key] != p.Endpoint) {
			c.Endpoint = net.UDPAddrFromAddrPort(p.Endpoint)
		}
		wanted[p.Key] = p.Endpoint
		config.Peers = append(config.Peers, c)
	}
	for key := range known {
		if _, stays := wanted[key]; !stays {
			config.Peers = append(config.Peers, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	if err := t.client.ConfigureDevice(t.name, config); err != nil {
		return fmt.Errorf("cannot set the peers of %s: %w", t.name, err)
	}
	t.endpoints = wanted
	return t.FitMTU()
}

// Reset removes a peer and adds it again, which drops its session and the timestamp of its last handshake. WireGuard
// ignores older handshakes as replays, which locks out a node whose clock went back.
//
// A silent peer returns to its configured address, if it has one. WireGuard sends to the address from which it last
// heard a peer, so two nodes that have both learned an address that is gone would never hear each other again.
func (t *Tunnel) Reset(key wgtypes.Key, silent bool) error {
	device, err := t.client.Device(t.name)
	if err != nil {
		return fmt.Errorf("cannot read the peers of %s: %w", t.name, err)
	}
	at := slices.IndexFunc(device.Peers, func(p wgtypes.Peer) bool { return p.PublicKey == key })
	if at < 0 {
		return nil
	}
	p := device.Peers[at]
	if configured := t.endpoints[key]; silent && configured.IsValid() { // a peer behind NAT has only the learned one
		p.Endpoint = net.UDPAddrFromAddrPort(configured)
	}
	if err := t.client.ConfigureDevice(t.name, wgtypes.Config{Peers: []wgtypes.PeerConfig{
		{PublicKey: key, Remove: true},
		{
			PublicKey:                   key,
			Endpoint:                    p.Endpoint,
			AllowedIPs:                  p.AllowedIPs,
			PersistentKeepaliveInterval: &p.PersistentKeepaliveInterval,
		},
	}}); err != nil {
		return fmt.Errorf("cannot reset a peer of %s: %w", t.name, err)
	}
	return nil
}

// FitMTU adjusts the tunnel's MTU to the links to its peers, because switches silently drop oversized packets.
func (t *Tunnel) FitMTU() error {
	mtu := MTU
	for _, at := range t.endpoints {
		if !at.IsValid() {
			continue
		}
		routes, err := netlink.RouteGet(at.Addr().AsSlice())
		if err != nil || len(routes) == 0 { // currently no route
			continue
		}
		if link, err := netlink.LinkByIndex(routes[0].LinkIndex); err == nil {
			mtu = min(mtu, link.Attrs().MTU-head)
		}
	}
	link, err := netlink.LinkByName(t.name)
	if err == nil && link.Attrs().MTU != mtu {
		err = netlink.LinkSetMTU(link, mtu)
	}
	if err != nil {
		return fmt.Errorf("cannot set the MTU of %s: %w", t.name, err)
	}
	return nil
}

// Device returns the WireGuard state of an interface and its peers.
func Device(name string) (*wgtypes.Device, error) {
	client, err := wgctrl.New()
	if err != nil {
		return nil, fmt.Errorf("cannot open the WireGuard client: %w", err)
	}
	defer client.Close()
	device, err := client.Device(name)
	if err != nil {
		return nil, fmt.Errorf("cannot read the peers of %s: %w", name, err)
	}
	return device, nil
}

// Monitor polls the peers of an interface. It reuses its connection, because each new one runs modprobe if the kernel
// lacks WireGuard. The zero value is ready to use.
type Monitor struct{ client *wgctrl.Client }

// Peers returns the peers of an interface by their public keys.
func (m *Monitor) Peers(name string) (map[wgtypes.Key]wgtypes.Peer, error) {
	if m.client == nil {
		client, err := wgctrl.New()
		if err != nil {
			return nil, fmt.Errorf("cannot open the WireGuard client: %w", err)
		}
		m.client = client
	}
	device, err := m.client.Device(name)
	if err != nil {
		m.Close() // the kernel module may not have been loaded yet
		return nil, fmt.Errorf("cannot read the peers of %s: %w", name, err)
	}
	peers := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range device.Peers {
		peers[p.PublicKey] = p
	}
	return peers, nil
}

// Close closes the connection.
func (m *Monitor) Close() {
	if m.client != nil {
		_ = m.client.Close() // nothing was written
		m.client = nil
	}
}

// SessionTime is the lifetime of WireGuard's session keys. See section 6.1 of the WireGuard paper.
const SessionTime = 3 * time.Minute

// Heard reports whether a peer has a valid session and sent data between two snapshots of the device.
func Heard(before, now *wgtypes.Device, key []byte) bool {
	received := func(d *wgtypes.Device) (bytes int64, session bool) {
		for _, p := range d.Peers {
			if slices.Equal(p.PublicKey[:], key) {
				return p.ReceiveBytes, time.Since(p.LastHandshakeTime) < SessionTime
			}
		}
		return 0, false
	}
	was, _ := received(before)
	is, session := received(now)
	return session && is > was
}

// Close closes the control connection. The tunnel stays up.
func (t *Tunnel) Close() error { return t.client.Close() }

// Remove deletes the interface, which also stops its userspace process.
func Remove(name string) error {
	link, err := netlink.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		return nil
	}
	if err != nil {
		return err
	}
	return netlink.LinkDel(link)
}
