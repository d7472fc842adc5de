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
	// passKind is the first byte of a message that is to be passed on: the length of the receiver's
	// id follows, the id, and the message itself.
	passKind = 'p'
	// passTime bounds one message that is passed on, and maxPassed how many are at one time.
	passTime  = 3 * time.Second
	maxPassed = 16
)

// Send sends another node a message, by way of a third one if there is no other.
func (p *Paths) Send(ctx context.Context, id string, message []byte) error {
	by := p.Relay(id)
	if by == "" || len(id) > 255 {
		return p.opts.Mesh.Tell(ctx, id, message)
	}
	return p.opts.Mesh.Tell(ctx, by, slices.Concat([]byte{passKind, byte(len(id))}, []byte(id), message))
}

var errNotToPass = errors.New("not a message to pass on")

// Receive takes a message that Send or another node's Paths has written, and reports whether it is one.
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

// pass passes a message on. One that is lost is sent again by whoever wrote it.
func (p *Paths) pass(message []byte) {
	id, rest, err := passed(message)
	if err != nil {
		return
	}
	select {
	case p.passing <- struct{}{}:
	default:
		return
	}
	go func() {
		defer func() { <-p.passing }()
		ctx, cancel := context.WithTimeout(context.Background(), passTime)
		defer cancel()
		if err := p.opts.Mesh.Tell(ctx, id, rest); err != nil {
			p.opts.Logger.Debug("a message was not passed on", "node", id, "error", err)
		}
	}()
}

// passed reads a message that is to be passed on: only what instances answer is.
func passed(message []byte) (id string, rest []byte, err error) {
	if len(message) < 2 || message[0] != passKind {
		return "", nil, errNotToPass
	}
	end := 2 + int(message[1]) // of the id
	if len(message) <= end {
		return "", nil, errNotToPass
	}
	id, rest = string(message[2:end]), message[end:]
	if rest[0] != endpoints.Kind {
		return "", nil, errNotToPass
	}
	return id, rest, nil
}

const (
	// endpointKind is the first byte of a [endpointMessage], which follows as JSON.
	endpointKind = 'a'
	// endpointTimeout bounds one message, and maxEndpointMessage its length.
	endpointTimeout    = 3 * time.Second
	maxEndpointMessage = 300
)

// endpointMessage asks a node at which address it sees another one's tunnel, or answers that.
type endpointMessage struct {
	// From asks for Of; both are ids.
	From string `json:"from"`
	Of   string `json:"of"`
	// At is the zero value in a question.
	At netip.AddrPort `json:"at,omitzero"`
}

// requestEndpoints asks for the tunnels of these nodes who passes packets on to them now.
func (p *Paths) requestEndpoints(ctx context.Context, nodes []topology.Node) {
	for _, n := range nodes {
		if by := p.Relay(n.ID); by != "" {
			p.sendEndpointMessage(ctx, by, endpointMessage{From: p.opts.Self.ID, Of: n.ID})
		}
	}
}

func (p *Paths) sendEndpointMessage(ctx context.Context, to string, w endpointMessage) {
	message, err := json.Marshal(w)
	if err != nil { // it has only texts
		return
	}
	ctx, cancel := context.WithTimeout(ctx, endpointTimeout)
	defer cancel()
	if err := p.opts.Mesh.Tell(ctx, to, append([]byte{endpointKind}, message...)); err != nil {
		p.opts.Logger.Debug("another node's tunnel is not asked for", "node", to, "error", err)
	}
}

// onEndpointMessage takes a question or an answer. A question is answered to both nodes, since both have to
// send first.
func (p *Paths) onEndpointMessage(message []byte) {
	var w endpointMessage
	if len(message) > maxEndpointMessage || json.Unmarshal(message[1:], &w) != nil {
		return
	}
	if w.At.IsValid() {
		p.addCandidate(w.Of, w.At)
		return
	}
	select {
	case p.passing <- struct{}{}:
	default: // it is asked again
		return
	}
	go func() {
		defer func() { <-p.passing }()
		seen, err := p.observedEndpoints(w.From, w.Of)
		if err != nil || len(seen) < 2 {
			return
		}
		p.sendEndpointMessage(context.Background(), w.From, endpointMessage{From: w.From, Of: w.Of, At: seen[w.Of]})
		p.sendEndpointMessage(context.Background(), w.Of, endpointMessage{From: w.Of, Of: w.From, At: seen[w.From]})
	}()
}

// observedEndpoints has the addresses from which the tunnels of nodes reach this one.
func (p *Paths) observedEndpoints(ids ...string) (map[string]netip.AddrPort, error) {
	device, err := tunnel.Device(rules.Tunnel)
	if err != nil {
		return nil, err
	}
	plan, out := p.opts.Plan(), map[string]netip.AddrPort{}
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

// keyOf is a node's public key of WireGuard.
func keyOf(plan workload.ClusterNetwork, id string) []byte {
	for _, n := range plan.Nodes {
		if n.ID == id {
			return n.Key
		}
	}
	return nil
}
