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
)

// head is what WireGuard and the packet around it add, and MTU what fits on a cable of 1500 bytes.
const (
	head = 80
	MTU  = 1500 - head
)

// processTime is how long the process may take to make the interface.
const processTime = 10 * time.Second

// Peer is another node.
type Peer struct {
	Key wgtypes.Key
	// Endpoint is where it listens; the zero value where it can only dial.
	Endpoint netip.AddrPort
	// Allowed are the addresses that are behind it.
	Allowed []netip.Prefix
	// KeepAlive keeps a router's way to this node open; 0 sends nothing.
	KeepAlive time.Duration
}

// Tunnel is an interface of WireGuard.
type Tunnel struct {
	name   string
	client *wgctrl.Client
	// endpoints as they were set: a peer that has moved since is known by what it sends.
	endpoints map[wgtypes.Key]netip.AddrPort
}

// Open makes the interface where there is none, by the kernel or else by start, which starts
// [Main] in a process of its own.
func Open(ctx context.Context, name string, key wgtypes.Key, port int, start func() error) (*Tunnel, error) {
	if err := ensure(ctx, name, start); err != nil {
		return nil, fmt.Errorf("make the tunnel %s: %w", name, err)
	}
	client, err := wgctrl.New()
	if err != nil {
		return nil, fmt.Errorf("ask for WireGuard: %w", err)
	}
	// The kernel stores the key clamped (RFC 7748, section 5), and ends all sessions if it is given different bytes.
	key[0] &= 248
	key[31] = key[31]&127 | 64
	t := &Tunnel{name: name, client: client, endpoints: map[wgtypes.Key]netip.AddrPort{}}
	if err := retry(ctx, func() error {
		return client.ConfigureDevice(name, wgtypes.Config{PrivateKey: &key, ListenPort: &port})
	}); err != nil {
		return nil, errors.Join(fmt.Errorf("set up the tunnel %s: %w", name, err), client.Close())
	}
	return t, nil
}

// retry waits for a process that has not made its interface yet, or not its socket.
func retry(ctx context.Context, f func() error) error {
	ctx, cancel := context.WithTimeout(ctx, processTime)
	defer cancel()
	for {
		err := f()
		if err == nil || !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ECONNREFUSED) && !errors.As(err, &netlink.LinkNotFoundError{}) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("its process is not ready: %w", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func ensure(ctx context.Context, name string, start func() error) error {
	if _, err := netlink.LinkByName(name); err == nil {
		return nil
	}
	attributes := netlink.NewLinkAttrs()
	attributes.Name, attributes.MTU = name, MTU
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attributes})
	if errors.Is(err, unix.EOPNOTSUPP) {
		if err := start(); err != nil {
			return err
		}
		err = retry(ctx, func() error { _, err := netlink.LinkByName(name); return err })
	}
	return err
}

// Set sets the interface up, with exactly these peers. Sessions with those that stay are not disturbed.
func (t *Tunnel) Set(peers []Peer) error {
	link, err := netlink.LinkByName(t.name)
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err != nil {
		return fmt.Errorf("set %s up: %w", t.name, err)
	}
	device, err := t.client.Device(t.name)
	if err != nil {
		return fmt.Errorf("ask for the peers of %s: %w", t.name, err)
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
			c.AllowedIPs = append(c.AllowedIPs, net.IPNet{IP: a.Addr().AsSlice(), Mask: net.CIDRMask(a.Bits(), a.Addr().BitLen())})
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
		return fmt.Errorf("set the peers of %s: %w", t.name, err)
	}
	t.endpoints = wanted
	return t.FitMTU()
}

// Reset removes a peer and adds it again. That drops its session and the timestamp of its last handshake: WireGuard
// ignores older handshakes as replays, which locks out a board whose clock went back.
func (t *Tunnel) Reset(key wgtypes.Key) error {
	device, err := t.client.Device(t.name)
	if err != nil {
		return fmt.Errorf("ask for the peers of %s: %w", t.name, err)
	}
	at := slices.IndexFunc(device.Peers, func(p wgtypes.Peer) bool { return p.PublicKey == key })
	if at < 0 {
		return nil
	}
	p := device.Peers[at] // with the endpoint that WireGuard has learned: behind a router there is no other
	if err := t.client.ConfigureDevice(t.name, wgtypes.Config{Peers: []wgtypes.PeerConfig{
		{PublicKey: key, Remove: true},
		{PublicKey: key, Endpoint: p.Endpoint, AllowedIPs: p.AllowedIPs, PersistentKeepaliveInterval: &p.PersistentKeepaliveInterval},
	}}); err != nil {
		return fmt.Errorf("reset a peer of %s: %w", t.name, err)
	}
	return nil
}

// FitMTU has whole packets fit on the links to the peers: a switch loses larger ones without a word.
func (t *Tunnel) FitMTU() error {
	mtu := MTU
	for _, at := range t.endpoints {
		if !at.IsValid() {
			continue
		}
		routes, err := netlink.RouteGet(at.Addr().AsSlice())
		if err != nil || len(routes) == 0 { // it is not reached now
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
		return fmt.Errorf("set the size of packets of %s: %w", t.name, err)
	}
	return nil
}

// Device tells what WireGuard knows of an interface and its peers.
func Device(name string) (*wgtypes.Device, error) {
	client, err := wgctrl.New()
	if err != nil {
		return nil, fmt.Errorf("ask for WireGuard: %w", err)
	}
	defer client.Close()
	device, err := client.Device(name)
	if err != nil {
		return nil, fmt.Errorf("ask for the peers of %s: %w", name, err)
	}
	return device, nil
}

// Monitor reads the peers of an interface repeatedly. It keeps its connection: where the kernel has no WireGuard, each
// new one runs modprobe. The zero value is ready.
type Monitor struct{ client *wgctrl.Client }

// Peers returns the peers of an interface by their public keys.
func (m *Monitor) Peers(name string) (map[wgtypes.Key]wgtypes.Peer, error) {
	if m.client == nil {
		client, err := wgctrl.New()
		if err != nil {
			return nil, fmt.Errorf("ask for WireGuard: %w", err)
		}
		m.client = client
	}
	device, err := m.client.Device(name)
	if err != nil {
		m.Close() // the kernel's module may not have been loaded yet
		return nil, fmt.Errorf("ask for the peers of %s: %w", name, err)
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

// SessionTime is how long WireGuard's keys of a session last without a new handshake; see its paper, section 6.1.
const SessionTime = 3 * time.Minute

// Heard reports whether a peer that has a session with this node has sent something between two
// looks.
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

// Close leaves the tunnel as it is.
func (t *Tunnel) Close() error { return t.client.Close() }

// Remove takes the interface away, and ends its process.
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
