package gossip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	// ErrRefused means that the host is up but nothing listens on its gossip port, so the process has exited.
	ErrRefused = errors.New("connection refused on the gossip port: the process is not running")
	// ErrUnreachable means that the node replied neither to this node nor to any indirect probe.
	ErrUnreachable = errors.New("no response")
	// ErrHostUp accompanies [ErrUnreachable] if the node's kernel has accepted a connection, so it has
	// power and a link.
	ErrHostUp = errors.New("TCP connects: the process is frozen, has a different ID or key, or UDP is blocked")
	// ErrDegraded means that the node replies to other nodes but not to this one. See [DegradedError].
	ErrDegraded = errors.New("reachable only from other nodes")
	// ErrNoPath means that this node could not send (no route or no carrier) or was stalled. It implies nothing about
	// the other node.
	ErrNoPath = errors.New("cannot send from this node")
)

// DegradedError is an [ErrDegraded] that lists the nodes that can reach the target.
type DegradedError struct {
	By []string // node IDs, sorted
}

func (e *DegradedError) Error() string {
	return "reachable only from other nodes: " + strings.Join(e.By, ", ")
}

// Is reports whether target is ErrDegraded.
func (e *DegradedError) Is(target error) bool { return target == ErrDegraded }

const (
	// reachTries is the number of direct pings per Reach.
	reachTries = 10
	// maxHelpers is the number of members asked to probe indirectly.
	maxHelpers = 3
)

// link returns the tuning for the link to a node, which is that of the slower end.
func (m *Mesh) link(id string) tuning {
	o, ok := m.view.member(id)
	if theirs := o.Meta.Profile.tuning(); ok && theirs.silence > m.tune.silence {
		return theirs
	}
	return m.tune
}

// Reach checks whether node id is alive at addr, and returns nil if it replied. It also works for nodes that are
// unknown or were declared dead. A node with a different ID at addr does not reply.
//
// Reach concurrently pings over UDP, dials the TCP port, and asks up to 3 other live members to ping the node. The
// timeout depends on the slower end's profile (lan 300ms, wifi 600ms, wan 2s) and excludes local stalls. Only a ping
// reply proves that the node is alive, because the kernel accepts TCP connections for a frozen process.
//
// A refused connection proves that the process has exited, and Reach returns [ErrRefused] immediately. An exiting
// process may still accept, so Reach holds the connection and redials when it closes, up to 4 dials in total. A
// firewall that resets TCP but passes UDP also causes ErrRefused, but no node could have joined from behind one.
//
// On timeout, Reach returns:
//
//   - [ErrDegraded] if other members reach the node. The link then appears in [Mesh.Links].
//   - [ErrUnreachable] if none does. The text lists the members asked and the TCP result.
//   - [ErrNoPath] if this node could not send or was stalled.
//
// If ctx is done first, the error wraps ctx's error.
func (m *Mesh) Reach(ctx context.Context, id string, addr netip.AddrPort) error {
	if err := checkID(id); err != nil {
		return fmt.Errorf("reach node %q: %w", id, err)
	}
	if err := checkAddr(addr, false); err != nil {
		return fmt.Errorf("reach node %s at %s: %w", id, addr, err)
	}
	r := m.run.Load()
	if !r.begin() {
		return fmt.Errorf("reach node %s: %w", id, ErrNotRunning)
	}
	defer r.end()
	err := m.reach(ctx, r, id, plain(addr))
	switch {
	case err == nil:
		m.reached(id)
		return nil
	case errors.Is(err, ErrDegraded):
		m.linked(id, false)
	}
	return fmt.Errorf("reach node %s at %s: %w", id, addr, err)
}

func (m *Mesh) reach(ctx context.Context, r *running, id string, addr netip.AddrPort) error {
	probing, cancel := context.WithCancel(ctx)
	defer cancel()
	asked := make(chan error, 1)
	probed := make(chan error, maxTCPProbes)
	helped := m.askHelpers(probing, r, id, addr)
	how := m.link(id).reaching()
	first := time.Now().Add(how.every)
	r.wg.Go(func() { asked <- m.ping(probing, r, id, addr, how) })
	r.wg.Go(func() { r.probeTCP(probing, addr, m.link(id).reach/maxTCPProbes, probed) })
	tcp := errors.New("no response over TCP either")
	for {
		select {
		case err := <-asked:
			return m.verdict(ctx, err, tcp, helped, func() bool { return m.unplugged(r, first) })
		case err := <-probed:
			switch {
			case errors.Is(err, syscall.ECONNREFUSED):
				return acked(asked)
			case err == nil:
				tcp = ErrHostUp
			default:
				tcp = fmt.Errorf("TCP: %v", err)
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// PingOnce is a lightweight [Mesh.Reach] for polling a lost node. It sends two pings within the same timeout, without
// TCP or indirect probes. It returns nil if the node replied. Any error is inconclusive.
func (m *Mesh) PingOnce(ctx context.Context, id string, addr netip.AddrPort) error {
	if err := errors.Join(checkID(id), checkAddr(addr, false)); err != nil {
		return fmt.Errorf("ping node %q at %s: %w", id, addr, err)
	}
	r := m.run.Load()
	if !r.begin() {
		return fmt.Errorf("ping node %s: %w", id, ErrNotRunning)
	}
	defer r.end()
	span := m.link(id).reach
	if err := m.ping(ctx, r, id, plain(addr), retryPolicy{every: span / 2, span: span}); err != nil {
		return fmt.Errorf("ping node %s at %s: %w", id, addr, err)
	}
	m.reached(id)
	return nil
}

// Lives reports whether a node is a live member in this node's view. Failures are reported only for such nodes.
func (m *Mesh) Lives(id string) bool {
	_, lives := m.view.member(id)
	return lives
}

// Hears reports whether a node is a live member that has not been reported silent to this node. A node for which it
// returns false may still be alive.
func (m *Mesh) Hears(id string) bool {
	return m.Lives(id) && !m.observer.isSilent(id)
}

// Profile returns the profile of a member or of this node, or "" if it is unknown.
func (m *Mesh) Profile(id string) Profile {
	if id == m.opts.ID {
		return m.opts.Profile
	}
	o, _ := m.view.member(id)
	return o.Meta.Profile
}

// help is the result of an indirect probe.
type help struct {
	by  string
	yes bool
	err error // set if the helper did not reply
}

// askHelpers asks other live members to ping the node. The channel delivers one result per helper within the Reach
// timeout.
func (m *Mesh) askHelpers(ctx context.Context, r *running, id string, addr netip.AddrPort) <-chan help {
	how := m.link(id).reaching()
	helpers := m.view.others(maxHelpers, id)
	out := make(chan help, len(helpers))
	for _, o := range helpers {
		r.wg.Go(func() {
			q := message{Kind: kindReach, To: o.ID, About: id, At: addr, Within: how.span * 2 / 3}
			yes, err := m.ask(ctx, r, o.Addr, q, how)
			out <- help{by: o.ID, yes: yes, err: err}
		})
	}
	return out
}

// verdict combines the result of the direct ping with those of the indirect probes.
func (m *Mesh) verdict(ctx context.Context, err, tcp error, helped <-chan help, unplugged func() bool) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	var reach, miss, mute []string
	for range cap(helped) {
		switch h := <-helped; {
		case h.yes:
			reach = append(reach, h.by)
		case h.err == nil:
			miss = append(miss, h.by)
		default:
			mute = append(mute, h.by)
		}
	}
	slices.Sort(reach)
	switch {
	case len(reach) > 0:
		return &DegradedError{reach}
	case errors.Is(err, errStalled):
		return fmt.Errorf("%w: %w", ErrNoPath, err)
	case unplugged():
		return fmt.Errorf("%w: no carrier: check the network cable", ErrNoPath)
	case !errors.Is(err, ErrUnreachable):
		return err
	}
	return fmt.Errorf("%w; %w; also unreachable from: [%s], no reply from: [%s]", err, tcp,
		strings.Join(miss, " "), strings.Join(mute, " "))
}

// unplugged reports whether this node is disconnected: its advertised interface has no carrier, and no packet has
// arrived on any interface since then.
func (m *Mesh) unplugged(r *running, then time.Time) bool {
	return !r.wire.heardSince(then) && m.opts.Network.Interface(m.opts.Advertise.Addr().Unmap()).Down
}

// acked returns ErrRefused, unless a ping reply has already arrived.
func acked(asked <-chan error) error {
	select {
	case err := <-asked:
		if err == nil {
			return nil
		}
	default:
	}
	return ErrRefused
}

// maxTCPProbes is the maximum number of TCP dials per Reach.
const maxTCPProbes = 4

// probeTCP dials the TCP port and sends each result to outcome. It holds an accepted connection and redials when it
// closes, because an exiting process may accept one connection and refuse the next. Such a process may also reset or
// ignore a half-open connection. The kernel would wait a second to retry, so each dial times out after within.
func (r *running) probeTCP(ctx context.Context, addr netip.AddrPort, within time.Duration, outcome chan<- error) {
	for range maxTCPProbes {
		dialing, cancel := context.WithTimeout(ctx, within)
		c, err := r.wire.dial(dialing, addr)
		silent := err != nil && dialing.Err() != nil
		cancel()
		if !silent {
			outcome <- err
		}
		switch {
		case errors.Is(err, syscall.ECONNREFUSED), ctx.Err() != nil && err != nil:
			return
		case err != nil:
			continue
		}
		stop := context.AfterFunc(ctx, func() { _ = c.Close() })
		_, _ = c.Read(make([]byte, 1)) // no data is expected; returns when either side closes
		stop()
		_ = c.Close()
		if ctx.Err() != nil {
			return
		}
	}
}

// Probe checks, without joining, that gossip with node id at addr works in both directions. It listens as configured by
// o for the duration of one [Mesh.Reach] and returns that call's error. Probe needs the gossip key, so it must run
// after enrollment. Without the key, a node can only check that the TCP port is open.
func Probe(ctx context.Context, o Options, addr netip.AddrPort, id string) error {
	m, err := New(o)
	if err != nil {
		return fmt.Errorf("probe gossip: %w", err)
	}
	r, err := m.start()
	if err != nil {
		return fmt.Errorf("probe gossip: %w", err)
	}
	defer m.stop(r)
	m.run.Store(r)
	if err := m.Reach(ctx, id, addr); err != nil {
		return fmt.Errorf("probe gossip: %w", err)
	}
	return nil
}
