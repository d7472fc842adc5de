package sessions

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"piccolo.io/piccolo/node/workload"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// currentState is the state that is sent to the nodes.
type currentState struct{ revision int64 }

func (n *currentState) View() workload.View        { return workload.View{Revision: n.revision} }
func (n *currentState) Keyring() *workload.Keyring { return &workload.Keyring{} }

// A node that takes nothing costs no memory, and what matters
// most goes first when it does.
func TestMailboxIsBoundedAndPrioritized(t *testing.T) {
	now := &currentState{}
	s := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, now)
	for i := range 3 * maxQueries {
		if ok := s.Post(workload.Notice{Ping: uint64(i) + 1}); ok != (i < maxQueries) {
			t.Fatalf("question %d: %v", i, ok)
		}
		s.Post(workload.Notice{PlanRevision: int64(10 - i%10)})
		now.revision = int64(i)
		s.SendView()
		s.SendKeyring()
		s.Post(workload.Notice{Removed: "x"})
	}
	got := s.drain()
	if len(got) != maxQueries+4 {
		t.Fatalf("%d notices wait", len(got))
	}
	rest := got[maxQueries:]
	if rest[0].Removed != "x" || rest[1].Keyring == nil || rest[2].PlanRevision != 10 || rest[3].View == nil || rest[3].View.Revision != 3*maxQueries-1 {
		t.Errorf("in the wrong order, or not the newest: %+v", rest)
	}
	if slices.ContainsFunc(got[:maxQueries], func(n workload.Notice) bool { return n.Ping == 0 }) || len(s.drain()) != 0 {
		t.Error("the questions are not first, or the mailbox is not empty afterwards")
	}
	s.answer(workload.Answer{Pong: 99})                                     // unsolicited
	s.answer(workload.Answer{Stats: &workload.StatsAnswer{Query: 1 << 63}}) // unsolicited
}

// A query is dropped when its caller stops waiting.
func TestUnwatchedQueryIsDropped(t *testing.T) {
	all := New(nil, func(string) time.Duration { return time.Millisecond }, func() {})
	s := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
	all.Put(s)
	if all.Answers(t.Context(), "n-1") {
		t.Error("a node that sleeps has answered")
	}
	if len(s.waiting) != 0 {
		t.Errorf("%d questions are kept", len(s.waiting))
	}
}

func TestPingWaitsAsLongAsTheLinkNeeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := New(nil, func(string) time.Duration { return 2 * time.Second }, func() {})
		s := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
		all.Put(s)
		time.AfterFunc(time.Second, func() { s.answer(workload.Answer{Pong: s.drain()[0].Ping}) })
		if !all.Answers(t.Context(), "n-1") {
			t.Error("an answer after a second was too late")
		}
	})
}

func TestEndOfASessionWithAnyMasterIsReportedOnce(t *testing.T) {
	local := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
	endings := map[string]func(*Sessions){
		"this master's session ends":    func(all *Sessions) { all.Remove(local) },
		"another master's session ends": func(all *Sessions) { all.Note("m-2", workload.Presence{Node: "n-2"}) },
		"the other master is lost":      func(all *Sessions) { all.ForgetPresence("m-2") },
	}
	for name, end := range endings {
		calls := 0
		all := New(nil, nil, func() { calls++ })
		all.Put(local)
		all.Note("m-2", workload.Presence{Node: "n-2", Attached: true, Unreported: true})
		end(all)
		end(all)
		if calls != 1 {
			t.Errorf("%s: replan was called %d times, want 1", name, calls)
		}
	}
}

func TestNodeHasReportedOnlyIfAllItsSessionsHave(t *testing.T) {
	calls := 0
	all := New(nil, nil, func() { calls++ })
	old := NewSession(workload.Hello{Node: "n-1"}, "old", func(error) {}, nil)
	elsewhere := func(unreported bool) func() {
		return func() { all.Note("m-2", workload.Presence{Node: "n-1", Attached: true, Unreported: unreported}) }
	}
	for _, step := range []struct {
		name     string
		do       func()
		reported bool
		calls    int
	}{
		{"no session", func() {}, false, 0},
		{"attached here", func() { all.Put(old) }, false, 0},
		{"reported here", func() { all.MarkReported(old) }, true, 1},
		{"reported here again", func() { all.MarkReported(old) }, true, 1},
		{"also attached elsewhere", elsewhere(true), false, 1},
		{"reported elsewhere", elsewhere(false), true, 2},
		{"a heartbeat elsewhere", elsewhere(false), true, 2},
		{"attached here again", func() { all.Put(NewSession(old.Hello, "new", func(error) {}, nil)) }, false, 2},
	} {
		step.do()
		if got := all.Reported("n-1"); got != step.reported || calls != step.calls {
			t.Errorf("%s: reported is %t after %d calls of replan, want %t after %d", step.name, got, calls, step.reported, step.calls)
		}
	}
}

// livePeers are other masters, of which only those in reach get an answer from the node.
type livePeers struct {
	Peers
	reach map[string]bool
}

func (p livePeers) Inquire(_ context.Context, master string, _ workload.Inquiry) (*workload.StatsAnswer, error) {
	if !p.reach[master] {
		return nil, ErrNotAttached
	}
	return nil, nil
}

func TestSessionFromBeforeAPowerCutNeitherConfirmsNorBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := livePeers{reach: map[string]bool{"m-3": true}}
		all := New(peers, func(string) time.Duration { return time.Second }, func() {})
		dead := NewSession(workload.Hello{Node: "n-1"}, "c", func(error) {}, nil)
		all.Put(dead)
		all.MarkReported(dead)
		all.Note("m-2", workload.Presence{Node: "n-1", Attached: true})
		all.Note("m-3", workload.Presence{Node: "n-1", Attached: true, Unreported: true})
		if all.ConfirmReported(t.Context(), "n-1") {
			t.Error("confirmed, although the only session that answers has not reported")
		}
		all.Note("m-3", workload.Presence{Node: "n-1", Attached: true})
		if !all.ConfirmReported(t.Context(), "n-1") {
			t.Error("not confirmed, although a session that answers has reported")
		}
	})
}
