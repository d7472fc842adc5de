package network

import (
	"net"
	"net/netip"
	"testing"
)

// TestProbeDetectsLostAnswers: a server that answers every other question.
func TestProbeDetectsLostAnswers(t *testing.T) {
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	to := netip.MustParseAddrPort(c.LocalAddr().String())
	done := make(chan struct{})
	go func() {
		defer close(done)
		packet := make([]byte, 512)
		for n := 0; ; n++ {
			size, from, err := c.ReadFrom(packet)
			if err != nil {
				return
			}
			if n%2 == 0 {
				_, _ = c.WriteTo(packet[:size], from)
			}
		}
	}()
	if got := probe(t.Context(), to); got.Loss != 50 || got.RoundTrip == 0 {
		t.Errorf("half of the answers are missing, and the probe says %+v", got)
	}
	c.Close()
	<-done
	if got := probe(t.Context(), to); got.Loss != 0 || got.RoundTrip == 0 {
		t.Errorf("unexpected result of probing a closed port: %+v", got)
	}
}
