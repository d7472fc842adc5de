package store_test

import (
	"context"
	"testing"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestStalledDiskCausesNoElection(t *testing.T) {
	t.Parallel()
	for name, offsets := range map[string][]int{"leader": {0}, "both followers": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := storetest.Cluster(t, 3)
			// A busy machine can cause an election too, but not during every stall.
			for try := range 3 {
				leader := g.Leader()
				m := g.Member((leader + offsets[0]) % 3)
				before := m.Leader()
				for _, offset := range offsets {
					time.AfterFunc(3*time.Second, store.StallLog(g.Member((leader+offset)%3)))
				}
				_, _, err := fruits(m).Put(bg(), "a", fruit{"a", try})
				if err == nil && m.Leader() == before {
					return
				}
				t.Logf("the leader was %+v and is %+v; the write returned %v", before, m.Leader(), err)
			}
			t.Error("every stall ended the term or failed the write")
		})
	}
}

func TestHungDiskEndsTheTerm(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 3)
	leader := g.Leader()
	defer store.StallLog(g.Member(leader))()
	storetest.Eventually(t, "the others accept writes", func() bool {
		c := fruits(g.Member((leader + 1) % 3))
		_, _, err := c.Put(bg(), "a", fruit{"a", 1})
		return err == nil && !g.Member(leader).Leader().Self
	})
}

func TestCallSlowerThanOneAttempt(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 3)
	storetest.Eventually(t, "the call succeeds", func() bool {
		return store.SlowCall(bg(), g.Member(g.Leader()), 700*time.Millisecond) == nil
	})
}

func TestTimeoutWithoutLeader(t *testing.T) {
	t.Parallel()
	m := must[*store.Member](t)(store.New(storetest.Options(t)))
	ctx, cancel := m.WithTimeout(bg(), time.Millisecond)
	defer cancel()
	derived, cancel := context.WithCancel(ctx)
	defer cancel()
	<-derived.Done()
	wantErr(t, "a derived context", derived.Err(), context.DeadlineExceeded)
	if deadline, _ := ctx.Deadline(); time.Now().After(deadline) {
		t.Error("the timeout was extended")
	}
}

func TestTimeoutOutlastsAnElection(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 3)
	leader := g.Leader()
	m, began := g.Member(leader), time.Now()
	g.Cut(leader)
	ctx, cancel := m.WithTimeout(bg(), 0)
	defer cancel()
	<-ctx.Done()
	wantErr(t, "the context", ctx.Err(), context.DeadlineExceeded)
	if waited := time.Since(began); waited < 3*time.Second {
		t.Errorf("gave up %s after the quorum was lost", waited)
	}
}
