package sessions

import (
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
		"another master's session ends": func(all *Sessions) { all.Note("m-2", "n-2", false) },
		"the other master is lost":      func(all *Sessions) { all.ForgetPresence("m-2") },
	}
	for name, end := range endings {
		calls := 0
		all := New(nil, nil, func() { calls++ })
		all.Put(local)
		all.Note("m-2", "n-2", true)
		end(all)
		end(all)
		if calls != 1 {
			t.Errorf("%s: detached was called %d times, want 1", name, calls)
		}
	}
}
