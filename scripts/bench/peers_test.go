package main

import (
	"testing"
	"time"
)

func TestComparedCellShowsRatioOnlyIfComplete(t *testing.T) {
	for _, c := range []struct {
		higher     bool
		own, other comparedResult
		want       string
	}{
		{false, comparedResult{Samples: []float64{9, 1, 2}}, comparedResult{Samples: []float64{5, 3}}, "4.00 s (2.00×)"},
		{true, comparedResult{Samples: []float64{2}}, comparedResult{Samples: []float64{4}}, "4.00 s (0.50×)"},
		{false, comparedResult{Samples: []float64{0}}, comparedResult{Samples: []float64{4}, Failed: true}, "4.00 s, incomplete"},
		{false, comparedResult{Samples: []float64{2}}, comparedResult{Failed: true}, "not measured"},
	} {
		r := comparedRow{metric{Unit: "s", Higher: c.higher}, map[string]*comparedResult{"Piccolo": &c.own, "Swarm": &c.other}}
		if r.compute(); r.cell("Swarm") != c.want {
			t.Errorf("got %q, want %q", r.cell("Swarm"), c.want)
		}
	}
}

func TestParseWrkReadsResultsAndRejectsErrorPages(t *testing.T) {
	const out = "    Latency   1.10ms  200.00us   9.00ms   75.99%\n     90%    1.50ms\n     99%  830.00us\nRequests/sec:  28000.50\n"
	if rate, p99, err := parseWrk(out); rate != 28000.5 || p99 != 830*time.Microsecond || err != nil {
		t.Errorf("got %v, %v, %v", rate, p99, err)
	}
	if _, _, err := parseWrk("  Non-2xx or 3xx responses: 7\n" + out); err == nil {
		t.Error("error pages count as responses")
	}
}

func TestTimestampSpanCoversAllUnitsOrFails(t *testing.T) {
	if got, err := timestampSpan("1200\n1500\n\n1000\n4000"); got != 3*time.Millisecond || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := timestampSpan("1200\n1500\n\n1000\n0"); err == nil {
		t.Error("a unit that is not active has a start time")
	}
}
