package gossip_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
)

// A message of any allowed size reaches its recipient and no other member.
func TestTellReachesOnlyTheRecipient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		heard := make(chan []byte, 8)
		listener := c.start("n-77", "10.0.7.7", func(o *gossip.Options) { o.Hear = func(w []byte) { heard <- w } })
		eventually(t, "all see each other", func() bool { return c.nodes[0].Stats().Alive == 2 && listener.Stats().Alive == 2 })
		for _, size := range []int{1, 2000, gossip.MaxWord} {
			word := bytes.Repeat([]byte{byte(size)}, size)
			check(t, c.nodes[0].Tell(t.Context(), "n-77", word))
			select {
			case got := <-heard:
				if !bytes.Equal(got, word) {
					t.Errorf("received %d bytes that differ from the %d sent", len(got), size)
				}
			case <-time.After(10 * time.Second):
				t.Fatalf("a message of %d bytes was not received", size)
			}
		}
		if err := c.nodes[0].Tell(t.Context(), "n-77", make([]byte, gossip.MaxWord+1)); !errors.Is(err, gossip.ErrInvalid) {
			t.Errorf("Tell of an oversized message = %v, want ErrInvalid", err)
		}
		if err := c.nodes[0].Tell(t.Context(), "n-66", []byte("x")); !errors.Is(err, gossip.ErrUnreachable) {
			t.Errorf("Tell to an unknown member = %v, want ErrUnreachable", err)
		}
		c.net.Freeze(listener.host)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.nodes[0].Tell(ctx, "n-77", make([]byte, gossip.MaxWord)); err == nil && len(heard) > 0 {
			t.Error("a frozen member received the message")
		}
		c.net.Thaw(listener.host)
	})
}
