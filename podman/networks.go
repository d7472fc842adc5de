package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.podman.io/common/libnetwork/types"

	"piccolo.io/piccolo/topology/lean"
)

// Subnet is an address range of a network.
type Subnet struct {
	Subnet  string `json:"subnet"`            // such as "10.89.0.0/24"
	Gateway string `json:"gateway,omitempty"` // default: its first address
}

// Network is a Podman network on this machine.
type Network struct {
	Name     string   `json:"name"`
	Driver   string   `json:"driver,omitempty"` // default "bridge"
	Internal bool     `json:"internal,omitempty"`
	IPv6     bool     `json:"ipv6,omitempty"`
	DNS      bool     `json:"dns,omitempty"`     // containers can resolve each other's names
	Subnets  []Subnet `json:"subnets,omitempty"` // default: Podman chooses
	// Interface is the bridge, or the parent of a macvlan or ipvlan. By default, Podman chooses it.
	Interface string `json:"interface,omitempty"`
	// Options accepts Podman's or Docker's names, and is returned with Podman's.
	Options map[string]string `json:"options,omitempty"`
	Labels  map[string]string `json:"labels,omitempty"`
}

// EnsureNetwork returns the named network, creating it if necessary. If it exists with different settings, the error
// matches ErrConflict and lists the differences; labels are not compared. Other errors match ErrBadSpec, ErrRejected or
// ErrDown.
func (e *Engine) EnsureNetwork(ctx context.Context, n Network) (Network, error) {
	n.Driver = cmp.Or(n.Driver, "bridge")
	wire, err := n.wire()
	if err != nil {
		return Network{}, fmt.Errorf("create network %s: %w", n.Name, err)
	}
	n = toNetwork(wire) // normalize for comparison
	if _, set := wire.Options[types.IsolateOption]; !set && n.Driver == types.BridgeNetworkDriver {
		// Podman 6 isolates by default, which also blocks the ports that other networks publish. The option is not
		// compared, because replacing an older network would restart its containers; install.sh adds it to those.
		wire.Options = maps.Clone(wire.Options)
		wire.Options[types.IsolateOption] = "false"
	}
	create := request{op: "create network " + n.Name, method: http.MethodPost, path: "/networks/create", body: &wire}
	lookup := func() (Network, error) { return e.network(ctx, n.Name) }
	return ensure(ctx, e, lookup, create, decodeNetwork, n.differs)
}

// Networks returns all networks, including Podman's default network, sorted by name.
func (e *Engine) Networks(ctx context.Context) ([]Network, error) {
	rows, err := fetch(ctx, e, request{op: "list networks", path: "/networks/json"}, decodeJSON[[]types.Network])
	var all []Network
	for _, row := range rows {
		all = append(all, toNetwork(row))
	}
	lean.SortFunc(all, func(a, b Network) int { return strings.Compare(a.Name, b.Name) })
	return all, err
}

// NetworkBackend returns Podman's network backend: "netavark" or "cni".
func (e *Engine) NetworkBackend(ctx context.Context) (string, error) {
	all, err := e.Networks(ctx)
	// Only netavark names the default bridge podman0. This shortcut avoids Info, which runs a dozen commands.
	if err == nil && slices.ContainsFunc(all, func(n Network) bool { return n.Interface == "podman0" }) {
		return "netavark", nil
	}
	info, err := e.Info(ctx)
	return info.Host.NetworkBackend, err
}

// RemoveNetwork removes a network. It succeeds if the network does not exist. If any container, running or not, is
// attached, the error matches ErrInUse.
func (e *Engine) RemoveNetwork(ctx context.Context, name string) error {
	op := "remove network " + name
	r := request{
		op:      op,
		method:  http.MethodDelete,
		path:    "/networks/%s",
		values:  []string{name},
		missing: ErrNetworkNotFound,
	}
	err := e.call(ctx, r, func(_ http.Header, body []byte) error {
		// Podman responds with 200 and reports the failure in the body, without a reason.
		var reports []struct{ Err json.RawMessage }
		if json.Unmarshal(body, &reports) == nil && len(reports) > 0 &&
			len(reports[0].Err) > 0 && string(reports[0].Err) != "null" {
			return refused(ErrInUse, http.StatusOK, "containers are attached to the network")
		}
		return nil
	})
	return unless(err, ErrNotFound)
}

// network finds a network in the list. To inspect one, Podman 5 locks every container, and one of them may hang.
func (e *Engine) network(ctx context.Context, name string) (Network, error) {
	all, err := e.Networks(ctx)
	if err != nil {
		return Network{}, err
	}
	for _, n := range all {
		if n.Name == name {
			return n, nil
		}
	}
	return Network{}, refused(ErrNetworkNotFound, http.StatusNotFound, name)
}

// wire converts n to Podman's type. It translates Docker's option names, because Podman 4.3 accepts none of them and
// 5.x only a few.
func (n Network) wire() (types.Network, error) {
	w := types.Network{
		Name:             n.Name,
		Driver:           n.Driver,
		Internal:         n.Internal,
		IPv6Enabled:      n.IPv6,
		DNSEnabled:       n.DNS,
		NetworkInterface: n.Interface,
		Options:          map[string]string{},
		Labels:           n.Labels,
	}
	bridge := n.Driver == types.BridgeNetworkDriver
	for key, value := range n.Options {
		switch {
		case key == "com.docker.network.bridge.name" && bridge, key == "parent" && !bridge:
			w.NetworkInterface = value
		case key == "com.docker.network.driver.mtu":
			w.Options[types.MTUOption] = value
		case key == "macvlan_mode", key == "ipvlan_mode":
			w.Options[types.ModeOption] = value
		case key == types.IsolateOption, key == types.NoDefaultRoute:
			if on, err := strconv.ParseBool(value); err == nil {
				value = strconv.FormatBool(on)
			}
			w.Options[key] = value
		default:
			w.Options[key] = value
		}
	}
	for _, s := range n.Subnets {
		subnet, err := types.ParseCIDR(s.Subnet)
		if err != nil {
			return w, bad("Subnets", "%v", err)
		}
		subnet.IP = subnet.IP.Mask(subnet.Mask)
		row := types.Subnet{Subnet: subnet}
		if s.Gateway != "" {
			if err := row.Gateway.UnmarshalText([]byte(s.Gateway)); err != nil {
				return w, bad("Subnets", "gateway: %v", err)
			}
		}
		w.Subnets = append(w.Subnets, row)
	}
	return w, nil
}

// differs returns an error that lists how found differs from n, or nil.
func (n Network) differs(found Network) error {
	var what []string
	if n.Driver != found.Driver {
		what = append(what, fmt.Sprintf("driver %s, not %s", found.Driver, n.Driver))
	}
	if n.Internal != found.Internal {
		what = append(what, fmt.Sprintf("internal %t", found.Internal))
	}
	if n.IPv6 && !found.IPv6 {
		what = append(what, "no IPv6")
	}
	if n.DNS && !found.DNS && n.Driver == "bridge" {
		what = append(what, "no DNS")
	}
	for _, s := range n.Subnets {
		if !slices.ContainsFunc(found.Subnets, func(f Subnet) bool {
			return f.Subnet == s.Subnet && (s.Gateway == "" || s.Gateway == f.Gateway)
		}) {
			what = append(what, "no subnet "+s.Subnet)
		}
	}
	if n.Interface != "" && n.Interface != found.Interface {
		what = append(what, fmt.Sprintf("interface %s, not %s", found.Interface, n.Interface))
	}
	for k, v := range n.Options {
		if found.Options[k] != v {
			what = append(what, fmt.Sprintf("option %s %q, not %q", k, found.Options[k], v))
		}
	}
	if what == nil {
		return nil
	}
	slices.Sort(what)
	return fmt.Errorf("create network %s: %w: it already exists with %s; "+
		"try: remove its containers and then the network",
		n.Name, ErrConflict, strings.Join(what, ", "))
}

func decodeNetwork(body []byte) (Network, error) {
	var w types.Network
	if err := json.Unmarshal(body, &w); err != nil || w.Name == "" {
		return Network{}, fmt.Errorf("%w: not a network: %.200s", ErrBadAnswer, body)
	}
	return toNetwork(w), nil
}

func toNetwork(w types.Network) Network {
	n := Network{
		Name: w.Name, Driver: w.Driver, Internal: w.Internal, IPv6: w.IPv6Enabled, DNS: w.DNSEnabled,
		Interface: w.NetworkInterface, Options: w.Options, Labels: w.Labels,
	}
	for _, s := range w.Subnets {
		row := Subnet{Subnet: s.Subnet.String()}
		if s.Gateway != nil {
			row.Gateway = s.Gateway.String()
		}
		n.Subnets = append(n.Subnets, row)
	}
	return n
}

// networkDirOption matches the containers.conf option that sets a custom network directory.
var networkDirOption = lean.Regexp(`(?m)^\s*network_config_dir\s*=\s*["'](/[^"']+)["']`)

// NetworkDirs returns the directories in which Podman may store networks, according to the configuration under root.
// They may not exist while there is only the default network.
func NetworkDirs(root string) []string {
	dirs := []string{"/etc/containers/networks", "/etc/cni/net.d"}
	patterns := []string{
		"usr/share/containers/containers.conf",
		"etc/containers/containers.conf",
		"etc/containers/containers.conf.d/*.conf",
	}
	for _, pattern := range patterns {
		files, _ := filepath.Glob(filepath.Join(root, pattern)) // the pattern is valid
		for _, path := range files {
			text, _ := os.ReadFile(path) // Podman cannot use an unreadable file either
			for _, found := range networkDirOption.Compiled().FindAllSubmatch(text, -1) {
				if dir := string(found[1]); !slices.Contains(dirs, dir) {
					dirs = append(dirs, dir)
				}
			}
		}
	}
	return dirs
}

// dnsPort cannot be bound on the wildcard address: Podman's DNS server uses it on each network's gateway, and
// systemd-resolved on 127.0.0.53.
const dnsPort = 53

// published replaces a wildcard DNS port with one port for each of the machine's addresses. It returns ErrNoAddress if
// the machine has no address yet.
func (e *Engine) published(ctx context.Context, ports []Port) ([]Port, error) {
	if !ServesDNS(ports) {
		return ports, nil
	}
	own, err := e.addresses(ctx)
	if err != nil {
		return nil, err
	}
	at := slices.DeleteFunc(slices.Clone(own), func(address string) bool { return !freeForDNS(address) })
	if len(at) == 0 { // let Podman report the conflict
		at = own
	}
	return onOwn(ports, at)
}

// Displaced reports whether a DNS container that publishes ports must be recreated because the machine's addresses have
// changed. That is the case if the DNS port is free on an address that is not in ports, or if an address in ports is
// gone and refused is true, meaning that the container has failed to start for some time. Errors match ErrRejected,
// ErrBadAnswer or ErrDown.
func (e *Engine) Displaced(ctx context.Context, ports []Port, refused bool) (bool, error) {
	own, err := e.addresses(ctx)
	return err == nil && displaced(own, ports, refused, freeForDNS), err
}

// displaced ignores a missing address unless refused is true: the container serves it again when the link returns.
func displaced(own []string, ports []Port, refused bool, free func(string) bool) bool {
	serves := func(address string) bool {
		return slices.ContainsFunc(ports, func(p Port) bool { return p.HostPort == dnsPort && p.HostIP == address })
	}
	gone := func(p Port) bool { return p.HostPort == dnsPort && !slices.Contains(own, p.HostIP) }
	return slices.ContainsFunc(own, func(address string) bool { return !serves(address) && free(address) }) ||
		refused && len(own) > 0 && slices.ContainsFunc(ports, gone)
}

// freeForDNS reports whether the DNS port is free on a local address. Wi-Fi hotspots and virtual machine networks run
// their own DNS servers.
func freeForDNS(address string) bool {
	syscall.ForkLock.RLock() // a child process would keep the port in use until exec
	defer syscall.ForkLock.RUnlock()
	at := net.JoinHostPort(address, strconv.Itoa(dnsPort))
	udp, err := net.ListenPacket("udp4", at)
	if err != nil {
		return false
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp4", at)
	if err != nil {
		return false
	}
	return tcp.Close() == nil
}

// ownCache caches the result of addresses (own) for a set of interface addresses (all).
type ownCache struct {
	mu       sync.Mutex
	all, own []string
}

// addresses returns the machine's own addresses; see ownAddresses. To avoid waking Podman, it lists networks only when
// the interface addresses have changed, since every network in use has an interface address.
func (e *Engine) addresses(ctx context.Context) ([]string, error) {
	found, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("publish port %d: read this machine's addresses: %w", dnsPort, err)
	}
	all := make([]string, len(found))
	for i, a := range found {
		all[i] = a.String()
	}
	e.own.mu.Lock()
	defer e.own.mu.Unlock()
	if slices.Equal(all, e.own.all) {
		return e.own.own, nil
	}
	networks, err := e.Networks(ctx)
	if err != nil {
		return nil, err
	}
	e.own.all = all
	e.own.own = ownAddresses(found, networks)
	return e.own.own, nil
}

// ServesDNS reports whether ports publishes port 53 on the wildcard address. Create publishes such a port on each
// address that the machine has at the time.
func ServesDNS(ports []Port) bool { return slices.ContainsFunc(ports, Port.everywhereDNS) }

func (p Port) everywhereDNS() bool {
	return p.HostPort == dnsPort && (p.HostIP == "" || p.HostIP == "0.0.0.0")
}

// ownAddresses returns the IPv4 addresses in all, except loopback and link-local addresses and the gateways of Podman's
// networks.
func ownAddresses(all []net.Addr, networks []Network) []string {
	var out []string
	for _, a := range all {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || !prefix.Addr().Is4() || prefix.Addr().IsLoopback() || prefix.Addr().IsLinkLocalUnicast() {
			continue
		}
		address := prefix.Addr().String()
		if !slices.ContainsFunc(networks, func(n Network) bool {
			return slices.ContainsFunc(n.Subnets, func(s Subnet) bool { return s.Gateway == address })
		}) {
			out = append(out, address)
		}
	}
	return out
}

// onOwn publishes each wildcard DNS port on the given addresses. It returns ErrNoAddress if there are none, because
// binding the wildcard address would take the port from Podman's DNS server.
func onOwn(ports []Port, addresses []string) ([]Port, error) {
	var out []Port
	for _, p := range ports {
		if !p.everywhereDNS() {
			out = append(out, p)
			continue
		}
		if len(addresses) == 0 {
			return nil, fmt.Errorf("publish port %d: %w; try: %s", dnsPort, ErrNoAddress, Hint(ErrNoAddress))
		}
		for _, address := range addresses {
			p.HostIP = address
			out = append(out, p)
		}
	}
	return out, nil
}

// ReloadNetworks recreates the firewall rules of all running containers. It runs the podman command, because the API
// has no equivalent.
func ReloadNetworks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return runOnHost(ctx, "podman", "network", "reload", "--all")
}

// ReloadNetworksOf recreates the network interfaces and firewall rules of running containers, with the same addresses.
func ReloadNetworksOf(ctx context.Context, ids ...string) error {
	return runOnHost(ctx, append([]string{"podman", "network", "reload", "--"}, ids...)...)
}

// runOnHost runs a command as root. It uses systemd-run if available, because this process may be sandboxed.
func runOnHost(ctx context.Context, command ...string) error {
	if _, err := os.Stat("/run/systemd/system"); !errors.Is(err, fs.ErrNotExist) {
		command = append([]string{"systemd-run", "--quiet", "--collect", "--service-type=oneshot"}, command...)
	}
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("run '%s': %w: %.300s", strings.Join(command, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}
