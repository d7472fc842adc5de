package topology

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// The cluster network is an IPv4 /16. It is divided into one part per node, selected by the node's slot, and each part
// is divided into subnets called pieces. An app network uses the same piece number on every node, so one masked
// comparison shows whether two addresses belong to the same app network:
//
//	slot 0            service addresses
//	slot s, piece 0   node s itself
//	slot s, piece k   the containers of app network k on node s
//
// Networks and containers whose numbers do not fit get addresses from OverflowRange, which is divided the same way.
const (
	// MaxSlot and MaxAppNetwork are the highest node slot and app network number. Both are numbered from 1.
	MaxSlot       = 31
	MaxAppNetwork = 63
	// FirstHost and LastHost bound the host numbers of containers in a piece. Host 1 is the node itself.
	FirstHost = 2
	LastHost  = 30
	// MaxContainers is the maximum number of containers per app network on one node.
	MaxContainers = LastHost - FirstHost + 1
	// FirstService and MaxService bound the service numbers.
	FirstService = 16
	MaxService   = 2046

	// MaxOverflowNetwork, LastOverflowHost and MaxOverflowContainers are the limits when OverflowRange is in use.
	MaxOverflowNetwork    = 1023
	LastOverflowHost      = 254
	MaxOverflowContainers = LastOverflowHost - FirstHost + 1

	overflowBits      = 9
	overflowSlotBits  = 14
	overflowPieceBits = 24

	rangeBits  = 16
	slotBits   = 21
	pieceBits  = 27
	slotShift  = 32 - slotBits
	pieceShift = 32 - pieceBits
)

// NetworkRange is the address range of a cluster network.
type NetworkRange struct{ netip.Prefix }

// NetworkRanges returns the candidate ranges for a new cluster. They are rare in homes and offices, and are not used by
// Docker, Podman, VPNs or mobile networks.
func NetworkRanges() []NetworkRange {
	var out []NetworkRange
	for _, s := range []string{"10.210.0.0/16", "10.143.0.0/16", "172.29.0.0/16", "10.57.0.0/16"} {
		out = append(out, NetworkRange{netip.MustParsePrefix(s)})
	}
	return out
}

// ParseNetworkRange parses a private IPv4 /16.
func ParseNetworkRange(s string) (NetworkRange, error) {
	p, err := netip.ParsePrefix(s)
	switch {
	case err != nil:
		return NetworkRange{}, fmt.Errorf("invalid network %q: must be a range such as 10.210.0.0/16", Shorten(s))
	case !p.Addr().Is4() || p.Bits() != rangeBits || p != p.Masked():
		return NetworkRange{}, fmt.Errorf("invalid network %s: must be an IPv4 /%d with no host bits set, "+
			"such as 10.210.0.0/16", p, rangeBits)
	case !p.Addr().IsPrivate():
		return NetworkRange{}, fmt.Errorf("network %s is not private: "+
			"use a range within 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16", p)
	}
	return NetworkRange{p}, nil
}

// RangeOf returns the range that contains an address of the cluster network.
func RangeOf(a netip.Addr) NetworkRange {
	p, _ := a.Prefix(rangeBits) // the zero Addr yields the zero Prefix
	return NetworkRange{p}
}

// ChooseNetworkRange returns the first of ranges that overlaps none of the networks in use.
func ChooseNetworkRange(ranges []NetworkRange, used []netip.Prefix) (NetworkRange, error) {
	for _, r := range ranges {
		if r.Conflict(used) == nil {
			return r, nil
		}
	}
	return NetworkRange{}, errors.New("all default ranges overlap networks that are in use")
}

// Conflict returns the first network in used that overlaps r, or nil. It ignores default routes.
func (r NetworkRange) Conflict(used []netip.Prefix) *netip.Prefix {
	for _, p := range used {
		if p.Bits() > 0 && r.Overlaps(p) {
			return &p
		}
	}
	return nil
}

func (r NetworkRange) at(offset uint32) netip.Addr {
	b := r.Addr().As4()
	b[2], b[3] = byte(offset>>8), byte(offset)
	return netip.AddrFrom4(b)
}

// Services returns the subnet for service addresses.
func (r NetworkRange) Services() netip.Prefix { return r.Slot(0) }

// Service returns the address of the service with the given number.
func (r NetworkRange) Service(number int) netip.Addr { return r.at(uint32(number)) }

// Slot returns a node's part of r.
func (r NetworkRange) Slot(slot int) netip.Prefix {
	return netip.PrefixFrom(r.at(uint32(slot)<<slotShift), slotBits)
}

// Node returns the node's own address.
func (r NetworkRange) Node(slot int) netip.Addr { return r.at(uint32(slot)<<slotShift + 1) }

// AppNetwork returns the first subnet of an app network on a node.
func (r NetworkRange) AppNetwork(slot, network int) netip.Prefix {
	if Overflows(network, FirstHost) {
		return r.Piece(slot, network, FirstHost)
	}
	return netip.PrefixFrom(r.at(uint32(slot)<<slotShift|uint32(network)<<pieceShift), pieceBits)
}

// Container returns the address of a container in an app network.
func (r NetworkRange) Container(slot, network, host int) netip.Addr {
	if Overflows(network, host) {
		return overflowAt(slot, network, host)
	}
	return r.at(uint32(slot)<<slotShift | uint32(network)<<pieceShift | uint32(host))
}

// AppNetworkMask returns the mask that keeps the bits of an address that identify its app network.
func AppNetworkMask() netip.Addr {
	return netip.AddrFrom4([4]byte{255, 255, 1<<(slotShift-8) - 1, 256 - 1<<pieceShift})
}

// OverflowRange returns a fixed part of 240.0.0.0/4. Linux routes it like any other range and no LAN uses it, so it
// needs no configuration and is also free in existing clusters. Its addresses never leave the cluster.
func OverflowRange() netip.Prefix { return netip.PrefixFrom(overflowAt(0, 0, 0), overflowBits) }

func overflowAt(slot, network, host int) netip.Addr {
	return netip.AddrFrom4([4]byte{244, byte(slot<<2 | network>>8), byte(network), byte(host)})
}

// Overflows reports whether the container with these network and host numbers has its address in OverflowRange.
func Overflows(network, host int) bool { return network > MaxAppNetwork || host > LastHost }

// All returns r and OverflowRange.
func (r NetworkRange) All() []netip.Prefix { return []netip.Prefix{r.Prefix, OverflowRange()} }

// Has reports whether an address is in r or in OverflowRange.
func (r NetworkRange) Has(a netip.Addr) bool { return r.Contains(a) || OverflowRange().Contains(a) }

// Parts returns a node's part of r and of OverflowRange.
func (r NetworkRange) Parts(slot int) []netip.Prefix {
	return []netip.Prefix{r.Slot(slot), netip.PrefixFrom(overflowAt(slot, 0, 0), overflowSlotBits)}
}

// OnNode reports whether an address is in one of a node's parts.
func (r NetworkRange) OnNode(slot int, a netip.Addr) bool {
	parts := r.Parts(slot)
	return parts[0].Contains(a) || parts[1].Contains(a)
}

// Piece returns the subnet of a container.
func (r NetworkRange) Piece(slot, network, host int) netip.Prefix {
	if Overflows(network, host) {
		return netip.PrefixFrom(overflowAt(slot, network, 0), overflowPieceBits)
	}
	return r.AppNetwork(slot, network)
}

// Pieces returns the one or two subnets of an app's network on a node.
func (r NetworkRange) Pieces(slot, network int) []netip.Prefix {
	return slices.Compact([]netip.Prefix{r.Piece(slot, network, FirstHost), r.Piece(slot, network, LastOverflowHost)})
}

// PieceMask returns the mask that maps an address in piece to the address of the same piece in slot 0.
func PieceMask(piece netip.Prefix) netip.Addr {
	if piece.Bits() == overflowPieceBits {
		return netip.AddrFrom4([4]byte{255, 0x83, 255, 0})
	}
	return AppNetworkMask()
}
