package netmon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// debounce is how long address changes must settle. A new DHCP lease removes the old address, adds the new one and
	// then adds its routes.
	debounce = 200 * time.Millisecond
	// maxDebounce is the maximum delay that debouncing may add.
	maxDebounce = 2 * time.Second
)

// Watch calls changed after this machine's addresses have changed and settled. It also calls changed once after
// subscribing, to cover earlier changes. It does not poll, and it resubscribes if the netlink subscription fails, for
// example on a buffer overflow. It returns nil when ctx is done.
func Watch(ctx context.Context, logger *slog.Logger, changed func()) error {
	return persist(ctx, logger, "address changes", func() error { return watch(ctx, changed) }, func() {})
}

// persist reruns subscription with backoff until ctx is done, and calls missed before each rerun.
func persist(ctx context.Context, logger *slog.Logger, what string, subscription func() error, missed func()) error {
	wait := backoff.NewExponentialBackOff()
	wait.MaxInterval = time.Minute
	for {
		began := time.Now()
		err := subscription()
		if ctx.Err() != nil {
			return nil
		}
		logger.Warn("cannot watch "+what+", retrying", "error", err)
		if time.Since(began) > wait.MaxInterval {
			wait.Reset()
		}
		if !wake.Sleep(ctx, wait.NextBackOff()) {
			return nil
		}
		missed()
	}
}

// subscription is a netlink subscription to updates of type T.
type subscription[T any] struct {
	updates chan T
	failed  chan error
	done    chan struct{}
}

// subscribe creates a subscription using start, a netlink subscribe function.
func subscribe[T any](
	what string, start func(updates chan<- T, done <-chan struct{}, failed func(error)) error,
) (*subscription[T], error) {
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

// close cancels the subscription and waits for it to end.
func (s *subscription[T]) close() {
	close(s.done)
	for range s.updates { // drain, or the sender would block forever
	}
}

// ended returns the reason why the updates channel was closed.
func (s *subscription[T]) ended() error {
	err := errors.New("subscription closed")
	select {
	case why := <-s.failed:
		return errors.Join(err, why)
	default:
		return err
	}
}

// watch implements Watch for the lifetime of one subscription.
func watch(ctx context.Context, changed func()) error {
	s, err := subscribe("addresses", func(updates chan<- netlink.AddrUpdate, done <-chan struct{}, failed func(error)) error {
		return netlink.AddrSubscribeWithOptions(updates, done, netlink.AddrSubscribeOptions{ErrorCallback: failed})
	})
	if err != nil {
		return err
	}
	defer s.close()
	since := time.Now()
	settled := time.After(debounce)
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
			settled = time.After(min(debounce, maxDebounce-time.Since(since)))
		case <-settled:
			settled = nil
			changed()
		case <-ctx.Done():
			return nil
		}
	}
}

// matters filters out loopback and link-local addresses, which change with every container.
func matters(u netlink.AddrUpdate) bool {
	const lo = 1 // index of lo in every namespace; it holds this node's cluster addresses
	a, ok := netip.AddrFromSlice(u.LinkAddress.IP)
	return ok && u.LinkIndex != lo && !a.Unmap().IsLoopback() && !a.Unmap().IsLinkLocalUnicast()
}

// unanswered is the set of neighbor states in which address resolution is in progress or has failed.
const unanswered = netlink.NUD_INCOMPLETE | netlink.NUD_PROBE | netlink.NUD_FAILED

// Reconnect speeds up recovery when a link regains its carrier, until ctx is done. The kernel retries failed neighbor
// resolution only once a second (net.ipv4.neigh.*.retrans_time_ms; RFC 1122, 2.3.2.1). Reconnect deletes the unresolved
// entries, so that the next packet triggers a new request, which also announces this machine to the neighbor. This
// requires CAP_NET_ADMIN.
//
// changed is called when a link loses its carrier or its MTU changes, and back when the carrier returns. Neither may
// block.
func Reconnect(ctx context.Context, logger *slog.Logger, changed, back func()) error {
	return persist(ctx, logger, "link changes", func() error { return reconnect(ctx, logger, changed, back) }, back)
}

// followLinks calls changed for each link update of one subscription. If existing is set, it starts with the current
// links.
func followLinks(ctx context.Context, existing bool, changed func(netlink.LinkUpdate)) error {
	s, err := subscribe("links", func(updates chan<- netlink.LinkUpdate, done <-chan struct{}, failed func(error)) error {
		options := netlink.LinkSubscribeOptions{ErrorCallback: failed, ListExisting: existing}
		return netlink.LinkSubscribeWithOptions(updates, done, options)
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

// reconnect implements Reconnect for the lifetime of one subscription.
func reconnect(ctx context.Context, logger *slog.Logger, changed, back func()) error {
	down, sizes := map[int]bool{}, map[int]int{} // by link index
	return followLinks(ctx, false, func(u netlink.LinkUpdate) {
		link := int(u.Index)
		carrier := u.IfInfomsg.Flags&unix.IFF_LOWER_UP != 0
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
				logger.Debug("cannot flush unresolved neighbors", "interface", u.Attrs().Name, "error", err)
			}
			back()
		case sizes[link] != u.Attrs().MTU:
			sizes[link] = u.Attrs().MTU
			changed()
		}
	})
}

// forget deletes a link's unresolved neighbor entries.
func forget(link int) error {
	all, err := netlink.NeighList(link, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("list neighbors: %w", err)
	}
	for _, n := range all {
		if n.State&unanswered == 0 {
			continue
		}
		if why := netlink.NeighDel(&n); why != nil && !errors.Is(why, unix.ENOENT) {
			err = errors.Join(err, fmt.Errorf("delete neighbor %s: %w", n.IP, why))
		}
	}
	return err
}

// Hairpin enables hairpin mode on the existing and new ports of each bridge that has an address accepted by ours, until
// ctx is done. A container needs this to reach a service for which it is itself the endpoint.
func Hairpin(ctx context.Context, logger *slog.Logger, ours func(netip.Addr) bool) error {
	return persist(ctx, logger, "bridge ports", func() error { return hairpin(ctx, logger, ours) }, func() {})
}

// hairpin implements Hairpin for the lifetime of one subscription.
func hairpin(ctx context.Context, logger *slog.Logger, ours func(netip.Addr) bool) error {
	bridges := map[int]int{} // bridge index by port index, for ports already configured
	return followLinks(ctx, true, func(u netlink.LinkUpdate) {
		port := int(u.Index)
		bridge := u.Attrs().MasterIndex
		switch {
		case u.Header.Type == unix.RTM_DELLINK || bridge == 0:
			delete(bridges, port)
		case bridges[port] != bridge && hasAddress(bridge, ours):
			bridges[port] = bridge
			if err := netlink.LinkSetHairpin(u.Link, true); err != nil {
				logger.Warn("cannot enable hairpin mode; the container cannot reach itself at its service address",
					"port", u.Attrs().Name, "error", err)
			}
		}
	})
}

// hasAddress reports whether a link has an IPv4 address that match accepts. It returns false if the link was removed.
func hasAddress(link int, match func(netip.Addr) bool) bool {
	all, err := netlink.AddrList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: link}}, netlink.FAMILY_V4)
	return err == nil && slices.ContainsFunc(all, func(a netlink.Addr) bool {
		ip, ok := netip.AddrFromSlice(a.IP.To4())
		return ok && match(ip)
	})
}
