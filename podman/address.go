package podman

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Address returns the address at which the host reaches the container whose main process is pid. It asks the kernel,
// which works for any network type and does not wake Podman. The error matches fs.ErrNotExist if the process has exited.
func Address(pid int) (netip.Addr, error) {
	trie, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/fib_trie", pid))
	if err != nil {
		return netip.Addr{}, err
	}
	own, _ := os.ReadFile("/proc/self/net/fib_trie") // on error, assume that the container is not on the host network
	theirs := localAddresses(string(trie))
	switch {
	case string(trie) == string(own), len(theirs) > 0 && slices.Equal(theirs, localAddresses(string(own))): // network_mode: host
		return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
	case len(theirs) == 0:
		return netip.Addr{}, errors.New("the container has no IPv4 address")
	case len(theirs) == 1:
		return theirs[0], nil
	}
	routes, _ := os.ReadFile("/proc/self/net/route") // on error, the first address is used
	return preferBridged(theirs, string(routes), func(link string) bool {
		_, err := os.Stat("/sys/class/net/" + link + "/bridge")
		return err == nil
	}), nil
}

// preferBridged returns an address that is on one of the host's bridges according to the contents of /proc/net/route, or
// else the first. The host cannot reach a container's macvlan or VPN address.
func preferBridged(addresses []netip.Addr, routes string, isBridge func(link string) bool) netip.Addr {
	for line := range strings.Lines(routes) {
		var link, skip string
		var to, gateway, mask uint32
		if _, err := fmt.Sscanf(line, "%s %x %x %s %s %s %s %x", &link, &to, &gateway, &skip, &skip, &skip, &skip, &mask); err != nil || gateway != 0 {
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

// localAddresses returns the non-loopback local addresses in the contents of /proc/net/fib_trie.
func localAddresses(trie string) (out []netip.Addr) {
	var last netip.Addr
	for line := range strings.Lines(trie) {
		line = strings.TrimSpace(line)
		if text, leaf := strings.CutPrefix(line, "|-- "); leaf {
			last, _ = netip.ParseAddr(text) // invalid addresses are skipped below
		} else if line == "/32 host LOCAL" && last.IsValid() && !last.IsLoopback() {
			out = append(out, last)
		}
	}
	return out
}
