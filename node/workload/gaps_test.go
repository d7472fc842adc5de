package workload_test

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
)

func TestGapsRecordLostRevisions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var g workload.Gaps
		var ends []int64
		last := int64(0)
		for range rapid.IntRange(0, 20).Draw(t, "gaps") {
			from := last + rapid.Int64Range(0, 100).Draw(t, "from")
			to := from + rapid.Int64Range(1, 100).Draw(t, "to")
			g, last = g.With(from, to), to
			ends = append(ends, from, to)
		}
		ends = ends[max(0, len(ends)-32):] // of more than 16, the oldest are forgotten
		revision := rapid.Int64Range(0, last+10).Draw(t, "revision")
		want := false
		for i := 0; i < len(ends); i += 2 {
			want = want || ends[i] < revision && revision < ends[i+1]
		}
		if g.Lost(revision) != want {
			t.Fatalf("%d in %q: %v, want %v", revision, g, !want, want)
		}
	})
	for _, g := range []workload.Gaps{"", "-", "x-y", "5", "9-1", ",,", "1-9x", workload.Gaps(strings.Repeat("1-", 9))} {
		if g.Lost(5) {
			t.Errorf("gaps %q report a lost revision, want none", g)
		}
	}
	if g := workload.Gaps("").With(9, 9).With(9, 3).With(-1, 5); g != "" {
		t.Errorf("an empty gap = %q, want it omitted", g)
	}
	first := workload.FirstEpoch().Next("n-a", "restored", time.Now(), 60, 1060)
	second := first.Next("n-a", "restored again", time.Now(), 1080, 2080)
	for revision, lost := range map[int64]bool{60: false, 71: true, 1060: false, 1079: false, 1081: true, 2080: false} {
		if second.Gaps.Lost(revision) != lost {
			t.Errorf("revision %d after two restores: lost = %v, want %v", revision, !lost, lost)
		}
	}
}

// TestNodeKeepsPlanThatMastersLost: a node keeps a plan that the masters have lost, as long as it
// differs from theirs and the user has not chosen between them.
func TestNodeKeepsPlanThatMastersLost(t *testing.T) {
	lost := workload.Gaps("").With(60, 1060)
	a, b := workload.Instance{ID: "a"}, workload.Instance{ID: "b"}
	stopped := workload.Instance{ID: "a", Stopped: true}
	for name, x := range map[string]struct {
		own, next workload.Plan
		want      bool
	}{
		"another work":            {workload.Plan{Revision: 71, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1060, Instances: []workload.Instance{b}}, true},
		"something would stop":    {workload.Plan{Revision: 71, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1060}, true},
		"something would start":   {workload.Plan{Revision: 71}, workload.Plan{Revision: 1060, Instances: []workload.Instance{a}}, true},
		"what is stopped differs": {workload.Plan{Revision: 71, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1060, Instances: []workload.Instance{stopped}}, true},
		"the same work":           {workload.Plan{Revision: 71, Name: "x", Instances: []workload.Instance{a}}, workload.Plan{Revision: 1060, Instances: []workload.Instance{a}}, false},
		"known to the masters":    {workload.Plan{Revision: 60, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1060}, false},
		"a later one of theirs":   {workload.Plan{Revision: 1070, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1090}, false},
		"given up":                {workload.Plan{Revision: 71, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1090, Supersedes: 71}, false},
		"an older one given up":   {workload.Plan{Revision: 71, Instances: []workload.Instance{a}}, workload.Plan{Revision: 1090, Supersedes: 70}, true},
	} {
		if got := x.own.Contests(x.next, lost); got != x.want {
			t.Errorf("%s: Contests = %v, want %v", name, got, x.want)
		}
	}
}
