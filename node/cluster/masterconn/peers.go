package masterconn

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// Listener receives presence updates from the other masters.
type Listener interface {
	TakePresence(master string, p workload.Presence)
	LosePresence(master string)
}

// Peers maintains this master's connections to the other masters.
type Peers struct {
	links  *Links
	status func(context.Context, *client.Agent) error
	clocks func(context.Context, *client.Agent)
	// fresh signals that masters has changed. Capacity 1.
	fresh chan struct{}

	mu      sync.Mutex
	masters map[string]string // API addresses by node ID
	open    map[string]*client.Agent
	heard   map[string]time.Time // last contact with each disconnected master
}

// NewPeers returns a Peers. It does not connect. status checks a newly connected master and returns an error if it must
// not be followed. clocks compares clocks with a followed master until its context is done.
func NewPeers(
	links *Links, status func(context.Context, *client.Agent) error, clocks func(context.Context, *client.Agent),
) *Peers {
	return &Peers{
		links:   links,
		status:  status,
		clocks:  clocks,
		fresh:   make(chan struct{}, 1),
		masters: map[string]string{},
		open:    map[string]*client.Agent{},
		heard:   map[string]time.Time{},
	}
}

// SetMasters updates the set of masters from a view.
func (p *Peers) SetMasters(v workload.View) {
	masters := map[string]string{}
	for _, n := range v.Nodes {
		otherMaster := n.Role == topology.RoleMaster && n.ID != p.links.opts.Member.ID
		member := n.Status != topology.StatusPending && n.Status != topology.StatusTerminating
		if otherMaster && member && n.APIPort > 0 {
			masters[n.ID] = workload.HostPort(n.IP, n.APIPort)
		}
	}
	p.mu.Lock()
	changed := !maps.Equal(masters, p.masters)
	p.masters = masters
	p.mu.Unlock()
	if changed {
		wake.Up(p.fresh)
	}
}

// Run follows every other master until ctx is done.
func (p *Peers) Run(ctx context.Context, to Listener) error {
	type link struct {
		address string
		stop    func()
	}
	links := map[string]link{}
	for {
		p.mu.Lock()
		masters := maps.Clone(p.masters)
		p.mu.Unlock()
		for id, l := range links {
			if masters[id] != l.address {
				l.stop() // wait, or its final LosePresence would undo updates from the new address
				delete(links, id)
			}
		}
		for _, id := range slices.Sorted(maps.Keys(masters)) {
			if _, ok := links[id]; ok {
				continue
			}
			linkCtx, cancel := context.WithCancel(ctx)
			var followed sync.WaitGroup
			followed.Go(func() { p.follow(linkCtx, id, masters[id], to) })
			links[id] = link{masters[id], func() { cancel(); followed.Wait() }}
		}
		select {
		case <-p.fresh:
		case <-ctx.Done():
			for _, l := range links {
				l.stop()
			}
			return nil
		}
	}
}

// follow keeps reconnecting to one master until ctx is done.
func (p *Peers) follow(ctx context.Context, id, address string, to Listener) {
	pause := backoff.NewExponentialBackOff()
	pause.InitialInterval = 100 * time.Millisecond
	pause.MaxInterval = 2 * time.Second
	for {
		began := time.Now()
		err := p.once(ctx, id, address, to)
		to.LosePresence(id)
		if ctx.Err() != nil {
			return
		}
		p.links.opts.Logger.Debug("no connection to another master", "master", id, "address", address, "error", err)
		if time.Since(began) > pause.MaxInterval {
			pause.Reset()
		}
		if !wake.Sleep(ctx, pause.NextBackOff()) {
			return
		}
	}
}

func (p *Peers) once(ctx context.Context, id, address string, to Listener) (err error) {
	dialCtx, cancel := context.WithTimeout(ctx, CallTimeout)
	link, err := p.links.Dial(dialCtx, address)
	cancel()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, link.Close()) }()
	if err := p.status(ctx, link); err != nil {
		return err
	}
	p.mu.Lock()
	p.open[id] = link
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.open, id)
		p.heard[id] = time.Now().Add(-link.Silence())
	}()
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel = context.WithCancel(ctx)
	defer cancel()
	all.Go(func() { p.clocks(ctx, link) })
	return link.FollowPresence(ctx, func(x workload.Presence) { to.TakePresence(id, x) })
}

// LastHeard returns the time of the last contact with a master (zero if none) and whether it is responding now.
func (p *Peers) LastHeard(id string) (at time.Time, now bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if link := p.open[id]; link != nil {
		silence := link.Silence()
		return time.Now().Add(-silence), silence < silenceLimit
	}
	return p.heard[id], false
}

// RelayStream opens a stream to a node through the master that it is attached to.
func (p *Peers) RelayStream(
	ctx context.Context, master, node string, r streamproto.StreamRequest,
) (streamproto.Wire, error) {
	p.mu.Lock()
	link := p.open[master]
	p.mu.Unlock()
	if link == nil {
		return nil, api.Interruptedf("cannot reach node %s: its master %s is unreachable", node, master)
	}
	return link.RelayStream(ctx, node, r)
}

// Inquire queries a node through the master that it is attached to.
func (p *Peers) Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error) {
	p.mu.Lock()
	link := p.open[master]
	p.mu.Unlock()
	if link == nil {
		return nil, fmt.Errorf("cannot query node %s: its master %s is unreachable", q.Node, master)
	}
	return link.Inquire(ctx, q)
}
