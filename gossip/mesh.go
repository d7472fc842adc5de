package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// ErrNotRunning means that the mesh is not ready yet, has stopped, or was started twice.
var ErrNotRunning = errors.New("gossip mesh is not running")

const (
	// leaveLimit is the timeout for broadcasting a leave. It covers one gossip round in every profile.
	leaveLimit = 600 * time.Millisecond
	// noteAhead is the maximum head start of the farewell over memberlist's leave, which looks like a failure.
	noteAhead = 100 * time.Millisecond
	// announceLimit is how long to wait for new meta to be broadcast. The broadcast continues afterward.
	announceLimit = 200 * time.Millisecond
)

// Mesh is this node's membership in the gossip mesh. Its methods are safe for concurrent use before, during and after
// Run.
type Mesh struct {
	opts     Options
	tune     tuning
	box      box
	view     *view
	detector *failureDetector
	observer *observer
	requests *requests
	links    links
	activity *activity
	ready    chan struct{}
	began    atomic.Bool
	run      atomic.Pointer[running]

	metaChanged chan struct{}   // capacity 1
	redialNow   chan struct{}   // capacity 1
	conflicts   chan idConflict // sends are dropped when full, because gossip repeats them
	dials       atomic.Uint64
	rejoins     atomic.Uint64

	mu      sync.Mutex // guards the fields below
	keyring Keyring
	ring    *memberlist.Keyring // nil while not running
	meta    Meta
	rawMeta []byte
	peers   []netip.AddrPort
	claims  map[netip.AddrPort]time.Time // new addresses of moved nodes, and until when to dial them
}

// running holds the state that exists only during Run.
type running struct {
	list       *memberlist.Memberlist
	log        *log.Logger // memberlist's logger
	wire       *transport
	notes      *memberlist.TransmitLimitedQueue
	relays     relays
	update     func(wait time.Duration) error // makes list advertise the latest meta
	advertised func() bool                    // reports whether list advertises the latest meta

	mu    sync.Mutex
	ended bool
	wg    sync.WaitGroup // calls that use list
}

// begin reports whether the mesh is running. If it is, shutdown waits until the caller calls end.
func (r *running) begin() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ended {
		r.wg.Add(1)
	}
	return !r.ended
}

func (r *running) end() { r.wg.Done() }

// New validates the options and returns a mesh. It opens no sockets and starts no goroutines.
func New(o Options) (*Mesh, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	raw, err := o.Meta.Encode()
	if err != nil {
		return nil, err
	}
	m := &Mesh{
		opts: o, tune: o.Profile.tuning(), view: newView(o.ID), requests: newRequests(), activity: newActivity(),
		links:       links{wake: make(chan struct{}, 1)},
		ready:       make(chan struct{}),
		metaChanged: make(chan struct{}, 1),
		redialNow:   make(chan struct{}, 1),
		conflicts:   make(chan idConflict, 8),
		keyring:     o.Keyring, meta: o.Meta, rawMeta: raw,
		claims: map[netip.AddrPort]time.Time{},
	}
	m.detector = newFailureDetector(m)
	m.observer = newObserver(m)
	m.view.stalled = m.detector.recentlyStalled
	return m, m.SetPeers(o.Peers)
}

// Ready returns a channel that is closed once the mesh is listening. Members are discovered after that.
func (m *Mesh) Ready() <-chan struct{} { return m.ready }

// Addr returns the advertised address. After Ready, it includes the actual port.
func (m *Mesh) Addr() netip.AddrPort {
	if r := m.run.Load(); r != nil {
		return r.wire.advertise
	}
	return plain(m.opts.Advertise)
}

// Members returns the other nodes, sorted by ID: all live ones, and up to 128 that are lost or have left.
func (m *Mesh) Members() []Member { return m.view.list() }

func (m *Mesh) self() Member {
	return Member{ID: m.opts.ID, Addr: m.Addr(), Meta: m.Meta(), State: Alive}
}

// raw returns a node's encoded meta.
func (m *Mesh) raw(id string) []byte {
	if id != m.opts.ID {
		return m.view.raw(id)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rawMeta
}

// Meta returns this node's metadata.
func (m *Mesh) Meta() Meta {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.meta
}

// SetMeta updates and advertises this node's metadata. It leaves Instance and Profile unchanged.
func (m *Mesh) SetMeta(meta Meta) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	meta.Instance = m.meta.Instance
	meta.Profile = m.meta.Profile
	raw, err := meta.encode(m.links.all())
	if err != nil {
		return fmt.Errorf("set gossip meta: %w", err)
	}
	if meta != m.meta {
		m.meta = meta
		m.rawMeta = raw
		wake(m.metaChanged)
		wake(m.view.turned)
	}
	return nil
}

// SetPeers replaces the known member addresses. The mesh dials each address that has no live member, immediately and
// then every second.
func (m *Mesh) SetPeers(peers []netip.AddrPort) error {
	if err := checkPeers(peers); err != nil {
		return fmt.Errorf("set gossip peers: %w", err)
	}
	next := make([]netip.AddrPort, len(peers))
	for i, p := range peers {
		next[i] = plain(p)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers = next
	wake(m.view.changed)
	return nil
}

// Keys returns the current keyring.
func (m *Mesh) Keys() Keyring {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Keyring{Primary: m.keyring.Primary, Others: slices.Clone(m.keyring.Others)}
}

// SetKeys replaces the keyring without a restart. Keys that are not in r stop working immediately.
func (m *Mesh) SetKeys(r Keyring) error {
	if err := r.Validate(); err != nil {
		return fmt.Errorf("set gossip keys: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ring != nil {
		if err := errors.Join(r.install(m.ring), m.box.set(r)); err != nil {
			return fmt.Errorf("set gossip keys: %w", err)
		}
	}
	m.keyring = Keyring{Primary: r.Primary, Others: slices.Clone(r.Others)}
	wake(m.redialNow) // peers with a different key may be reachable now
	return nil
}

// Run joins the mesh and runs until ctx is done. It then leaves gracefully within 0.7s, closes its sockets and returns
// nil. Run returns an error only if it cannot listen, in which case it may be called again, or if it has already run.
//
// memberlist provides no way to wait for its goroutines, so some may outlive Run. Its readers exit immediately, but a
// probe in progress sleeps for up to 3 probe intervals (lan 3s, wifi 4.5s, wan 6s), without sending, logging or
// publishing anything. Goroutine leak checks must wait that long.
func (m *Mesh) Run(ctx context.Context) error {
	if !m.began.CompareAndSwap(false, true) {
		return fmt.Errorf("run gossip mesh again: %w: create a new mesh", ErrNotRunning)
	}
	r, err := m.start()
	if err != nil {
		m.began.Store(false)
		return fmt.Errorf("start gossip as %s: %w", m.opts.ID, err)
	}
	m.run.Store(r)
	close(m.ready)
	m.opts.Logger.Info("gossip started", "addr", m.Addr(), "profile", m.opts.Profile)

	var wg sync.WaitGroup
	wg.Go(func() { m.announce(ctx, r) })
	wg.Go(func() { m.resolveIDConflicts(ctx) })
	wg.Go(func() { m.detector.run(ctx, r) })
	wg.Go(func() { m.observer.run(ctx) })
	wg.Go(func() { m.watchLinks(ctx, r) })
	wg.Go(func() { m.pushPull(ctx, r) })
	m.redial(ctx, r)
	wg.Wait()
	m.stop(r)
	return nil
}

func (m *Mesh) start() (*running, error) {
	ring, err := m.openRing()
	if err != nil {
		return nil, err
	}
	wire, err := listen(m.opts, &m.box, m.handleDatagram)
	if err != nil {
		return nil, err
	}
	r := &running{
		wire:   wire,
		relays: relays{now: map[uint64]struct{}{}},
		notes:  &memberlist.TransmitLimitedQueue{RetransmitMult: retransmit, NumNodes: m.view.population},
	}
	d := &delegate{m: m, wire: wire, notes: r.notes}
	c := m.tune.config()
	c.Name = m.opts.ID
	c.Transport = wire
	c.Keyring = ring
	c.BindPort = int(wire.advertise.Port())
	c.AdvertisePort = int(wire.advertise.Port())
	r.log = newLibraryLog(m.opts.Logger)
	c.Logger = r.log
	c.Delegate = d
	c.Events = d
	c.Conflict = d
	c.Ping = d
	if r.list, err = memberlist.Create(c); err != nil {
		return nil, errors.Join(err, wire.Shutdown())
	}
	r.update = r.list.UpdateNode
	r.advertised = d.advertised
	return r, nil
}

// openRing creates memberlist's keyring, which SetKeys updates from then on.
func (m *Mesh) openRing() (*memberlist.Keyring, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	ring, err := memberlist.NewKeyring(nil, bytes.Clone(m.keyring.Primary[:]))
	if err != nil {
		return nil, err
	}
	m.ring = ring
	return ring, errors.Join(m.keyring.install(ring), m.box.set(m.keyring))
}

// announce sends the new meta whenever it changes.
func (m *Mesh) announce(ctx context.Context, r *running) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.metaChanged:
		}
		// Retry, because memberlist drops an update that races with refuting this node's death.
		for done := false; !done && ctx.Err() == nil; done = r.advertised() {
			if err := r.update(announceLimit); err != nil {
				m.opts.Logger.Debug("gossip: new meta is still being sent", "error", err)
			}
		}
	}
}

// stop leaves the mesh and shuts it down. It does not wait for memberlist's last probe, which could take seconds. That
// probe is harmless, because the view, the sockets and the log are closed by then.
func (m *Mesh) stop(r *running) {
	m.announceLeave(r)
	if err := r.list.Leave(leaveLimit); err != nil {
		m.opts.Logger.Debug("gossip: leave was not broadcast to all members", "error", err)
	}
	m.mu.Lock()
	m.ring = nil
	m.mu.Unlock()
	m.view.close()
	if err := r.list.Shutdown(); err != nil {
		m.opts.Logger.Debug("gossip: shutdown", "error", err)
	}
	r.log.SetOutput(io.Discard)
	r.mu.Lock()
	r.ended = true
	r.mu.Unlock()
	r.wg.Wait()
}

// announceLeave notifies all live members that this instance is leaving. In memberlist's callbacks, its own leave
// message is indistinguishable from a failure.
func (m *Mesh) announceLeave(r *running) {
	note := encodeNote([]farewell{{m.opts.ID, m.Meta().Instance}})
	alive := m.view.some(func(e *entry) bool { return e.State == Alive })
	for _, o := range alive {
		// The broadcast below makes up for lost packets.
		_ = r.list.SendToAddress(memberlist.Address{Addr: o.Addr.String(), Name: o.ID}, note)
	}
	if len(alive) > 0 {
		r.notes.QueueBroadcast(broadcast{name: m.opts.ID, msg: note})
		<-time.After(min(m.tune.gossip, noteAhead)) // let the note arrive before memberlist's leave
	}
}

// Stats holds the mesh's metrics since Run. Byte counts are of encrypted data, excluding IP, UDP and TCP headers.
type Stats struct {
	Alive, Lost, Left int // other members by state; a suspect is Alive

	// Health is memberlist's local health score, from 0 (healthy) to 2. A higher score slows this node's probes.
	Health int

	BytesIn, BytesOut uint64 // of packets and streams

	Dials   uint64 // dials of addresses without a live member
	Rejoins uint64 // dials that completed a state exchange
}

// Stats returns the current metrics. They are all zero before Run.
func (m *Mesh) Stats() Stats {
	count := map[State]int{}
	for _, o := range m.view.list() {
		count[o.State]++
	}
	s := Stats{
		Alive:   count[Alive],
		Lost:    count[Lost],
		Left:    count[Left],
		Dials:   m.dials.Load(),
		Rejoins: m.rejoins.Load(),
	}
	if r := m.run.Load(); r != nil {
		s.Health = r.list.GetHealthScore()
		s.BytesIn = r.wire.bytesIn.Load()
		s.BytesOut = r.wire.bytesOut.Load()
	}
	return s
}
