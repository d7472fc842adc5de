package history

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
)

func resources(t *testing.T, a *Audit) string {
	t.Helper()
	entries, err := a.Entries(t.Context())
	runtest.OK(t, err)
	var out []string
	for _, e := range entries {
		out = append(out, e.Resource)
	}
	return strings.Join(out, ",")
}

func verdict(t *testing.T, a *Audit) string {
	t.Helper()
	v, err := a.Verify(t.Context())
	runtest.OK(t, err)
	return fmt.Sprint(v.First, "-", v.Last, v.Problems)
}

// TestAuditIsBounded: the oldest entries go, and the chain stays whole. What finds the queue full is counted in an
// entry.
func TestAuditIsBounded(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.stop()
	a := NewAudit(c.opts.Store, time.Now, c.opts.Logger)
	a.kept, a.queue = 5, make(chan auth.AuditEntry, 70)
	for i := range 73 {
		a.Record(auth.AuditEntry{Resource: fmt.Sprint(i + 1), Outcome: "ok"})
	}
	runtest.Run(t, "the audit", a.Run)
	runtest.Eventually(t, "the newest ones", func() string {
		if got := resources(t, a); got != "65,66,67,68,69,70,3 entries not tied to a change" {
			return "they are " + got
		}
		return ""
	})
	if got := verdict(t, a); got != "65-71 []" {
		t.Errorf("the verdict is %s", got)
	}
}

// A user who fills the audit pushes out only his own entries.
func TestUserEvictsOnlyOwnAuditEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.stop()
	a := NewAudit(c.opts.Store, time.Now, c.opts.Logger)
	a.kept = 2 * auditShares
	for _, resource := range []string{"a", "b", "c"} {
		a.write(t.Context(), auth.AuditEntry{Principal: "admin anna", Resource: resource})
	}
	for range 2*auditPruned + 8 {
		a.write(t.Context(), auth.AuditEntry{Principal: "operator ci", Resource: "x"})
	}
	runtest.OK(t, errors.Join(a.prune(t.Context()), a.prune(t.Context())))
	if got, want := resources(t, a)+" "+verdict(t, a), "b,c"+strings.Repeat(",x", 11)+" 129-139 []"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if entries, err := a.Entries(t.Context()); err != nil || entries[1].Sequence != 0 || entries[2].Sequence != 129 {
		t.Errorf("an export would have a gap: %+v, %v", entries, err)
	}
}

// TestAuditGoesWithTheChange: one revision of the store has both, and a change that is refused has no entry.
func TestAuditGoesWithTheChange(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	a, things := c.opts.Audit, store.NewCollection[string](c.opts.Store, "things", "thing")
	ctx, detach := a.Attach(t.Context(), auth.AuditEntry{Resource: "made", Outcome: "ok"})
	revision, err := things.Create(ctx, "x", "1")
	runtest.OK(t, err)
	if _, err := things.Create(ctx, "y", "1"); err != nil || !detach() {
		t.Errorf("a second change of the operation: %v", err)
	}
	if e, err := a.entries.Get(t.Context(), entryKey(1)); err != nil || e.Revision != revision {
		t.Errorf("the change is at revision %d, its entry at %d: %v", revision, e.Revision, err)
	}
	ctx, detach = a.Attach(t.Context(), auth.AuditEntry{Resource: "refused", Outcome: "ok"})
	if _, err := things.Create(ctx, "x", "2"); !errors.Is(err, store.ErrExists) || detach() {
		t.Errorf("a change that is refused: %v", err)
	}
	if _, err := things.Create(ctx, "z", "1"); err != nil || resources(t, a) != "made" {
		t.Errorf("after its end an operation has the entries %s: %v", resources(t, a), err)
	}
}

// Entries of format 0 are listed by their times, and are no part of the chain.
func TestEntriesOfFormat0AreListedOutsideTheChain(t *testing.T) {
	t.Parallel()
	a := newCluster(t).opts.Audit
	at := func(hour int) time.Time { return time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC) }
	for _, hour := range []int{1, 3} {
		if _, err := a.unchained.Create(t.Context(), entryKey(uint64(hour)), auth.AuditEntry{At: at(hour), Resource: fmt.Sprint("old", hour)}); err != nil {
			t.Fatal(err)
		}
	}
	a.write(t.Context(), auth.AuditEntry{At: at(2), Resource: "new"})
	if got := resources(t, a) + " " + verdict(t, a); got != "old1,new,old3 1-1 []" {
		t.Errorf("entries and verdict = %q, want old1,new,old3 and an intact chain of one entry", got)
	}
}

// Refusals are one entry a minute for each principal, with a
// count.
func TestRefusalsAreAuditedOncePerMinute(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.opts.Audit.every = 300 * time.Millisecond
	for i := range 300 {
		c.opts.Audit.Record(auth.AuditEntry{At: time.Now(), Principal: "node n-1 (sub)", Action: "nodes:write", Resource: fmt.Sprint(i), Outcome: "denied"})
	}
	c.opts.Audit.Record(auth.AuditEntry{At: time.Now(), Principal: "admin root", Action: "nodes:write", Resource: "x", Outcome: "ok"})
	list := func() []auth.AuditEntry {
		out := []auth.AuditEntry{}
		rows, _, err := c.opts.Audit.entries.List(t.Context())
		runtest.OK(t, err)
		for _, r := range rows {
			out = append(out, r.Value)
		}
		return out
	}
	runtest.Eventually(t, "three entries", func() string {
		if got := list(); len(got) != 3 {
			return fmt.Sprintf("%d: %+v", len(got), got)
		}
		return ""
	})
	got := list()
	if got[0].Resource != "0" || got[1].Outcome != "ok" || !strings.Contains(got[2].Resource, "299 (last of 299 denied") {
		t.Errorf("audit = %+v, want the first denial, the successful call and a summary of 299 denials", got)
	}
	runtest.Eventually(t, "the principal is forgotten", func() string {
		c.opts.Audit.mu.Lock()
		defer c.opts.Audit.mu.Unlock()
		return strings.Repeat("x", len(c.opts.Audit.denied))
	})
	for i := range 3 * maxDenied {
		c.opts.Audit.Record(auth.AuditEntry{Principal: fmt.Sprint(i), Outcome: "denied"})
	}
	c.opts.Audit.mu.Lock()
	if n := len(c.opts.Audit.denied); n != maxDenied {
		t.Errorf("%d principals are counted", n)
	}
	c.opts.Audit.mu.Unlock()
}

// They number what they keep together, and no change fails for it.
func TestMastersShareOneAuditSequence(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	things := store.NewCollection[int](c.opts.Store, "things", "thing")
	var all sync.WaitGroup
	for master := range 3 {
		a := NewAudit(c.opts.Store, time.Now, c.opts.Logger)
		all.Go(func() {
			for i := range 30 {
				ctx, detach := a.Attach(t.Context(), auth.AuditEntry{At: time.Now(), Outcome: "ok"})
				if _, err := things.Create(ctx, fmt.Sprint(master, "-", i), i); err != nil || !detach() {
					t.Errorf("change %d of master %d: %v", i, master, err)
				}
			}
		})
	}
	all.Wait()
	if got := verdict(t, c.opts.Audit); got != "1-90 []" {
		t.Errorf("the verdict is %s", got)
	}
}

// Damage is seen, and keeps no later entry out.
func TestDamagedAuditAcceptsLaterEntries(t *testing.T) {
	t.Parallel()
	rot := func(a *Audit, prefix, key string) error {
		_, _, err := store.NewCollection[string](a.store, prefix, "rot").Put(t.Context(), key, "rot")
		return err
	}
	for name, x := range map[string]struct {
		harm func(*Audit) error
		want string
	}{
		"an entry is gone":          {func(a *Audit) error { return a.entries.Delete(t.Context(), entryKey(2), store.AnyRevision) }, "1-4 [entry 2 is missing]"},
		"the last entry is damaged": {func(a *Audit) error { return rot(a, "audit-chain", entryKey(3)) }, "1-4 [entry 3 is missing]"},
		"the next number is taken":  {func(a *Audit) error { return rot(a, "audit-chain", entryKey(4)) }, "1-5 [entry 4 is missing]"},
		"the head is damaged":       {func(a *Audit) error { return rot(a, "audit-head", headKey) }, "1-4 []"},
		"the head is gone":          {func(a *Audit) error { return a.head.Delete(t.Context(), headKey, store.AnyRevision) }, "1-4 []"},
	} {
		a := newCluster(t).opts.Audit
		for range 3 {
			a.write(t.Context(), auth.AuditEntry{Outcome: "ok"})
		}
		runtest.OK(t, x.harm(a))
		a.write(t.Context(), auth.AuditEntry{Outcome: "ok"})
		if got := verdict(t, a); got != x.want {
			t.Errorf("%s: the verdict is %s, want %s", name, got, x.want)
		}
	}
}
