package state

import "testing"

func TestUnblockedWriterContinuesUntilReleaseOrFailover(t *testing.T) {
	none := func(string) Answer { return Answer{} }
	neverSilent := func(string) bool { return false }
	r := Record{Epoch: 1, Version: 2, Phase: Serving, Writer: "a", Copies: []Copy{{Node: "b"}}}
	blocked, _ := Local{Node: "a", Record: r}.Await("b")
	l := blocked.GoAlone()
	if blocked.MayFlush(none) || !l.MayFlush(none) || !l.MayMount(none) || l.Drained(none) || !l.Status(neverSilent).Links[0].Silent {
		t.Errorf("got %+v, want a writer that continues and asks for a release", l)
	}
	if next, _ := l.Apply(r.Edit(func(r *Record) { r.Size++ })); !next.Alone {
		t.Error("the writer waits again before the release")
	}
	if next, _ := l.Apply(r.Edit(func(r *Record) { r.Copies[0].Released = r.Version })); next.Alone || next.Stale {
		t.Errorf("after the release: got %+v, want neither Alone nor Stale", next)
	}
	if next, _ := l.Apply(r.Edit(func(r *Record) { r.Promote("b", false) })); next.MayFlush(none) || !next.Stale {
		t.Errorf("after a failover: got %+v, want a stale copy", next)
	}
	if (Local{Node: "b", Record: r}).GoAlone().Alone {
		t.Error("a copy can write")
	}
}
