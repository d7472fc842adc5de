package network

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"piccolo.io/piccolo/node/network/ports"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestTakenPortsHaveStableOrder: if another program holds a port for both TCP and UDP, the order is always the same.
// Otherwise the alert would keep changing and being written.
func TestTakenPortsHaveStableOrder(t *testing.T) {
	var tcp net.Listener
	var udp net.PacketConn
	err := errors.New("not tried")
	for n := 0; err != nil; n++ { // another process may have the other port of that number
		if n == 100 {
			t.Fatal(err)
		}
		if tcp, err = net.Listen("tcp4", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		defer tcp.Close()
		udp, err = net.ListenPacket("udp4", tcp.Addr().String())
	}
	defer udp.Close()
	port := tcp.Addr().(*net.TCPAddr).Port
	var reported []ports.Port
	k := &kernel{ports: ports.New(slog.New(slog.DiscardHandler)), opts: Options{OnPortsTaken: func(taken []ports.Port) { reported = taken }}}
	defer k.ports.Close()
	s := rules.State{Network: workload.ClusterNetwork{Range: topology.NetworkRanges()[0], Slot: 1, Services: []workload.NetworkService{{
		Ports: []workload.PublishedPort{{HostPort: port, Protocol: "udp"}, {HostPort: port, Protocol: "tcp"}}, Endpoints: []workload.Endpoint{{}},
	}}}}
	k.publish(s)
	for range 30 {
		if k.publish(s); len(reported) != 2 || reported[0].Protocol != "tcp" {
			t.Fatalf("taken ports = %v, want two, with TCP first", reported)
		}
	}
}
