package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

func TestRemovedNodeRejoinsOnlyAfterAReset(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	sub := c.Node(1)
	if silentPort(sub) == nil {
		t.Fatal("gossip does not listen on a member")
	}
	_, err := c.Master().API().RemoveNode(bounded(t), "sub-1")
	ok(t, err)
	eventually(t, "the record goes", func() error {
		var e *api.Error
		if n, err := c.Record(sub); !errors.As(err, &e) || e.Kind != api.KindNotFound {
			return fmt.Errorf("status %s and error %w, want the node not to be found", n.Status, err)
		}
		return nil
	})
	const reason = "sub-1 was removed by root on the master"
	for range 2 { // before and after a restart
		waitMode(t, sub, "Removed", reason)
		waitAdvice(t, sub, "piccolo leave")
		eventually(t, "gossip stops", func() error { return silentPort(sub) })
		sub.Restart()
	}
	ok(t, sub.Stop())
	lost := c.Node(2)
	_, err = c.Master().API().RemoveNode(bounded(t), "sub-2")
	ok(t, err)
	waitMode(t, lost, "Removed", "sub-2 was removed")
	ok(t, lost.API().Leave(bounded(t)))
	if err := setup.Member(lost.Options); !errors.Is(err, datadir.ErrNotMember) {
		t.Errorf("a removed node that leaves: %v, want ErrNotMember", err)
	}
	// It comes back with its old identity, then with a new one.
	if _, err := setup.Join(bounded(t), c.JoinOptions(sub)); err != nil {
		t.Errorf("join with the old identity returned %v", err) // it belongs to that cluster already, by its own files
	}
	ok(t, setup.Reset(bounded(t), sub.Options))
	res, err := setup.Join(bounded(t), c.JoinOptions(sub))
	if err != nil || res.NodeID == sub.ID || res.Already {
		t.Fatalf("after the reset: %+v, %v", res, err)
	}
	sub.ID = res.NodeID
	sub.Start()
	c.WaitStatus(sub, topology.StatusReady)
	_, err = c.Master().API().RemoveNode(bounded(t), "main")
	refused(t, err, api.KindConflict, "")
}

func TestNodeLeavesAndJoinsAgain(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub, log := c.Node(1), &lines{}
	sub.Options.Logger = slog.New(slog.NewTextHandler(log, nil))
	sub.Restart()
	waitMode(t, sub, "Online", "")
	refused(t, c.Master().API().Leave(bounded(t)), api.KindConflict, "piccolo reset")
	ok(t, os.WriteFile(sub.Options.DataDir+"/note.txt", []byte("mine"), 0o600))
	both := make(chan error, 2)
	for range 2 {
		go func() { both <- sub.API().Leave(bounded(t)) }()
	}
	if one, other := <-both, <-both; (one == nil) == (other == nil) {
		t.Errorf("two concurrent requests: %v, %v", one, other)
	}
	ok(t, silentPort(sub))
	if err := setup.Member(sub.Options); !errors.Is(err, datadir.ErrNotMember) {
		t.Errorf("when leave has answered: %v, want ErrNotMember", err)
	}
	select {
	case <-sub.Ended():
	case <-time.After(nodetest.Patience):
		t.Fatal("the daemon is still running")
	}
	ok(t, sub.Err())
	if text := log.String(); strings.Contains(text, "level=ERROR") || !strings.Contains(text, "confirmed that this node is leaving") {
		t.Errorf("log:\n%s", text)
	}
	_, err := c.Record(sub)
	refused(t, err, api.KindNotFound, "")
	left := tree(t, sub.Options.DataDir)
	delete(left, "lock")
	if len(left) != 1 || !strings.HasSuffix(left["note.txt"], "mine") {
		t.Errorf("what is left: %v", left)
	}
	ok(t, sub.Stop())
	if err := daemon.Run(bounded(t), sub.Options); !errors.Is(err, datadir.ErrNotMember) {
		t.Errorf("run afterwards: %v, want ErrNotMember", err)
	}
	ok(t, os.Remove(sub.Options.DataDir+"/note.txt"))
	// Join waits for a daemon that is still stopping.
	res, err := setup.Join(bounded(t), c.JoinOptions(sub))
	if err != nil || res.Already {
		t.Fatalf("join again: %+v, %v", res, err)
	}
	sub.ID = res.NodeID
	sub.Start()
	c.WaitStatus(sub, topology.StatusReady)
	old := sub.ID
	ok(t, sub.API().Leave(bounded(t)))
	res, err = setup.Join(bounded(t), c.JoinOptions(sub))
	if err != nil || res.Already || res.NodeID == old {
		t.Errorf("leave and join at once: %+v, %v", res, err)
	}
	ok(t, setup.Member(sub.Options))
	// Where the daemon is gone, others are not lost.
	c.WaitStatus(c.Master(), topology.StatusReady)
}

func TestJoinWaitsForApproval(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 1)
	h := c.Master().API()
	configure(t, c.Master(), func(c *topology.Config) { c.Approval = topology.ApprovalManual })
	// giveUp cancels a join as soon as it waits for approval.
	giveUp := func(n *nodetest.Node) {
		ctx, cancel := context.WithCancel(bounded(t))
		defer cancel()
		o := c.JoinOptions(n)
		o.Progress = func(step string, _ bool) {
			if strings.Contains(step, "waiting for an administrator") {
				cancel()
			}
		}
		if _, err := setup.Join(ctx, o); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "approval") {
			t.Errorf("given up: %v", err)
		}
	}
	apply := func(name string) (*nodetest.Node, <-chan error) {
		n := c.Prepare(name)
		ended := make(chan error, 1)
		ctx := bounded(t)
		go func() {
			res, err := setup.Join(ctx, c.JoinOptions(n))
			n.ID = res.NodeID
			ended <- err
		}()
		waitNode(t, c.Master(), name, "pending", func(n topology.Node) bool { return n.Status == topology.StatusPending })
		return n, ended
	}
	wait := func(ended <-chan error) error {
		select {
		case err := <-ended:
			return err
		case <-time.After(nodetest.Patience):
			t.Fatal("join does not end")
			return nil
		}
	}
	good, ended := apply("good")
	patch(t, c.Master(), "good", api.NodePatch{Status: new(topology.StatusInitializing)})
	ok(t, wait(ended))
	good.Start()
	c.WaitStatus(good, topology.StatusReady)

	bad, ended := apply("bad")
	_, err := h.RemoveNode(bounded(t), "bad")
	ok(t, err)
	if err := wait(ended); !errors.Is(err, topology.ErrRemoved) || !strings.Contains(err.Error(), "rejected by") {
		t.Errorf("rejected: %v", err)
	}
	if left := tree(t, bad.Options.DataDir); len(left) > 0 {
		t.Errorf("unexpected files remain: %v", left)
	}

	// A board that stops waiting keeps its key and resumes with it.
	tired := c.Prepare("tired")
	giveUp(tired)
	left := tree(t, tired.Options.DataDir)
	if delete(left, "lock"); len(left) != 1 || left["node.key"] == "" {
		t.Errorf("unexpected files remain: %v", left)
	}
	waits, err := h.Node(bounded(t), "tired")
	ok(t, err)
	if r := waits.Value.Resources; r.CPU == 0 || r.Memory == 0 || r.Disk == 0 {
		t.Errorf("resources = %+v, want CPU, memory and disk set", r)
	}
	// Again, and the master restarts while it waits.
	again, rejoined := bounded(t), make(chan error, 1)
	asked := make(chan bool, 10)
	o := c.JoinOptions(tired)
	o.Progress = func(_ string, patient bool) {
		if patient {
			asked <- true
		}
	}
	go func() {
		res, err := setup.Join(again, o)
		tired.ID = res.NodeID
		rejoined <- err
	}()
	select {
	case <-asked:
	case err := <-rejoined:
		t.Fatalf("join again: %v", err)
	}
	c.Master().Restart()
	patch(t, c.Master(), "tired", api.NodePatch{Status: new(topology.StatusInitializing)})
	ok(t, wait(rejoined))
	if tired.ID != waits.Value.ID {
		t.Errorf("it was %s and became %s", waits.Value.ID, tired.ID)
	}
	tired.Start()
	c.WaitStatus(tired, topology.StatusReady)

	// A key that was rejected in the meantime is deleted.
	outcast := c.Prepare("outcast")
	giveUp(outcast)
	_, err = h.RemoveNode(bounded(t), "outcast")
	ok(t, err)
	var e *api.Error
	if _, err := setup.Join(bounded(t), c.JoinOptions(outcast)); !errors.Is(err, topology.ErrRemoved) || !errors.As(err, &e) || !strings.Contains(e.Message, "rejected by") || !strings.Contains(e.Hint, "new node") {
		t.Errorf("join with a rejected key: %v", err)
	}
	left = tree(t, outcast.Options.DataDir)
	if delete(left, "lock"); len(left) > 0 {
		t.Errorf("unexpected files remain: %v", left)
	}
}
