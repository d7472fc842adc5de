package history

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// pasts are entries from to to.
func pasts(from, to uint64, size int) []workload.Past {
	var out []workload.Past
	for n := from; n <= to; n++ {
		out = append(out, workload.Past{
			Sequence: n, Boot: "b", Up: time.Duration(n) * time.Second, At: time.Unix(1000+int64(n), 0).UTC(), Trusted: true,
			Kind: workload.PastEvent, Topic: "Test", Message: fmt.Sprintf("%d %s", n, strings.Repeat("x", size)),
		})
	}
	return out
}

// remembered are the sequences that the store has of a node.
func (c *cluster) remembered(node string) (out []uint64) {
	c.t.Helper()
	all, err := c.Events(c.t.Context(), node, time.Time{}, math.MaxInt)
	runtest.OK(c.t, err)
	for _, r := range all {
		if r.Node == node && r.Sequence > 0 {
			out = append(out, r.Sequence)
		}
	}
	return out
}

func (c *cluster) wantRemembered(node string, from, to uint64) {
	c.t.Helper()
	got := c.remembered(node)
	if len(got) != int(to-from+1) || got[0] != from || got[len(got)-1] != to {
		c.t.Fatalf("%d entries %v, want %d to %d", len(got), got[:min(len(got), 5)], from, to)
	}
}

// A batch that comes twice, as a whole or in part, over one
// connection or another, has its effect once, and so after a restart of the master.
func TestRepeatedBatchIsStoredOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	if r := b.send("log", false); r.Received != 0 || r.Acknowledged != 0 || r.Boots != nil {
		t.Fatalf("a new log is known: %+v", r)
	}
	b.send("log", false, pasts(1, 50, 100)...)
	b.send("log", false, pasts(1, 50, 100)...)
	if r := b.send("log", false, pasts(40, 60, 100)...); r.Received != 60 || r.Acknowledged != 60 {
		t.Fatalf("receipt for an overlapping batch = %+v, want 60 received and acknowledged", r)
	}
	c.wantRemembered("kitchen", 1, 60)
	if !c.receivedEvent("Test kitchen 60") || !c.receivedEvent("(late)") {
		t.Error("watchers did not receive the late entries")
	}

	c.restart()
	if r := b.send("log", false); r.Acknowledged != 60 || r.BootOf(60) != "b" {
		t.Fatalf("after a restart: %+v", r)
	}
	b.send("log", false, pasts(55, 70, 100)...)
	c.wantRemembered("kitchen", 1, 70)

	if r := b.send("other", false); r.Acknowledged != 0 {
		t.Fatalf("a node that has lost its outbox: %+v", r)
	}
	b.send("other", false, pasts(1, 3, 0)...)
	if got := c.remembered("kitchen"); len(got) != 73 {
		t.Errorf("%d entries of both logs", len(got))
	}
}

// Simultaneous events of many nodes are published immediately and stored in one write.
func TestSimultaneousEventsShareOneWrite(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	a, b := c.join("kitchen"), c.join("roof")
	if err := c.commit(t.Context(), c.waiting()...); err != nil { // what the cluster has to say
		t.Fatal(err)
	}
	before := c.revision()
	for n := uint64(1); n <= 50; n++ {
		a.send("a", true, pasts(n, n, 10)...)
		if r := b.send("b", true, pasts(n, n, 10)...); r.Received != n || r.Acknowledged != 0 {
			t.Fatalf("receipt = %+v, want %d received and none acknowledged", r, n)
		}
	}
	if !c.receivedEvent("Test roof 50") {
		t.Error("watchers were not notified immediately")
	}
	if now := c.revision(); now != before {
		t.Errorf("%d writes before the linger's end", now-before)
	}
	runtest.OK(t, c.commit(t.Context(), c.waiting()...))
	if now := c.revision(); now != before+1 {
		t.Errorf("%d writes for 100 events, want 1", now-before)
	}
	if r := c.Heard(a.n.ID); r.Acknowledged != 50 {
		t.Errorf("the heartbeat acknowledges %+v", r)
	}
	c.wantRemembered("kitchen", 1, 50)
	c.wantRemembered("roof", 1, 50)
}

// The oldest goes first.
func TestHistoryEvictsTheOldestEntries(t *testing.T) {
	runtest.Slow(t)
	c := newCluster(t)
	b := c.join("kitchen")
	last := uint64(0)
	for range 40 {
		entries := pasts(last+1, last+60, 0)
		for n := range entries { // does not pack well
			entries[n].Message = fmt.Sprintf("%x", noise(500, uint64(n)+last))
		}
		last += 60
		b.send("log", false, entries...)
	}
	r, _ := c.cursors.Get(b.n.ID)
	if n := sizes(r.Value.Batches); n > historyKept || n < historyKept/2 {
		t.Errorf("%d bytes are kept, at most %d", n, historyKept)
	}
	got := c.remembered("kitchen")
	if got[len(got)-1] != last || got[0] == 1 {
		t.Errorf("%d to %d are kept, of %d", got[0], got[len(got)-1], last)
	}
	runtest.OK(t, c.opts.Nodes.Collection.Delete(t.Context(), b.n.ID, store.AnyRevision))
	runtest.Until(t, "the removed node's history to be gone", func() bool {
		_, ok := c.cursors.Get(b.n.ID)
		return !ok
	})
	rows, _, err := c.batches.List(t.Context())
	runtest.OK(t, err)
	for _, r := range rows {
		if strings.HasPrefix(r.Key, b.n.ID) {
			t.Errorf("left behind: %s", r.Key)
		}
	}
}

func noise(n int, seed uint64) []byte {
	out := make([]byte, n)
	for k := range out {
		seed = seed*6364136223846793005 + 1442695040888963407
		out[k] = byte(seed >> 56)
	}
	return out
}

// An action that a user performed on the node itself appears once in the cluster's audit log.
func TestLocalActionIsAuditedOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	e := pasts(1, 1, 0)[0]
	e.Kind, e.Data = workload.PastAudit, map[string]string{"principal": "user root", "action": "apps:restart", "resource": "web", "outcome": "ok"}
	b.send("log", false, e)
	b.send("log", false, e)
	runtest.Eventually(t, "the audit entry", func() string {
		rows, _, err := c.opts.Audit.entries.List(t.Context())
		if err != nil {
			return err.Error()
		}
		found := 0
		for _, r := range rows {
			if r.Value.Principal == "user root on kitchen" && r.Value.At.Equal(e.At) {
				found++
			}
		}
		if found != 1 {
			return fmt.Sprint(found, " of them")
		}
		return ""
	})
}

// A write that has failed for this master, and is in the store all the
// same, is not done again; what it brings into the audit is there.
func TestWriteInDoubtIsNotRepeated(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	c.LogEvent(workload.Event{Kind: "NodeReady", Node: "kitchen", Message: "before"})
	runtest.OK(t, c.commit(t.Context(), c.waiting()...))
	e := pasts(1, 1, 0)[0]
	e.Kind, e.Data = workload.PastAudit, map[string]string{"principal": "user root", "action": "apps:stop"}
	b.send("log", true, e)
	c.LogEvent(workload.Event{Kind: "NodeReady", Node: "kitchen", Message: "in doubt"})
	var writes []pastWrite
	for _, id := range []string{b.n.ID, clusterPast} {
		w, err := c.write(t.Context(), id, true)
		runtest.OK(t, err)
		writes = append(writes, w)
		if _, err := c.opts.Store.Commit(t.Context(), w.ops...); err != nil {
			t.Fatal(err)
		}
	}
	c.markUncertain(writes)
	c.LogEvent(workload.Event{Kind: "NodeReady", Node: "kitchen", Message: "after"})
	runtest.OK(t, c.commit(t.Context(), c.waiting()...))
	all, err := c.Events(t.Context(), "", time.Time{}, math.MaxInt)
	runtest.OK(t, err)
	var got []string
	for _, r := range all {
		if r.Topic == "NodeReady" {
			got = append(got, r.Message)
		}
	}
	if fmt.Sprint(got) != "[before in doubt after]" {
		t.Errorf("entries = %q, want the uncertain write once, between the other two", got)
	}
	c.wantRemembered("kitchen", 1, 1)
	runtest.Eventually(t, "the audit entry", func() string {
		rows, _, err := c.opts.Audit.entries.List(t.Context())
		if err != nil || len(rows) != 1 {
			return fmt.Sprint(len(rows), " of them, ", err)
		}
		return ""
	})
}

func TestInvalidHistoryIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	for what, h := range map[string]workload.History{
		"no log":       {Node: b.n.ID, Entries: pasts(1, 1, 0)},
		"out of order": {Node: b.n.ID, Log: "log", Entries: append(pasts(2, 2, 0), pasts(1, 1, 0)...)},
		"too many":     {Node: b.n.ID, Log: "log", Entries: pasts(1, maxPasts+1, 0)},
		"too much":     {Node: b.n.ID, Log: "log", Entries: pasts(1, 2000, 1000)},
	} {
		if _, err := c.Keep(t.Context(), b.n, h); !errors.Is(err, topology.ErrInvalid) {
			t.Errorf("Keep(%s) = %v, want ErrInvalid", what, err)
		}
	}
}

// Entries that a node sent to another master also reach this master's watchers.
func TestHistoryOfAnotherMasterIsPublished(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	packed, err := pack(pasts(1, 3, 0))
	runtest.OK(t, err)
	if _, err := c.opts.Store.Commit(t.Context(),
		c.batches.OpCreate(batchKey(b.n.ID, 0), pastBatch{First: 1, Last: 3, Entries: packed}),
		c.cursors.Collection.OpCreate(b.n.ID, pastCursor{Log: "log", Sequence: 3, Next: 1, Batches: []pastRef{{Last: 3, Bytes: len(packed)}}}),
	); err != nil {
		t.Fatal(err)
	}
	runtest.Until(t, "the watchers here", func() bool { return c.receivedEvent("Test kitchen 3") })
	// The node comes here and has lost the answer.
	b.send("log", false, pasts(2, 4, 0)...)
	c.wantRemembered("kitchen", 1, 4)

	// The node has lost its outbox and reports to another master. Old entries are not published again.
	b.send("other", false, pasts(1, 2, 9)...)
	r, _ := c.cursors.Get(b.n.ID)
	entries, err := c.present(t.Context(), r, 0)
	if err != nil || len(entries) != 2 || len(entries[0].Message) != 11 {
		t.Errorf("the present log has %d entries, %v", len(entries), err)
	}
}

// BenchmarkHistoryReplay is a node's backlog of three hours and more: 10 000 entries
// in batches of 64 KB.
func BenchmarkHistoryReplay(b *testing.B) {
	c := newCluster(b)
	board := c.join("kitchen")
	const entries, batch = 10_000, 200
	sent := 0
	for b.Loop() {
		log := fmt.Sprint("log", b.Elapsed())
		for first := uint64(1); first <= entries; first += batch {
			board.send(log, false, pasts(first, first+batch-1, 150)...)
			sent += batch
		}
	}
	b.ReportMetric(float64(sent)/b.Elapsed().Seconds(), "entries/s")
}

// Who asks for a page of a long history is given its end.
func TestPageHoldsTheNewestEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	last := uint64(0)
	for range 8 {
		entries := pasts(last+1, last+60, 0)
		for n := range entries {
			entries[n].Message = fmt.Sprintf("%x", noise(500, uint64(n)+last))
		}
		last += 60
		b.send("log", false, entries...)
	}
	all, err := c.Events(t.Context(), b.n.ID, time.Time{}, 50)
	runtest.OK(t, err)
	if n := len(all); n < 50 || n > 200 || all[n-1].Sequence != last || all[n-1].Node != "kitchen" {
		t.Errorf("%d entries, want the newest 50 and not many more", n)
	}
}

// An entry that the cluster writes ends with the reason for the action.
func TestHistoryKeepsReasons(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	message := strings.Repeat("it was done ", 10) + "because of this"
	c.LogEvent(workload.Event{Kind: "Test", Node: "kitchen", Message: message})
	c.History.mu.Lock()
	defer c.History.mu.Unlock()
	waiting := c.of(clusterPast, clusterPast).pending
	if len(waiting) == 0 || waiting[len(waiting)-1].Message != message {
		t.Errorf("pending events = %v, want the new message last", waiting)
	}
}

// TestHistoryRewritesLittle checks that small writes rewrite a small tail, and that a reader with an outdated cursor
// gets every entry once when the tail is merged.
func TestHistoryRewritesLittle(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := c.join("kitchen")
	const writes = 60
	written := 0
	for n := uint64(1); n <= writes; n++ {
		stale, _ := c.cursors.Get(b.n.ID)
		entries := pasts(n, n, 0)
		entries[0].Message = fmt.Sprintf("%x", noise(400, n))
		b.send("log", false, entries...)
		now, _ := c.cursors.Get(b.n.ID)
		written += now.Value.Batches[len(now.Value.Batches)-1].Bytes
		if n > 2 {
			got, err := c.present(t.Context(), stale, n-2)
			if err != nil || len(got) == 0 || got[0].Sequence != n-1 {
				t.Fatalf("write %d: the outdated cursor gives %d entries, %v", n, len(got), err)
			}
		}
	}
	c.wantRemembered("kitchen", 1, writes)
	rows, _, err := c.batches.List(t.Context())
	if written/writes > 2*historyTail || len(rows) > 4 || err != nil {
		t.Errorf("%d bytes per write and %d batches, %v", written/writes, len(rows), err)
	}
}
