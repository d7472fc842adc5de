package topology

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// The cluster's own network is one IPv4 range of 16 bits. A node's slot says which part of it
// is that node's, and an app's network has the piece of the same number in each of them, so
// that one comparison tells whether two addresses are of one app's network:
//
//	slot 0            the addresses of services
//	slot s, piece 0   node s itself
//	slot s, piece k   the containers of app network k on node s
//
// Networks and containers whose numbers do not fit there get addresses of OverflowRange, which is
// divided in the same way.
const (
	// MaxSlot and MaxAppNetwork are the highest numbers of a node and an app's network; both
	// begin with 1.
	MaxSlot       = 31
	MaxAppNetwork = 63
	// FirstHost and LastHost are the numbers of containers in a piece; the one before is the
	// node's own address there.
	FirstHost = 2
	LastHost  = 30
	// MaxContainers of an app's network are on one node.
	MaxContainers = LastHost - FirstHost + 1
	// MaxService is the highest number of a service, which begins with FirstService.
	FirstService = 16
	MaxService   = 2046

	// MaxOverflowNetwork, LastOverflowHost and MaxOverflowContainers are the limits with OverflowRange.
	MaxOverflowNetwork    = 1023
	LastOverflowHost      = 254
	MaxOverflowContainers = LastOverflowHost - FirstHost + 1
	// OverflowFormat is the first format that knows OverflowRange. All nodes need it.
	OverflowFormat = 2

	overflowBits      = 9
	overflowSlotBits  = 14
	overflowPieceBits = 24

	rangeBits  = 16
	slotBits   = 21
	pieceBits  = 27
	slotShift  = 32 - slotBits
	pieceShift = 32 - pieceBits
)

// NetworkRange is the range of a cluster's own network.
type NetworkRange struct{ netip.Prefix }

// NetworkRanges are those that a new cluster chooses from. They are rare in homes and offices,
// and neither Docker, Podman, VPNs nor mobile networks use them.
func NetworkRanges() []NetworkRange {
	var out []NetworkRange
	for _, s := range []string{"10.210.0.0/16", "10.143.0.0/16", "172.29.0.0/16", "10.57.0.0/16"} {
		out = append(out, NetworkRange{netip.MustParsePrefix(s)})
	}
	return out
}

// ParseNetworkRange accepts a private IPv4 range of 16 bits.
func ParseNetworkRange(s string) (NetworkRange, error) {
	p, err := netip.ParsePrefix(s)
	switch {
	case err != nil:
		return NetworkRange{}, fmt.Errorf("network %q is not valid: write a range such as 10.210.0.0/16", Shorten(s))
	case !p.Addr().Is4() || p.Bits() != rangeBits || p != p.Masked():
		return NetworkRange{}, fmt.Errorf("network %s is not valid: it needs a whole IPv4 range of /%d, such as 10.210.0.0/16", p, rangeBits)
	case !p.Addr().IsPrivate():
		return NetworkRange{}, fmt.Errorf("network %s is not private: use one of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16", p)
	}
	return NetworkRange{p}, nil
}

// RangeOf is the range that an address of the cluster's network lies in.
func RangeOf(a netip.Addr) NetworkRange {
	p, _ := a.Prefix(rangeBits) // of no address there is none
	return NetworkRange{p}
}

// ChooseNetworkRange returns the first of ranges that overlaps none of the networks in use.
func ChooseNetworkRange(ranges []NetworkRange, used []netip.Prefix) (NetworkRange, error) {
	for _, r := range ranges {
		if r.Conflict(used) == nil {
			return r, nil
		}
	}
	return NetworkRange{}, errors.New("each of the usual ranges overlaps a network that is in use")
}

// Conflict is the first of the networks that r overlaps, nil for none. A default route is no
// network.
func (r NetworkRange) Conflict(used []netip.Prefix) *netip.Prefix {
	for _, p := range used {
		if p.Bits() > 0 && r.Overlaps(p) {
			return &p
		}
	}
	return nil
}

// at is the address with that offset.
func (r NetworkRange) at(offset uint32) netip.Addr {
	b := r.Addr().As4()
	b[2], b[3] = byte(offset>>8), byte(offset)
	return netip.AddrFrom4(b)
}

// Services is the part for the addresses of services.
func (r NetworkRange) Services() netip.Prefix { return r.Slot(0) }

// Service is the address of the service of that number.
func (r NetworkRange) Service(number int) netip.Addr { return r.at(uint32(number)) }

// Slot is a node's part.
func (r NetworkRange) Slot(slot int) netip.Prefix {
	return netip.PrefixFrom(r.at(uint32(slot)<<slotShift), slotBits)
}

// Node is the address of a node itself.
func (r NetworkRange) Node(slot int) netip.Addr { return r.at(uint32(slot)<<slotShift + 1) }

// AppNetwork is the first piece of an app's network on a node.
func (r NetworkRange) AppNetwork(slot, network int) netip.Prefix {
	if Overflows(network, FirstHost) {
		return r.Piece(slot, network, FirstHost)
	}
	return netip.PrefixFrom(r.at(uint32(slot)<<slotShift|uint32(network)<<pieceShift), pieceBits)
}

// Container is the address of a container in an app's network.
func (r NetworkRange) Container(slot, network, host int) netip.Addr {
	if Overflows(network, host) {
		return overflowAt(slot, network, host)
	}
	return r.at(uint32(slot)<<slotShift | uint32(network)<<pieceShift | uint32(host))
}

// AppNetworkMask leaves of an address in the range what tells its app's network.
func AppNetworkMask() netip.Addr {
	return netip.AddrFrom4([4]byte{255, 255, 1<<(slotShift-8) - 1, 256 - 1<<pieceShift})
}

// OverflowRange is part of 240.0.0.0/4. Linux routes that like any other range, and no LAN uses it, so it
// needs no choice and is free in existing clusters too. It never leaves the cluster.
func OverflowRange() netip.Prefix { return netip.PrefixFrom(overflowAt(0, 0, 0), overflowBits) }

func overflowAt(slot, network, host int) netip.Addr {
	return netip.AddrFrom4([4]byte{244, byte(slot<<2 | network>>8), byte(network), byte(host)})
}

// Overflows reports whether a container has its address on a network in OverflowRange.
func Overflows(network, host int) bool { return network > MaxAppNetwork || host > LastHost }

// NetworkLimits returns how many networks apps may have, and how many containers of one a node may have.
func NetworkLimits(overflow bool) (networks, containers int) {
	if overflow {
		return MaxOverflowNetwork, MaxOverflowContainers
	}
	return MaxAppNetwork, MaxContainers
}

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

// Piece is the subnet of a container.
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

// PieceMask leaves of an address in a piece the address of the same piece in slot 0.
func PieceMask(piece netip.Prefix) netip.Addr {
	if piece.Bits() == overflowPieceBits {
		return netip.AddrFrom4([4]byte{255, 0x83, 255, 0})
	}
	return AppNetworkMask()
}
