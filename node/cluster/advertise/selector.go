package advertise

import (
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/netmon"
)

// awayAfter is how long a node's address must be gone before the node takes one of
// another interface or family. A router that starts later than its boards, as after a
// power cut, or a cable that is out for a moment must not move a master: each move
// costs it its certificate and its connections, and others may not reach it there.
const awayAfter = time.Minute

// selector is where a node is among its machine's addresses.
type selector struct {
	current netmon.Place
	// previous is where it was until it had to take an address of another interface or
	// family. It returns there. The zero value is none.
	previous netmon.Place
	// since when at is gone while there are only such addresses; zero: that is not so.
	since time.Time
}

// update decides where the node is at the time now, when its machine has the addresses
// own. Of several it takes the first that is among ways. An address that the machine
// still has is kept, whatever others it got, and so is one that it has lost without
// getting another; a new one of the same interface and family is taken at once. If
// again is not 0, look is to be called after it even if no address changes.
func (a *selector) update(own []netmon.Place, ways func() []netip.Addr, now time.Time) (again time.Duration) {
	if p, ok := successor(a.previous, own, ways); ok {
		*a = selector{current: p}
		return 0
	}
	if p, ok := successor(a.current, own, ways); ok {
		a.current, a.since = p, time.Time{}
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
	a.current, a.since = first(own, ways()), time.Time{}
	return 0
}

// successor is the place itself where the machine still has it, or else one of the
// same interface and family.
func successor(of netmon.Place, own []netmon.Place, ways func() []netip.Addr) (netmon.Place, bool) {
	if i := slices.IndexFunc(own, func(p netmon.Place) bool { return p.Addr == of.Addr }); i >= 0 {
		return own[i], true
	}
	var near []netmon.Place
	for _, p := range own {
		if p.Addr.BitLen() == of.Addr.BitLen() && (p.Interface == of.Interface || of.Interface == "") {
			near = append(near, p)
		}
	}
	if len(near) == 0 {
		return netmon.Place{}, false
	}
	return first(near, ways()), true
}

// first is the place of the first way that leads from one of them, or else the first.
func first(places []netmon.Place, ways []netip.Addr) netmon.Place {
	for _, way := range ways {
		if i := slices.IndexFunc(places, func(p netmon.Place) bool { return p.Addr == way }); i >= 0 {
			return places[i]
		}
	}
	return places[0]
}

// save writes down where the node is.
func (a selector) save(m *datadir.Membership) {
	m.Address, m.Interface, m.LeftInterface, m.Left = a.current.Addr.String(), a.current.Interface, a.previous.Interface, ""
	if a.previous.Addr.IsValid() {
		m.Left = a.previous.Addr.String()
	}
}
