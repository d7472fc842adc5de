package paths

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/network/tunnel"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// passKind is the first byte of a message to relay. It is followed by the length of the recipient's ID, the ID, and
	// the message itself.
	passKind = 'p'
	// passTime is the timeout for relaying one message, and maxPassed limits concurrent relays.
	passTime  = 3 * time.Second
	maxPassed = 16
)

// Send sends a message to another node, through a relay if there is no direct link.
func (p *Paths) Send(ctx context.Context, id string, message []byte) error {
	by := p.Relay(id)
	if by == "" || len(id) > 255 {
		return p.opts.Mesh.Tell(ctx, id, message)
	}
	p.mu.Lock()
	if !slices.Contains(p.relayed, id) {
		p.relayed = append(p.relayed, id)
	}
	p.mu.Unlock()
	return p.opts.Mesh.Tell(ctx, by, slices.Concat([]byte{passKind, byte(len(id))}, []byte(id), message))
}

// Relayed returns the nodes to which Send has used a relay since the last call. A relay does not confirm delivery, so
// those messages should be sent again when a link has changed.
func (p *Paths) Relayed() (nodes []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	nodes = p.relayed
	p.relayed = nil
	return nodes
}

var errInvalidRelay = errors.New("invalid relay message")

// Receive handles a message from another node's Paths. It returns false for any other kind of message.
func (p *Paths) Receive(message []byte) bool {
	switch {
	case len(message) > 0 && message[0] == passKind:
		p.pass(message)
	case len(message) > 0 && message[0] == endpointKind:
		p.onEndpointMessage(message)
	default:
		return false
	}
	return true
}

// pass relays a message. See Relayed for one that is dropped.
func (p *Paths) pass(message []byte) {
	id, rest, err := passed(message)
	if err != nil {
		return
	}
	p.spawn(func() {
		ctx, cancel := context.WithTimeout(context.Background(), passTime)
		defer cancel()
		if err := p.opts.Mesh.Tell(ctx, id, rest); err != nil {
			p.opts.Logger.Debug("cannot relay message", "node", id, "error", err)
		}
	})
}

// spawn runs f in a new goroutine, unless maxPassed are already running.
func (p *Paths) spawn(f func()) {
	select {
	case p.passing <- struct{}{}:
		go func() {
			defer func() { <-p.passing }()
			f()
		}()
	default:
	}
}

// passed parses a message to relay. Only endpoint reports may be relayed.
func passed(message []byte) (id string, rest []byte, err error) {
	if len(message) < 2 || message[0] != passKind {
		return "", nil, errInvalidRelay
	}
	end := 2 + int(message[1]) // end of the ID
	if len(message) <= end {
		return "", nil, errInvalidRelay
	}
	id = string(message[2:end])
	rest = message[end:]
	if rest[0] != endpoints.Kind {
		return "", nil, errInvalidRelay
	}
	return id, rest, nil
}

const (
	// endpointKind is the first byte of an [endpointMessage], which follows as JSON.
	endpointKind = 'a'
	// endpointTimeout is the timeout for one message, and maxEndpointMessage its size limit.
	endpointTimeout    = 3 * time.Second
	maxEndpointMessage = 300
)

// endpointMessage is a request for the address at which a node sees another node's tunnel, or the response.
type endpointMessage struct {
	// From is the ID of the requesting node, and Of the ID of the node to look up.
	From string `json:"from"`
	Of   string `json:"of"`
	// At is the zero value in a request.
	At netip.AddrPort `json:"at,omitzero"`
}

// requestEndpoints asks each node's current relay for that node's tunnel address.
func (p *Paths) requestEndpoints(ctx context.Context, nodes []topology.Node) {
	for _, n := range nodes {
		if by := p.Relay(n.ID); by != "" {
			p.sendEndpointMessage(ctx, by, endpointMessage{From: p.opts.Self.ID, Of: n.ID})
		}
	}
}

func (p *Paths) sendEndpointMessage(ctx context.Context, to string, w endpointMessage) {
	message, err := json.Marshal(w)
	if err != nil { // cannot happen: all fields are text
		return
	}
	ctx, cancel := context.WithTimeout(ctx, endpointTimeout)
	defer cancel()
	if err := p.opts.Mesh.Tell(ctx, to, append([]byte{endpointKind}, message...)); err != nil {
		p.opts.Logger.Debug("cannot send tunnel address message", "node", to, "error", err)
	}
}

// onEndpointMessage handles a request or a response. A request is answered to both nodes, since each must send first to
// open its NAT.
func (p *Paths) onEndpointMessage(message []byte) {
	var w endpointMessage
	if len(message) > maxEndpointMessage || json.Unmarshal(message[1:], &w) != nil {
		return
	}
	if w.At.IsValid() {
		p.addCandidate(w.Of, w.At)
		return
	}
	p.spawn(func() {
		seen, err := p.observedEndpoints(w.From, w.Of)
		if err != nil || len(seen) < 2 {
			return
		}
		p.sendEndpointMessage(context.Background(), w.From, endpointMessage{From: w.From, Of: w.Of, At: seen[w.Of]})
		p.sendEndpointMessage(context.Background(), w.Of, endpointMessage{From: w.Of, Of: w.From, At: seen[w.From]})
	})
}

// observedEndpoints returns the source addresses of the given nodes' tunnels as this node sees them.
func (p *Paths) observedEndpoints(ids ...string) (map[string]netip.AddrPort, error) {
	device, err := tunnel.Device(rules.Tunnel)
	if err != nil {
		return nil, err
	}
	plan := p.opts.Plan()
	out := map[string]netip.AddrPort{}
	for _, p := range device.Peers {
		for _, id := range ids {
			if p.Endpoint != nil && string(p.PublicKey[:]) == string(keyOf(plan, id)) {
				out[id] = plain(p.Endpoint.AddrPort())
			}
		}
	}
	return out, nil
}

func plain(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()) }

// keyOf returns a node's WireGuard public key.
func keyOf(plan workload.ClusterNetwork, id string) []byte {
	for _, n := range plan.Nodes {
		if n.ID == id {
			return n.Key
		}
	}
	return nil
}
