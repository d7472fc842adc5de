package advertise

import (
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/netmon"
)

// awayAfter is how long a node's address must be missing before the node switches to another interface or address
// family. A router that boots slowly or a briefly unplugged cable must not move a master: each move invalidates its
// certificate and connections, and the new address may be unreachable.
const awayAfter = time.Minute

// selector chooses the node's address among the machine's addresses.
type selector struct {
	current netmon.Place
	// previous is the address in use before a forced switch of interface or family, or zero. The node switches back
	// when it reappears.
	previous netmon.Place
	// since is when current disappeared and left only addresses of other interfaces or families, or zero.
	since time.Time
}

// update selects an address from own, in the order of preferred. The current address is kept while the machine has
// it or has no other. A new address of the same interface and family replaces a lost one immediately. If again is
// nonzero, call update after that delay even if no address changes.
func (a *selector) update(own []netmon.Place, preferred func() []netip.Addr, now time.Time) (again time.Duration) {
	if p, ok := successor(a.previous, own, preferred); ok {
		*a = selector{current: p}
		return 0
	}
	if p, ok := successor(a.current, own, preferred); ok {
		a.current = p
		a.since = time.Time{}
		return 0
	}
	if len(own) == 0 {
		a.since = time.Time{}
		return 0
	}
	if a.since.IsZero() {
		a.since = now
	}
	if rest := awayAfter - now.Sub(a.since); rest > 0 {
		return rest
	}
	if !a.previous.Addr.IsValid() {
		a.previous = a.current
	}
	a.current = first(own, preferred())
	a.since = time.Time{}
	return 0
}

// successor returns of if the machine still has that address, or else an address of the same interface and family.
func successor(of netmon.Place, own []netmon.Place, preferred func() []netip.Addr) (netmon.Place, bool) {
	if i := slices.IndexFunc(own, func(p netmon.Place) bool { return p.Addr == of.Addr }); i >= 0 {
		return own[i], true
	}
	near := slices.DeleteFunc(slices.Clone(own), func(p netmon.Place) bool {
		return p.Addr.BitLen() != of.Addr.BitLen() || of.Interface != "" && p.Interface != of.Interface
	})
	if len(near) == 0 {
		return netmon.Place{}, false
	}
	return first(near, preferred()), true
}

// first returns the place that matches the earliest address in preferred, or else places[0].
func first(places []netmon.Place, preferred []netip.Addr) netmon.Place {
	for _, addr := range preferred {
		if i := slices.IndexFunc(places, func(p netmon.Place) bool { return p.Addr == addr }); i >= 0 {
			return places[i]
		}
	}
	return places[0]
}

func (a selector) save(m *datadir.Membership) {
	m.Address = a.current.Addr.String()
	m.Interface = a.current.Interface
	m.LeftInterface = a.previous.Interface
	m.Left = ""
	if a.previous.Addr.IsValid() {
		m.Left = a.previous.Addr.String()
	}
}
