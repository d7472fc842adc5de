package netmon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	// calm is how long addresses must have stayed as they are: a new lease takes the old address away before it brings
	// the new one, and then its routes.
	calm = 200 * time.Millisecond
	// restless is how long that is waited for at most.
	restless = 2 * time.Second
)

// Watch calls changed when addresses of this machine have come or gone, and have settled, and once when it has begun to
// listen, because of what happened before. It sleeps until the kernel tells; nothing is asked at intervals. It returns
// nil when ctx ends. When the kernel does not tell any more (its queue was too short, say), Watch starts over.
func Watch(ctx context.Context, logger *slog.Logger, changed func()) error {
	return persist(ctx, logger, "changes of this machine's addresses", func() error { return watch(ctx, changed) }, func() {})
}

// persist subscribes again whenever a subscription ends before ctx does, and calls missed then.
func persist(ctx context.Context, logger *slog.Logger, what string, subscription func() error, missed func()) error {
	wait := backoff.NewExponentialBackOff()
	wait.MaxInterval = time.Minute
	for {
		began := time.Now()
		err := subscription()
		if ctx.Err() != nil {
			return nil
		}
		logger.Warn(what+" are not heard of for a moment", "error", err)
		if time.Since(began) > wait.MaxInterval {
			wait.Reset()
		}
		select {
		case <-time.After(wait.NextBackOff()):
		case <-ctx.Done():
			return nil
		}
		missed()
	}
}

// subscription is what the kernel tells of one kind of thing.
type subscription[T any] struct {
	updates chan T
	failed  chan error
	done    chan struct{}
}

// subscribe starts one with a function of netlink's.
func subscribe[T any](what string, start func(updates chan<- T, done <-chan struct{}, failed func(error)) error) (*subscription[T], error) {
	s := &subscription[T]{make(chan T, 16), make(chan error, 1), make(chan struct{})}
	err := start(s.updates, s.done, func(err error) {
		select {
		case s.failed <- err:
		default:
		}
	})
	if err != nil {
		return nil, fmt.Errorf("subscribe to %s: %w", what, err)
	}
	return s, nil
}

// close returns when the subscription has ended altogether.
func (s *subscription[T]) close() {
	close(s.done)
	for range s.updates { // its sender knows no other end
	}
}

// ended is why there are no more updates.
func (s *subscription[T]) ended() error {
	err := errors.New("the subscription has ended")
	select {
	case why := <-s.failed:
		return errors.Join(err, why)
	default:
		return err
	}
}

// watch is one subscription to addresses.
func watch(ctx context.Context, changed func()) error {
	s, err := subscribe("addresses", func(updates chan<- netlink.AddrUpdate, done <-chan struct{}, failed func(error)) error {
		return netlink.AddrSubscribeWithOptions(updates, done, netlink.AddrSubscribeOptions{ErrorCallback: failed})
	})
	if err != nil {
		return err
	}
	defer s.close()
	since, settled := time.Now(), time.After(calm)
	for {
		select {
		case u, open := <-s.updates:
			if !open {
				return s.ended()
			}
			if !matters(u) {
				continue
			}
			if settled == nil {
				since = time.Now()
			}
			settled = time.After(min(calm, restless-time.Since(since)))
		case <-settled:
			settled = nil
			changed()
		case <-ctx.Done():
			return nil
		}
	}
}

// matters leaves out what comes and goes with every container.
func matters(u netlink.AddrUpdate) bool {
	const lo = 1 // in every network; those of the cluster that this machine holds are there
	a, ok := netip.AddrFromSlice(u.LinkAddress.IP)
	return ok && u.LinkIndex != lo && !a.Unmap().IsLoopback() && !a.Unmap().IsLinkLocalUnicast()
}

// unanswered are the states of a neighbour whose link-layer address the kernel is asking for, or has asked for in vain.
const unanswered = netlink.NUD_INCOMPLETE | netlink.NUD_PROBE | netlink.NUD_FAILED

// Reconnect makes a cable that is put back in, or a radio that has found its network again, useful at once, until ctx
// ends. While there was none the kernel asked for each neighbour's link-layer address in vain, and it asks again once a
// second only (net.ipv4.neigh.*.retrans_time_ms; RFC 1122, 2.3.2.1); forgotten, the neighbour is asked for with the next
// packet, and learns from the question where this machine is. It needs CAP_NET_ADMIN; without it nothing is quicker.
// changed is called when a link has lost its network or takes packets of another size, and back when it has found its
// network; they must not block.
func Reconnect(ctx context.Context, logger *slog.Logger, changed, back func()) error {
	return persist(ctx, logger, "changes of this machine's links", func() error { return reconnect(ctx, logger, changed, back) }, back)
}

// LinkLost calls lost whenever the interface of that name is removed or set down, until ctx ends.
func LinkLost(ctx context.Context, logger *slog.Logger, name string, lost func()) error {
	return persist(ctx, logger, "changes of "+name, func() error {
		return followLinks(ctx, false, func(u netlink.LinkUpdate) {
			if u.Attrs().Name == name && (u.Header.Type == unix.RTM_DELLINK || u.IfInfomsg.Flags&unix.IFF_UP == 0) {
				lost()
			}
		})
	}, lost)
}

// followLinks is one subscription to links, which begins with all that are there if existing is set.
func followLinks(ctx context.Context, existing bool, changed func(netlink.LinkUpdate)) error {
	s, err := subscribe("links", func(updates chan<- netlink.LinkUpdate, done <-chan struct{}, failed func(error)) error {
		return netlink.LinkSubscribeWithOptions(updates, done, netlink.LinkSubscribeOptions{ErrorCallback: failed, ListExisting: existing})
	})
	if err != nil {
		return err
	}
	defer s.close()
	for {
		select {
		case u, open := <-s.updates:
			if !open {
				return s.ended()
			}
			changed(u)
		case <-ctx.Done():
			return nil
		}
	}
}

// reconnect is one subscription to links.
func reconnect(ctx context.Context, logger *slog.Logger, changed, back func()) error {
	down, sizes := map[int]bool{}, map[int]int{} // by the links' index
	return followLinks(ctx, false, func(u netlink.LinkUpdate) {
		link, carrier := int(u.Index), u.IfInfomsg.Flags&unix.IFF_LOWER_UP != 0
		switch {
		case u.Header.Type == unix.RTM_DELLINK:
			delete(down, link)
			delete(sizes, link)
		case containers(u.Attrs().Name):
		case !carrier && !down[link]:
			down[link] = true
			changed()
		case !carrier:
		case down[link]:
			delete(down, link)
			if err := forget(link); err != nil && !errors.Is(err, unix.EPERM) {
				logger.Debug("neighbours are found again a little later", "interface", u.Attrs().Name, "error", err)
			}
			back()
		case sizes[link] != u.Attrs().MTU:
			sizes[link] = u.Attrs().MTU
			changed()
		}
	})
}

// forget removes a link's neighbours that have not answered.
func forget(link int) error {
	all, err := netlink.NeighList(link, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("list neighbours: %w", err)
	}
	for _, n := range all {
		if n.State&unanswered == 0 {
			continue
		}
		if why := netlink.NeighDel(&n); why != nil && !errors.Is(why, unix.ENOENT) {
			err = errors.Join(err, fmt.Errorf("forget the neighbour %s: %w", n.IP, why))
		}
	}
	return err
}

// Hairpin has each bridge with an address that ours reports to be one of the cluster give
// packets back to the port that they came from, until ctx ends: a container may be the one
// that answers for the service that it asks. The kernel tells of new ports.
func Hairpin(ctx context.Context, logger *slog.Logger, ours func(netip.Addr) bool) error {
	return persist(ctx, logger, "new containers on this machine's bridges", func() error { return hairpin(ctx, logger, ours) }, func() {})
}

// hairpin is one subscription to links.
func hairpin(ctx context.Context, logger *slog.Logger, ours func(netip.Addr) bool) error {
	bridges := map[int]int{} // of each port that is set already, by their indexes
	return followLinks(ctx, true, func(u netlink.LinkUpdate) {
		port, bridge := int(u.Index), u.Attrs().MasterIndex
		switch {
		case u.Header.Type == unix.RTM_DELLINK || bridge == 0:
			delete(bridges, port)
		case bridges[port] != bridge && has(bridge, ours):
			bridges[port] = bridge
			if err := netlink.LinkSetHairpin(u.Link, true); err != nil {
				logger.Warn("a container does not reach itself by its service's address", "port", u.Attrs().Name, "error", err)
			}
		}
	})
}

// has reports whether a link has an address that is one of those.
func has(link int, those func(netip.Addr) bool) bool {
	all, err := netlink.AddrList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: link}}, netlink.FAMILY_V4)
	if err != nil {
		return false // it is gone
	}
	for _, a := range all {
		if ip, ok := netip.AddrFromSlice(a.IP.To4()); ok && those(ip) {
			return true
		}
	}
	return false
}
