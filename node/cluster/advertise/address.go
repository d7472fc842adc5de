package advertise

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology"
)

// Address is the one at which others reach a node. One that nobody has fixed follows what the machine's
// network gives it.
type Address struct {
	dir    *datadir.Dir
	m      datadir.Membership
	logger *slog.Logger
	addr   atomic.Pointer[netip.Addr]
	// attached is the address from which this node has reached a master;
	// capacity 1, the newest.
	attached chan netip.Addr
	place    selector // Follow's, once that runs
}

// Find finds out where a node is before anything else starts: it may have been off while the network was
// rearranged. It returns the membership with the new address.
func Find(dir *datadir.Dir, m datadir.Membership, logger *slog.Logger) (*Address, datadir.Membership, error) {
	at, err := netip.ParseAddr(m.Address)
	if err != nil {
		return nil, m, err
	}
	left, _ := netip.ParseAddr(m.Left) // none where it is empty
	a := &Address{dir: dir, m: m, logger: logger, attached: make(chan netip.Addr, 1)}
	a.place = selector{current: netmon.Place{Addr: at, Interface: m.Interface}, previous: netmon.Place{Addr: left, Interface: m.LeftInterface}}
	if moved, _ := a.update(); moved {
		logger.Info("this node has another address than when it ran last", "from", at, "to", a.place.current.Addr)
	}
	a.place.save(&a.m)
	a.save()
	at = a.place.current.Addr
	a.addr.Store(&at)
	return a, a.m, nil
}

// Get is the address now.
func (a *Address) Get() netip.Addr { return *a.addr.Load() }

// Attached notes the address from which a master was reached.
func (a *Address) Attached(own string) {
	addr, err := netip.ParseAddr(own)
	if err != nil || addr.IsLoopback() {
		return
	}
	for {
		select {
		case a.attached <- addr.Unmap():
			return
		default:
		}
		select {
		case <-a.attached:
		default:
		}
	}
}

// Follow keeps the address right until ctx ends. The kernel tells when addresses change, and a master from
// which one it was reached. moved is called when others reach this node elsewhere than before, and changed
// after each change of the machine's addresses. An error of moved ends Follow.
func (a *Address) Follow(ctx context.Context, moved func() error, changed func()) error {
	events := make(chan struct{}, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return netmon.Watch(ctx, a.logger, func() { wake.Up(events) }) })
	g.Go(func() error {
		var late <-chan time.Time // nil while nothing is waited for
		for {
			select {
			case <-events:
			case <-late:
			case from := <-a.attached:
				if a.m.Role == topology.RoleSub && !a.m.Fixed && from != a.Get() {
					a.place = selector{current: netmon.Place{Addr: from}}
					if err := a.move(moved); err != nil {
						return err
					}
				}
				continue
			case <-ctx.Done():
				return nil
			}
			isElsewhere, again := a.update()
			if late = nil; again > 0 {
				late = time.After(again)
			}
			if isElsewhere {
				if err := a.move(moved); err != nil {
					return err
				}
			}
			changed()
		}
	})
	return g.Wait()
}

func (a *Address) move(moved func() error) error {
	from, to := a.Get(), a.place.current.Addr
	a.logger.Info("this node's address has changed", "from", from, "to", to)
	a.addr.Store(&to)
	a.save()
	return moved()
}

// save writes down where the node is. A full disk keeps no node from its work.
func (a *Address) save() {
	if _, err := a.dir.Change(a.place.save); err != nil {
		a.logger.Warn("this node's address is not written down; its next start finds it out again", "address", a.place.current.Addr, "error", err)
	}
}

// update finds out whether this node is reached at another address than before. It is
// to be called again when the machine's addresses change, and after again if that is
// not 0.
func (a *Address) update() (moved bool, again time.Duration) {
	before := a.place
	own, err := netmon.Places()
	if err != nil || a.m.Fixed || before.current.Addr.IsLoopback() {
		return false, 0
	}
	again = a.place.update(own, a.outgoing, time.Now())
	if a.m.Role == topology.RoleSub {
		a.place.previous = netmon.Place{} // a sub is where it reaches a master from
	}
	if again > 0 && before.since.IsZero() {
		a.logger.Info("this node's address is gone; it takes one of another interface or family if it does not come back", "address", before.current.Addr, "interface", before.current.Interface, "after", again)
	}
	return a.place.current.Addr != before.current.Addr, again
}

// outgoing are the addresses from which this node would reach the others that it knows,
// and leave its network.
func (a *Address) outgoing() []netip.Addr {
	var out []netip.Addr
	for _, to := range append(slices.Clone(a.m.Masters), "192.0.2.1:9") { // see machine.Address
		if from, err := machine.AddressTo(to); err == nil {
			out = append(out, from)
		}
	}
	return out
}
