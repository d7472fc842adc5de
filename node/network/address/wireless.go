package address

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/netmon"
)

// isWireless reports whether an interface is wireless. Which sysfs entry shows that depends on the driver.
func isWireless(index int) bool {
	i, err := net.InterfaceByIndex(index)
	return err == nil && slices.ContainsFunc([]string{"wireless", "phy80211"}, func(entry string) bool {
		_, err := os.Stat(filepath.Join("/sys/class/net", i.Name, entry))
		return err == nil
	})
}

// cableFirst sorts wired links first, so that a node with both Ethernet and Wi-Fi on one LAN uses Ethernet.
func (m *Manager) cableFirst(all []netmon.LAN) []netmon.LAN {
	var wired, wireless []netmon.LAN
	for _, l := range all {
		if m.wireless(l.Interface) {
			wireless = append(wireless, l)
		} else {
			wired = append(wired, l)
		}
	}
	return append(wired, wireless...)
}

// setPromiscuous keeps a wireless link promiscuous while this node holds an address on it: otherwise the Raspberry
// Pi's Wi-Fi chip answers ARP itself, and only for the link's own address. A link that was promiscuous before stays so.
func (m *Manager) setPromiscuous(s observed) error {
	needed := map[int]bool{}
	for a := range s.have {
		if l, ok := findLAN(s.lans, a); ok && m.wireless(l.Interface) {
			needed[l.Interface] = true
		}
	}
	var errs []error
	var kernel netlink.Handle // its methods, unlike the package functions, also compile on macOS
	for index := range needed {
		link, err := netlink.LinkByIndex(index)
		if err == nil && link.Attrs().RawFlags&unix.IFF_PROMISC == 0 {
			err = kernel.SetPromiscOn(link)
			m.promiscuous[index] = true
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("cannot make the wireless link promiscuous: %w", err))
		}
	}
	for index := range m.promiscuous {
		if needed[index] {
			continue
		}
		delete(m.promiscuous, index)
		if link, err := netlink.LinkByIndex(index); err == nil { // otherwise the link is gone
			errs = append(errs, kernel.SetPromiscOff(link))
		}
	}
	return errors.Join(errs...)
}
