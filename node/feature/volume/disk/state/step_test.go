package state

import (
	"slices"
	"testing"
)

// serving returns a disk that a writes and that has one wanted copy, with current copies on the given nodes.
func serving(copies ...string) (Record, Facts) {
	r := Record{ID: "d", Version: 9, Epoch: 5, Writer: "a", Phase: Serving}
	f := Facts{Copies: 1, Nodes: map[string]Node{"a": {Status: Status{ID: "d", Epoch: 5, Version: 9, Mounted: true}}}}
	for _, id := range copies {
		r.Copies = append(r.Copies, Copy{Node: id, Current: true})
		f.Nodes[id] = Node{Status: Status{ID: "d", Epoch: 5, Holds: 6}}
	}
	return r, f
}

func wantNodes(t *testing.T, r Record, f Facts, want ...string) {
	t.Helper()
	if next, _ := Step(r, f); !slices.Equal(next.Nodes(), want) {
		t.Errorf("got nodes %v, want %v", next.Nodes(), want)
	}
}

func TestCanceledMoveKeepsTheOldCopy(t *testing.T) {
	r, f := serving("b", "c")
	r.Target = "c"
	r.CancelMove(true)
	wantNodes(t, r, f, "a", "b")
}

func TestFormerCopyKeepsItsHistoryForAWeek(t *testing.T) {
	r, f := serving("b", "c")
	r, _ = Step(r, f)
	r, again := Step(r, f)
	if !r.Retired("b") || r.Deleting("b") || again != KeepHistory {
		t.Fatalf("got %+v, and another step after %s; want b retired, and %s", r, again, KeepHistory)
	}
	f.Now = f.Now.Add(again)
	if r, _ = Step(r, f); !r.Deleting("b") {
		t.Errorf("after a week: got %+v, want b to delete its copy", r)
	}
}

func TestRebootedCopyWaitsForTheWriterAndKeepsItsData(t *testing.T) {
	r, f := serving("b")
	f.Nodes["a"], f.Nodes["b"] = Node{Lost: true}, Node{Status: Status{Version: r.Version + 1, Holds: 6, Unconfirmed: true}}
	if next, again := Step(r, f); next.Successor != "" || again != BootTime {
		t.Fatalf("got %+v, and another step after %s; want no successor, and %s", next, again, BootTime)
	}
	f.Nodes["a"] = Node{Lost: true, LostFor: BootTime}
	r, _ = Step(r, f)
	if r, _ = Step(r, f); r.Writer != "b" || r.Forked != r.Epoch {
		t.Errorf("got %+v, want b as the writer of a forked epoch", r)
	}
}

func TestCopyThatCannotOpenDoesNotKeepOthers(t *testing.T) {
	r, f := serving("b", "c", "e")
	f.Nodes["b"] = Node{Status: Status{ID: "d", Problem: "belongs to another node"}}
	wantNodes(t, r, f, "a", "b", "e")
}

func TestRestoreReplacesLostCopies(t *testing.T) {
	r, f := serving("b")
	f.Nodes["b"], f.Nodes["c"], f.Spare = Node{Lost: true, Status: Status{ID: "d", Epoch: 1}}, Node{}, []string{"c"}
	wantNodes(t, r, f, "a", "b")
	r.Restore = "image"
	wantNodes(t, r, f, "a", "b", "c")
}

func TestFormerCopyThatTakesOverKeepsItsImage(t *testing.T) {
	r := Takeover(Record{Writer: "a", Former: []string{"b"}, Expires: map[string]int64{"b": 1}}, Facts{}, "b")
	if r.Retired("b") || r.Deleting("b") {
		t.Errorf("the new writer would delete its image: %+v", r)
	}
}

func TestCopyIsRetiredOnlyIfItCanBeSpared(t *testing.T) {
	current := Node{Status: Status{Epoch: 5, Holds: 6}}
	lost := Node{Lost: true, Status: current.Status}
	withSnapshot := Node{Status: Status{Epoch: 5, Holds: 6, Keeps: true}}
	behind := Node{Status: Status{Epoch: 5}}
	inOldEpoch := Node{Status: Status{Epoch: 4}}
	for name, test := range map[string]struct {
		b, c   Node
		target string
		want   []string
	}{
		"both are current":             {b: current, c: current, want: []string{"b"}},
		"the first has a snapshot":     {b: withSnapshot, c: current, want: []string{"c"}},
		"the first is lost":            {b: lost, c: current},
		"the first is in an old epoch": {b: inOldEpoch, c: current},
		"the second is behind":         {b: current, c: behind},
		"the writer is moving":         {b: current, c: current, target: "c"},
	} {
		r, f := serving("b", "c")
		r.Target = test.target
		f.Nodes["b"], f.Nodes["c"] = test.b, test.c
		if next, _ := Step(r, f); !slices.Equal(next.Former, test.want) {
			t.Errorf("%s: retired copies = %v, want %v", name, next.Former, test.want)
		}
	}
}
