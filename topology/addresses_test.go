package topology_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestNetworkRangeHasFixedAddressLayout(t *testing.T) {
	r, err := topology.ParseNetworkRange("10.210.0.0/16")
	if err != nil {
		t.Fatal(err)
	}
	for got, want := range map[string]string{
		r.Services().String():                                           "10.210.0.0/21",
		r.Service(topology.FirstService).String():                       "10.210.0.16",
		r.Service(topology.MaxService).String():                         "10.210.7.254",
		r.Slot(1).String():                                              "10.210.8.0/21",
		r.Slot(topology.MaxSlot).String():                               "10.210.248.0/21",
		r.Node(2).String():                                              "10.210.16.1",
		r.AppNetwork(1, 1).String():                                     "10.210.8.32/27",
		r.AppNetwork(1, 9).String():                                     "10.210.9.32/27",
		r.AppNetwork(topology.MaxSlot, topology.MaxAppNetwork).String(): "10.210.255.224/27",
		r.Container(1, 1, 2).String():                                   "10.210.8.34",
		topology.AppNetworkMask().String():                              "255.255.7.224",
	} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// No two containers have one address, and each lies in its network.
func TestContainerAddressesAreUnique(t *testing.T) {
	r := topology.NetworkRanges()[0]
	mask := topology.AppNetworkMask().As4()
	pieces, seen := map[[4]byte]int{}, map[netip.Addr]bool{}
	for slot := range topology.MaxSlot + 1 {
		for network := range topology.MaxAppNetwork + 1 {
			for _, host := range []int{topology.FirstHost - 1, topology.FirstHost, topology.LastHost} {
				a := r.Container(slot, network, host)
				if seen[a] {
					t.Fatalf("%s is given twice", a)
				}
				seen[a] = true
				if !r.AppNetwork(slot, network).Contains(a) || !r.Slot(slot).Contains(a) {
					t.Fatalf("%s is outside its network", a)
				}
				masked := a.As4()
				for i := range masked {
					masked[i] &= mask[i]
				}
				if before, known := pieces[masked]; known && before != network {
					t.Fatalf("the mask takes networks %d and %d for one", before, network)
				}
				pieces[masked] = network
			}
		}
	}
	if len(pieces) != topology.MaxAppNetwork+1 {
		t.Errorf("the mask distinguishes %d networks", len(pieces))
	}
}

// Addresses beyond the range are unique too, and the mask identifies a container's network.
func TestOverflowAddressesAreUnique(t *testing.T) {
	r := topology.NetworkRanges()[0]
	if got := fmt.Sprint(r.Container(1, 1, 30), r.Container(1, 1, 31), r.Container(31, 1023, 254), r.Pieces(2, 64), r.Parts(1)); got != "10.210.8.62 244.4.1.31 244.127.255.254 [244.8.64.0/24] [10.210.8.0/21 244.4.0.0/14]" {
		t.Error(got)
	}
	seen := map[netip.Addr]bool{}
	for slot := 1; slot <= topology.MaxSlot; slot++ {
		for network := 1; network <= topology.MaxOverflowNetwork; network++ {
			for _, host := range []int{topology.FirstHost, topology.LastOverflowHost} {
				a, piece := r.Container(slot, network, host), r.Piece(slot, network, host)
				masked, mask := a.As4(), topology.PieceMask(piece).As4()
				for i := range masked {
					masked[i] &= mask[i]
				}
				if seen[a] || !r.Has(a) || !r.OnNode(slot, a) || r.OnNode(slot-1, a) || !piece.Contains(a) || netip.AddrFrom4(masked) != r.Piece(0, network, host).Addr() {
					t.Fatalf("container %d of network %d in slot %d has %s in %s", host, network, slot, a, piece)
				}
				seen[a] = true
			}
		}
	}
}

func TestNetworkRangeMustBePrivateAndUnused(t *testing.T) {
	for text, want := range map[string]string{
		"10.9.0.0/16": "", "172.20.0.0/16": "", "192.168.0.0/16": "",
		"10.9.0.0": "must be a range", "10.9.0.0/24": "/16", "10.9.1.0/16": "/16", "8.8.0.0/16": "not private", "fd00::/16": "IPv4",
		"100.64.0.0/16": "not private", strings.Repeat("x", 5000): "must be a range",
	} {
		_, err := topology.ParseNetworkRange(text)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) || err != nil && len(err.Error()) > 200 {
			t.Errorf("%.40s: %v, want %q", text, err, want)
		}
	}
	used := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("10.210.4.0/24")}
	if r, err := topology.ChooseNetworkRange(topology.NetworkRanges(), used); err != nil || r.String() != "10.143.0.0/16" {
		t.Errorf("ChooseNetworkRange = %v, %v; want 10.143.0.0/16", r, err)
	}
	if _, err := topology.ChooseNetworkRange(topology.NetworkRanges(), []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.16.0.0/12")}); err == nil {
		t.Error("a range was chosen that is in use")
	}
}
