//go:build lab

package netmon

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"piccolo.io/piccolo/node/host/netmon/wiretest"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestEnsureVLAN(t *testing.T) {
	cable := wiretest.Wire(t)
	refused := func(name, want string) {
		t.Helper()
		if err := EnsureVLAN(name); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	runtest.OK(t, EnsureVLAN("eth9"))
	refused("eth9.20", "interface eth9")
	if err := netlink.LinkAdd(&netlink.Vlan{LinkAttrs: netlink.LinkAttrs{Name: "iot", ParentIndex: cable.Attrs().Index}, VlanId: 30}); err != nil {
		refused("eth0.20", "8021q")
		t.Skipf("this kernel has no VLANs: %v", err)
	}
	refused("eth0.30", "under another name")
	for _, damage := range []func(netlink.Link) error{netlink.LinkSetDown, netlink.LinkDel, netlink.LinkDel} {
		runtest.OK(t, EnsureVLAN("eth0.20"))
		link, err := netlink.LinkByName("eth0.20")
		runtest.OK(t, err)
		if v, ok := link.(*netlink.Vlan); !ok || v.VlanId != 20 || v.ParentIndex != cable.Attrs().Index || v.Flags&net.FlagUp == 0 {
			t.Fatalf("link = %+v, want VLAN 20, up, on the wired interface", link)
		}
		runtest.OK(t, damage(link))
	}
}
