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

// Address is the address at which other nodes reach this node. Unless the user has fixed it, it follows the machine's
// network configuration.
type Address struct {
	dir    *datadir.Dir
	m      datadir.Membership
	logger *slog.Logger
	addr   atomic.Pointer[netip.Addr]
	// attached holds the latest local address from which a master was reached. Capacity 1.
	attached chan netip.Addr
	place    selector // owned by Follow once it runs
}

// Find determines the node's address at startup, because the network may have changed while the node was off. It also
// returns the membership with that address.
func Find(dir *datadir.Dir, m datadir.Membership, logger *slog.Logger) (*Address, datadir.Membership, error) {
	at, err := netip.ParseAddr(m.Address)
	if err != nil {
		return nil, m, err
	}
	left, _ := netip.ParseAddr(m.Left) // zero if m.Left is empty
	a := &Address{dir: dir, m: m, logger: logger, attached: make(chan netip.Addr, 1)}
	a.place = selector{
		current:  netmon.Place{Addr: at, Interface: m.Interface},
		previous: netmon.Place{Addr: left, Interface: m.LeftInterface},
	}
	if moved, _ := a.update(); moved {
		logger.Info("node address changed since the last run", "from", at, "to", a.place.current.Addr)
	}
	a.place.save(&a.m)
	a.save()
	at = a.place.current.Addr
	a.addr.Store(&at)
	return a, a.m, nil
}

// Get returns the current address.
func (a *Address) Get() netip.Addr { return *a.addr.Load() }

// Attached records the local address from which a master was reached.
func (a *Address) Attached(own string) {
	addr, err := netip.ParseAddr(own)
	if err == nil && !addr.IsLoopback() {
		wake.Latest(a.attached, addr.Unmap())
	}
}

// Follow keeps the address up to date until ctx is done, using kernel notifications and the addresses passed to
// Attached. It calls moved when the advertised address changes, and changed after every change to the machine's
// addresses. If moved fails, Follow returns its error.
func (a *Address) Follow(ctx context.Context, moved func() error, changed func()) error {
	events := make(chan struct{}, 1)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return netmon.Watch(ctx, a.logger, func() { wake.Up(events) }) })
	g.Go(func() error {
		var late <-chan time.Time // nil unless a recheck is scheduled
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
			hasMoved, again := a.update()
			late = nil
			if again > 0 {
				late = time.After(again)
			}
			if hasMoved {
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
	from := a.Get()
	to := a.place.current.Addr
	a.logger.Info("node address changed", "from", from, "to", to)
	a.addr.Store(&to)
	a.save()
	return moved()
}

// save persists the address. It only logs a failure, so that a full disk does not stop the node.
func (a *Address) save() {
	if _, err := a.dir.Change(a.place.save); err != nil {
		a.logger.Warn("cannot save the node address; it will be detected again at the next start",
			"address", a.place.current.Addr, "error", err)
	}
}

// update selects the address again and reports whether it changed. Call it whenever the machine's addresses change, and
// after the delay again if that is nonzero.
func (a *Address) update() (moved bool, again time.Duration) {
	before := a.place
	own, err := netmon.Places()
	if err != nil || a.m.Fixed || before.current.Addr.IsLoopback() {
		return false, 0
	}
	again = a.place.update(own, a.outgoing, time.Now())
	if a.m.Role == topology.RoleSub {
		a.place.previous = netmon.Place{} // a sub uses whichever address reaches a master
	}
	if again > 0 && before.since.IsZero() {
		a.logger.Info("node address disappeared; switching to another interface or address family unless it returns",
			"address", before.current.Addr, "interface", before.current.Interface, "after", again)
	}
	return a.place.current.Addr != before.current.Addr, again
}

// outgoing returns the source addresses of the routes to the known masters and of the default route.
func (a *Address) outgoing() []netip.Addr {
	var out []netip.Addr
	for _, to := range append(slices.Clone(a.m.Masters), "192.0.2.1:9") { // see machine.Address
		if from, err := machine.AddressTo(to); err == nil {
			out = append(out, from)
		}
	}
	return out
}
