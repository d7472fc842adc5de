package workload

import (
	"slices"
	"testing"
	"time"
)

// Entries from before and after the clock was set are corrected, whether it was behind or ahead. An entry without a
// reference time stays untrusted, and a master's timestamp that is a second late changes nothing.
func TestTimesAreCorrectedPerBoot(t *testing.T) {
	at := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	in1970 := time.Unix(60, 0).UTC()
	entries := []Past{
		{Sequence: 1, Boot: "a", Up: time.Minute, At: in1970},
		{Sequence: 2, Boot: "a", Up: time.Hour, At: at, Trusted: true},
		{Sequence: 3, Boot: "b", Up: time.Minute, At: in1970},
		{Sequence: 4, Boot: "c", Up: time.Minute, At: in1970},
		{Sequence: 5, At: in1970},
	}
	CorrectTimes(entries, Past{Boot: "c", Up: 3 * time.Minute, At: at.Add(time.Hour), Trusted: true})
	want := []struct {
		at      time.Time
		trusted bool
	}{
		{at.Add(-59 * time.Minute), true}, {at, true}, {in1970, false}, {at.Add(58 * time.Minute), true}, {in1970, false},
	}
	for n, w := range want {
		if e := entries[n]; !e.At.Equal(w.at) || e.Trusted != w.trusted {
			t.Errorf("entry %d: %v, trusted %v, want %v, %v", e.Sequence, e.At, e.Trusted, w.at, w.trusted)
		}
	}
	ahead := []Past{
		{Sequence: 1, Boot: "a", Up: time.Minute, At: at.Add(time.Hour), Trusted: true},
		{Sequence: 2, Boot: "b", Up: time.Minute, At: at.Add(time.Hour), Trusted: true},
		{Sequence: 3, Boot: "b", Up: 2 * time.Minute, At: at.Add(time.Hour), Trusted: true},
		{Sequence: 4, Boot: "b", Up: 3 * time.Minute, At: at.Add(3*time.Minute + time.Second), Trusted: true},
	}
	for _, now := range []Past{{}, {Boot: "b", Up: time.Hour, At: at.Add(time.Hour), Trusted: true}} {
		entries, late := slices.Clone(ahead), time.Second
		if now.Trusted {
			late = 0
		}
		CorrectTimes(entries, now)
		for n, want := range []time.Time{ahead[0].At, at.Add(time.Minute + late), at.Add(2*time.Minute + late), ahead[3].At} {
			if e := entries[n]; !e.At.Equal(want) || !e.Trusted {
				t.Errorf("ahead, entry %d: %v, trusted %v, want %v", e.Sequence, e.At, e.Trusted, want)
			}
		}
	}
	untrusted := []Past{{Boot: "c", Up: time.Minute, At: in1970}}
	CorrectTimes(untrusted, Past{Boot: "c", Up: time.Hour, At: at})
	if untrusted[0].Trusted {
		t.Error("the entry became trusted, although the reference clock is not")
	}
}
