package rpc_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"piccolo.io/piccolo/node/api/piccolov1"
)

// TestSilentStreamsAreClosed checks that an unauthenticated stream is refused at once, and a node's if it sends
// nothing.
func TestSilentStreamsAreClosed(t *testing.T) {
	t.Parallel()
	m := serve(t)
	stranger, err := dial(t, m, nil).Attach(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stranger.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a stranger: %v", err)
	}
	began := time.Now()
	node, err := dial(t, m, m.board).Attach(bounded(t))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := node.Recv(); status.Code(err) != codes.InvalidArgument {
		t.Errorf("a node without a word: %v after %s", err, time.Since(began))
	}
}

// TestCallsNeedTheirSession checks that a node's calls are accepted only on the connection of its session.
func TestCallsNeedTheirSession(t *testing.T) {
	t.Parallel()
	m := serve(t)
	beat := &piccolov1.HeartbeatRequest{NodeId: m.board.ID}
	m.Must(second(attach(t, m).Heartbeat(bounded(t), beat)))
	_, err := dial(t, m, m.board).Heartbeat(bounded(t), beat)
	if what, _ := reason(err); what != piccolov1.ReasonIdentityInUse {
		t.Errorf("on another connection: %v", err)
	}
}
