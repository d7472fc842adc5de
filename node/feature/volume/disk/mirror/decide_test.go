package mirror

import (
	"testing"
	"time"
)

func TestCopyIsGivenUpOnlyAfterItsTimeout(t *testing.T) {
	const s = time.Second
	type verdict struct{ silent, unresponsive, tooSlow bool }
	for name, test := range map[string]struct {
		health linkHealth
		want   verdict
	}{
		"in sync":              {linkHealth{}, verdict{}},
		"briefly quiet":        {linkHealth{quietFor: s}, verdict{}},
		"quiet":                {linkHealth{quietFor: 2 * s}, verdict{silent: true}},
		"quiet for long":       {linkHealth{quietFor: 6 * s}, verdict{silent: true, unresponsive: true}},
		"quiet within MaxLoss": {linkHealth{quietFor: 6 * s, behindFor: 6 * s, silenceTimeout: 10 * s}, verdict{}},
		"restarting":           {linkHealth{behindFor: 3 * s}, verdict{}},
		"behind for long":      {linkHealth{behindFor: 4 * s}, verdict{silent: true}},
		"busy":                 {linkHealth{owingFor: 20 * s}, verdict{}},
		"stuck":                {linkHealth{owingFor: 21 * s}, verdict{silent: true, unresponsive: true}},
		"awaited":              {linkHealth{awaited: true, behindFor: 60 * s, quietFor: 2 * s}, verdict{}},
		"awaited but failed":   {linkHealth{awaited: true, failed: true}, verdict{silent: true}},
		"blocks, no ticket":    {linkHealth{blockedFor: 2 * s}, verdict{tooSlow: true}},
		"blocks, has a ticket": {linkHealth{blockedFor: 20 * s, hasTicket: true}, verdict{}},
		"blocks for long":      {linkHealth{blockedFor: 21 * s, hasTicket: true}, verdict{tooSlow: true}},
	} {
		h := test.health
		h.second = s
		h.silenceTimeout = max(h.silenceTimeout, s)
		got := verdict{silent: h.silent(), unresponsive: h.unresponsive(), tooSlow: h.tooSlow()}
		if got != test.want {
			t.Errorf("%s: verdict = %+v, want %+v", name, got, test.want)
		}
	}
}

func TestCopyWinsAfterACrashOnlyWithEveryFlushedWrite(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*recoveryFacts)
		want   bool
	}{
		"has the last flush":   {func(*recoveryFacts) {}, true},
		"has a later run":      {func(f *recoveryFacts) { f.copyAt.Run, f.copyAt.Seq = 6, 1 }, true},
		"lacks the last flush": {func(f *recoveryFacts) { f.copyAt.Seq-- }, false},
		"has an earlier run":   {func(f *recoveryFacts) { f.copyAt.Run-- }, false},
		"has another epoch":    {func(f *recoveryFacts) { f.copyAt.Epoch-- }, false},
		"has an old ticket":    {func(f *recoveryFacts) { f.copyAt.Holds-- }, false},
		"has no ticket":        {func(f *recoveryFacts) { f.ticket, f.copyAt.Holds = 0, 0 }, false},
		"no crash":             {func(f *recoveryFacts) { f.crashed = false }, false},
		"may be mounted":       {func(f *recoveryFacts) { f.acknowledged = true }, false},
		"writer went alone":    {func(f *recoveryFacts) { f.alone = true }, false},
		"loss is allowed":      {func(f *recoveryFacts) { f.lossy = true }, false},
	} {
		facts := recoveryFacts{
			crashed: true,
			before:  progress{Epoch: 2, Run: 5, Written: 120, Flushed: 100},
			ticket:  7,
			copyAt:  position{Epoch: 2, Run: 5, Seq: 100, Holds: 7},
		}
		test.change(&facts)
		if got := facts.copyWins(); got != test.want {
			t.Errorf("%s: copyWins() = %t, want %t", name, got, test.want)
		}
	}
}
