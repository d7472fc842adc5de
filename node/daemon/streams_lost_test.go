package daemon_test

import (
	"context"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// Whichever master is asked, the node's stream
// comes from the one that it is attached to.
func TestStreamsAreRelayedBetweenMasters(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	second := c.AddMaster("second")
	c.WaitStatus(second, topology.StatusReady)
	id := instance(t, c.Node(1), "shop", "web", 1, 1, "one")
	own := instance(t, second, "shop", "web", 2, 2, "two")
	conn := overTLS(t, c, second)
	seen(t, second, "sub-1", "second")
	seen(t, c.Master(), "sub-1", "second")
	for _, at := range []*client.HTTP{conn, overTLS(t, c, c.Master())} {
		got, err := appLogs(t, at, "shop", "", all)
		if ok(t, err); strings.Join(got, ",") != "sub-1 web stdout one,second web stdout two" {
			t.Errorf("log lines = %v, want one from sub-1 and two from second", got)
		}
		execution(t, at, c.Node(1), id)
		execution(t, at, second, own)
	}
	streamBounds(t, second.API(), c.Node(1), id) // over TLS, one address has fewer connections
	stalled(t, conn, c.Node(1), id)
}

// Clients that read or wait are notified of the loss, and the other nodes' logs
// continue.
func TestStreamsReportALostNode(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	conn := c.Master().API()
	id := instance(t, c.Node(1), "shop", "web", 1, 1, "one")
	other := instance(t, c.Node(2), "shop", "web", 2, 2, "two")
	seen(t, c.Master(), "sub-1", "sub-2")
	r := all
	r.Follow = true
	f := follow(t, func(ctx context.Context, d func(streamproto.LogLine) error) error {
		_, err := conn.AppLogs(ctx, "shop", "", r, d)
		return err
	})
	f.wait(t, "one")
	f.wait(t, "two")
	hanging := make(chan error, 1)
	go func() {
		_, _, err := run(bounded(t), conn, "sub-1", streamproto.ExecRequest{Container: id, Command: []string{"hang"}}, "")
		hanging <- err
	}()
	waitStreams(t, c.Node(1), 2)
	c.Node(1).Kill()
	if err := <-hanging; api.Classify(err).Kind != api.KindUnavailable {
		t.Errorf("the command: %v", err)
	}
	if l := f.wait(t, "lost"); l.Stream != streamproto.FromPiccolo || l.NodeName != "sub-1" {
		t.Errorf("line = %+v, want Piccolo's notice about sub-1", l)
	}
	c.Node(2).Talk.Write(other, line(3, "three"))
	f.wait(t, "three")
	c.Node(1).Restart()
	c.Node(1).Talk.Write(id, line(4, "four"))
	f.wait(t, "four")
	late := instance(t, c.Node(2), "shop", "web", 3, 5, "five")
	if l := f.wait(t, "five"); l.Slot != 3 || late == "" {
		t.Errorf("line = %+v, want it from the late container in slot 3", l)
	}
	f.mu.Lock()
	ones := 0
	for _, l := range f.lines {
		if l.Text == "one" {
			ones++
		}
	}
	f.mu.Unlock()
	if ones != 1 {
		t.Errorf("the first line came %d times", ones)
	}
	f.stop()
	<-f.ended
	for _, n := range []*nodetest.Node{c.Node(1), c.Node(2)} {
		waitStreams(t, n, 0)
	}
}

// A node that sends no lines delays an app's log only until a timeout.
func TestSilentNodeDoesNotBlockLogs(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	conn := c.Master().API()
	instance(t, c.Node(1), "shop", "web", 1, 1, "one")
	instance(t, c.Master(), "shop", "db", 1, 2, "two")
	seen(t, c.Master(), "sub-1", "main")
	c.Node(1).Talk.Silence()
	got, err := appLogs(t, conn, "shop", "", all)
	if ok(t, err); len(got) != 2 || !strings.HasPrefix(got[0], "sub-1 web piccolo ") || got[1] != "main db stdout two" {
		t.Errorf("log lines = %q, want Piccolo's notice about sub-1, then the line of db", got)
	}
	waitStreams(t, c.Node(1), 0)
}
