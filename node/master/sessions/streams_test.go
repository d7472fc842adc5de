package sessions

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// The caller stops waiting for a node that does not open its stream, and the late stream is refused.
func TestUnopenedStreamTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
		began := time.Now()
		if _, err := s.openStream(t.Context(), 1, streamproto.StreamRequest{}); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != openTimeout {
			t.Errorf("openStream = %v after %s, want a timeout after %s", err, time.Since(began), openTimeout)
		}
		if n := s.drain(); len(n) != 1 || n[0].Open == nil || n[0].Open.ID != 1 {
			t.Errorf("notices = %+v, want one that opens stream 1", n)
		}
		late, _ := stream.Pipe()
		if s.Accept(1, late) {
			t.Error("a late stream was taken")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := s.openStream(ctx, 2, streamproto.StreamRequest{}); !errors.Is(err, context.Canceled) {
			t.Errorf("given up: %v, want Canceled", err)
		}
		if len(s.opens.waiting)+len(s.opens.live) > 0 {
			t.Error("something is left")
		}
	})
}

// A session's streams are bounded, and end with it.
func TestStreamsAreBoundedAndCloseWithTheirSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
		var open []streamproto.Wire
		for id := range uint64(maxNodeStreams) {
			near, far := stream.Pipe()
			go func() {
				synctest.Wait()
				for !s.Accept(id, near) {
				}
			}()
			w, err := s.openStream(t.Context(), id, streamproto.StreamRequest{})
			if err != nil {
				t.Fatal(err)
			}
			s.drain()
			open = append(open, w, far)
		}
		if _, err := s.openStream(t.Context(), 100, streamproto.StreamRequest{}); !errors.Is(err, topology.ErrTooOften) {
			t.Errorf("one more: %v, want ErrTooOften", err)
		}
		_ = open[0].Close()
		if _, err := s.opens.expect(101); err != nil {
			t.Errorf("a place that is free again: %v", err)
		}
		s.opens.forget(101)
		ended := make(chan error, 1)
		go func() {
			_, err := s.openStream(t.Context(), 102, streamproto.StreamRequest{})
			ended <- err
		}()
		synctest.Wait()
		s.opens.end()
		if err := <-ended; !errors.Is(err, ErrNotAttached) {
			t.Errorf("the waiting caller got %v, want ErrNotAttached", err)
		}
		for i := 1; i < len(open); i += 2 {
			if _, err := open[i].Receive(); err == nil {
				t.Error("a stream stays open without its session")
			}
		}
		if _, err := s.openStream(t.Context(), 103, streamproto.StreamRequest{}); !errors.Is(err, ErrNotAttached) {
			t.Errorf("afterwards: %v, want ErrNotAttached", err)
		}
	})
}

// Relayed streams leave room for what masters ask each other.
func TestRelayedStreamsAreBounded(t *testing.T) {
	s := newStreams()
	var leave func()
	for range maxPeerStreams {
		var err error
		if leave, err = s.through("n-2"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.through("n-2"); !errors.Is(err, topology.ErrTooOften) {
		t.Errorf("one more: %v, want ErrTooOften", err)
	}
	if _, err := s.through("n-3"); err != nil {
		t.Errorf("another master: %v", err)
	}
	leave()
	leave()
	if _, err := s.through("n-2"); err != nil {
		t.Errorf("a place that is free again: %v", err)
	}
	for range maxStreams {
		if _, err := s.enter(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.enter(); !errors.Is(err, topology.ErrTooOften) {
		t.Errorf("one more of all: %v, want ErrTooOften", err)
	}
}
