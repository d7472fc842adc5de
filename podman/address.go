package podman

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Address returns the address at which the host reaches a running container. It comes from Podman's records, because a
// process can give itself a network namespace with any addresses. The error matches ErrNotRunning if the
// process has exited.
func (c Container) Address() (netip.Addr, error) {
	if _, err := os.Stat(fmt.Sprintf("/proc/%d", c.PID)); err != nil { // another container may have the address by now
		return netip.Addr{}, ErrNotRunning
	}
	return reachable(c.Addresses)
}

// reachable returns the one of a container's addresses that the host can connect to.
func reachable(addresses []netip.Addr) (netip.Addr, error) {
	switch len(addresses) {
	case 0:
		return netip.Addr{}, errors.New("the container has no IPv4 address")
	case 1:
		return addresses[0], nil
	}
	routes, _ := os.ReadFile("/proc/self/net/route") // on error, the first address is used
	return preferBridged(addresses, string(routes), func(link string) bool {
		_, err := os.Stat("/sys/class/net/" + link + "/bridge")
		return err == nil
	}), nil
}

// loopback is the address of a container on the host network.
func loopback() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// addresses returns the value of Container.Addresses.
func (in inspected) addresses() (out []netip.Addr) {
	if in.HostConfig.NetworkMode == "host" {
		return []netip.Addr{loopback()}
	}
	for _, name := range slices.Sorted(maps.Keys(in.NetworkSettings.Networks)) {
		if a, err := netip.ParseAddr(in.NetworkSettings.Networks[name].IPAddress); err == nil && a.Is4() {
			out = append(out, a)
		}
	}
	return out
}

// preferBridged returns an address that is on one of the host's bridges according to the contents of /proc/net/route,
// or else the first. The host cannot reach a container's macvlan or VPN address.
func preferBridged(addresses []netip.Addr, routes string, isBridge func(link string) bool) netip.Addr {
	for line := range strings.Lines(routes) {
		var link, skip string
		var to, gateway, mask uint32
		_, err := fmt.Sscanf(line, "%s %x %x %s %s %s %s %x", &link, &to, &gateway, &skip, &skip, &skip, &skip, &mask)
		if err != nil || gateway != 0 {
			continue
		}
		for _, a := range addresses {
			if binary.NativeEndian.Uint32(a.AsSlice())&mask == to && isBridge(link) {
				return a
			}
		}
	}
	return addresses[0]
}
