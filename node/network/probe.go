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
	// Probe sends probes packets, probePause apart, and waits up to probeTime for the last reply.
	probes     = 10
	probePause = 20 * time.Millisecond
	probeTime  = time.Second
	// knockTime allows one SYN retransmission, and matches the mesh's timeout on a slow link.
	knockTime = 2 * time.Second
)

// Passage is the result of probing a tunnel.
type Passage struct {
	// RoundTrip is the shortest round-trip time, or 0 if there was no reply.
	RoundTrip time.Duration
	// Loss is the packet loss in percent.
	Loss int
}

// Probe measures the tunnel to the node with the given slot by sending a few packets.
func Probe(ctx context.Context, r topology.NetworkRange, slot int) Passage {
	return probe(ctx, netip.AddrPortFrom(r.Node(slot), NamesPort))
}

// Knock reports whether a node's kernel responds through the tunnel. The kernel accepts or refuses a connection
// regardless of the daemon's state.
func Knock(ctx context.Context, plan workload.ClusterNetwork, node string) bool {
	at := slices.IndexFunc(plan.Nodes, func(n workload.NetworkNode) bool { return n.ID == node })
	if at < 0 {
		return false
	}
	// Dialing from this address fails without the tunnel.
	dialer := net.Dialer{Timeout: knockTime, LocalAddr: &net.TCPAddr{IP: plan.Range.Node(plan.Slot).AsSlice()}}
	nameServer := netip.AddrPortFrom(plan.Range.Node(plan.Nodes[at].Slot), NamesPort)
	c, err := dialer.DialContext(ctx, "tcp", nameServer.String())
	if err != nil {
		return errors.Is(err, unix.ECONNREFUSED)
	}
	c.Close()
	return true
}

// probe queries a node's DNS server for the root name, which the server answers without forwarding.
func probe(ctx context.Context, to netip.AddrPort) Passage {
	root := dnsmessage.Question{Name: dnsmessage.MustNewName("."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}
	packet, err := (&dnsmessage.Message{Questions: []dnsmessage.Question{root}}).Pack()
	if err != nil {
		return Passage{Loss: 100}
	}
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "udp", to.String())
	if err != nil { // no route
		return Passage{Loss: 100}
	}
	defer c.Close()
	var sent []time.Time
	var trips []time.Duration
	answer := make([]byte, len(packet))
	for id := range probes {
		binary.BigEndian.PutUint16(packet, uint16(id))
		sent = append(sent, time.Now())
		_, _ = c.Write(packet) // a failed write counts as a lost packet
		wait := probePause
		if id == probes-1 {
			wait = probeTime
		}
		_ = c.SetReadDeadline(sent[id].Add(wait)) // the socket is open
		for len(trips) < probes {
			_, err := c.Read(answer)
			if errors.Is(err, unix.ECONNREFUSED) {
				// The kernel responds but the daemon is down; such ICMP errors are rate-limited.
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
