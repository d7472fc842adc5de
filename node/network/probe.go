package network

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// probes are sent to a node, one each probePause; the last answer may take probeTime.
	probes     = 10
	probePause = 20 * time.Millisecond
	probeTime  = time.Second
	// knockTime lets the kernel repeat a lost SYN once, and is as long as the mesh waits on a slow link.
	knockTime = 2 * time.Second
)

// Passage is how packets pass through the tunnel.
type Passage struct {
	// RoundTrip is the shortest; 0 where nothing came back.
	RoundTrip time.Duration
	// Loss is the share of packets without an answer, in percent.
	Loss int
}

// Probe sends a few packets through the tunnel to the node of a slot.
func Probe(ctx context.Context, r topology.NetworkRange, slot int) Passage {
	return probe(ctx, netip.AddrPortFrom(r.Node(slot), NamesPort))
}

// Knock reports whether a node's kernel answers through the tunnel. It accepts or refuses a
// connection whatever state the daemon is in.
func Knock(ctx context.Context, plan workload.ClusterNetwork, node string) bool {
	at := slices.IndexFunc(plan.Nodes, func(n workload.NetworkNode) bool { return n.ID == node })
	if at < 0 {
		return false
	}
	dialer := net.Dialer{Timeout: knockTime, LocalAddr: &net.TCPAddr{IP: plan.Range.Node(plan.Slot).AsSlice()}} // fails without the tunnel
	c, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(plan.Range.Node(plan.Nodes[at].Slot), NamesPort).String())
	if err != nil {
		return errors.Is(err, unix.ECONNREFUSED)
	}
	c.Close()
	return true
}

// probe asks a server of names for the root, which it does not know and has nobody asked for.
func probe(ctx context.Context, to netip.AddrPort) Passage {
	root := dnsmessage.Question{Name: dnsmessage.MustNewName("."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	packet, err := (&dnsmessage.Message{Questions: []dnsmessage.Question{root}}).Pack()
	if err != nil {
		return Passage{Loss: 100}
	}
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "udp", to.String())
	if err != nil { // there is no way to it
		return Passage{Loss: 100}
	}
	defer c.Close()
	var sent []time.Time
	var trips []time.Duration
	answer := make([]byte, len(packet))
	for id := range probes {
		binary.BigEndian.PutUint16(packet, uint16(id))
		sent = append(sent, time.Now())
		_, _ = c.Write(packet) // one that fails is lost, too
		wait := probePause
		if id == probes-1 {
			wait = probeTime
		}
		_ = c.SetReadDeadline(sent[id].Add(wait)) // it is open
		for len(trips) < probes {
			_, err := c.Read(answer)
			if errors.Is(err, unix.ECONNREFUSED) { // its kernel says that no piccolo runs there, and says so seldom
				return Passage{RoundTrip: time.Since(sent[id])}
			}
			if err != nil {
				break
			}
			if of := int(binary.BigEndian.Uint16(answer)); of < len(sent) {
				trips = append(trips, time.Since(sent[of]))
			}
		}
	}
	if len(trips) == 0 {
		return Passage{Loss: 100}
	}
	return Passage{RoundTrip: slices.Min(trips), Loss: 100 * (probes - len(trips)) / probes}
}
