package netmon

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// EnsureVLAN creates an interface such as eth0.20 if it is missing, and sets it up. It ignores other names.
func EnsureVLAN(name string) error {
	base, id := VLAN(name)
	if id == 0 {
		return nil
	}
	link, err := netlink.LinkByName(name)
	if err != nil {
		var parent netlink.Link
		if parent, err = netlink.LinkByName(base); err != nil {
			return fmt.Errorf("cannot create VLAN %s: interface %s: %w", name, base, err)
		}
		link = &netlink.Vlan{
			LinkAttrs: netlink.LinkAttrs{Name: name, ParentIndex: parent.Attrs().Index, TxQLen: -1},
			VlanId:    id,
		}
		switch err = netlink.LinkAdd(link); {
		case errors.Is(err, unix.EOPNOTSUPP):
			return fmt.Errorf("cannot create VLAN %s: the kernel has no module 8021q, or %s does not support VLANs",
				name, base)
		case errors.Is(err, unix.EEXIST): // by a concurrent start, or under another name
			if link, err = netlink.LinkByName(name); err != nil {
				return fmt.Errorf("cannot create VLAN %s: %s already has VLAN %d under another name; "+
					"use that as the parent", name, base, id)
			}
		}
	}
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err != nil {
		return fmt.Errorf("cannot set up VLAN %s: %w", name, err)
	}
	return nil
}
