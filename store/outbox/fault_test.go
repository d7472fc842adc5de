package outbox

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestTornRecordSparesEarlierOnes cuts the newest file, and separately fills it with zeroes or
// with rubbish, at every offset of the last record.
func TestTornRecordSparesEarlierOnes(t *testing.T) {
	r := newRig(t, nil)
	r.must(KindEvent, "first")
	r.must(KindAudit, "second")
	whole := r.b.segmentsNow()[0].end
	r.must(KindEvent, "last")
	end := r.b.segmentsNow()[0].end
	r.stop()
	path := r.newest()
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for at := whole; at < end; at++ {
		zeroed, rubbish := bytes.Clone(good), bytes.Clone(good)
		clear(zeroed[at:])
		for n := at; n < end; n++ {
			rubbish[n] ^= byte(rand.Uint32()) | 1
		}
		for what, data := range map[string][]byte{"cut": good[:at], "zeroes": zeroed, "rubbish": rubbish} {
			if err := errors.Join(os.RemoveAll(r.opts.Dir), os.Mkdir(r.opts.Dir, 0o700), os.WriteFile(path, data, 0o600)); err != nil {
				t.Fatal(err)
			}
			r.open()
			r.must(KindEvent, "after")
			got := r.all()
			if got[0] != "1 event first" || got[1] != "2 audit second" {
				t.Fatalf("%s at %d: %q", what, at, got)
			}
			last := got[len(got)-1]
			clean := what == "zeroes" && at == whole // as if it had never been written
			if clean && last != "3 event after" || !clean && (last != fmt.Sprintf("%d event after", 3+maxPending) || len(got) != 4) {
				t.Fatalf("%s at %d: %q", what, at, got)
			}
			r.reopen()
			if again := r.all(); fmt.Sprint(again) != fmt.Sprint(got) {
				t.Fatalf("%s at %d: %q, and after another start %q", what, at, got, again)
			}
			r.stop()
		}
	}
	r.open()
}

// A flipped bit loses only the entry that contains it, and the loss is reported.
func TestFlippedBitsLoseOnlyTheirEntry(t *testing.T) {
	r := newRig(t, nil)
	const n = 40
	for i := range n {
		r.must(KindEvent, fmt.Sprintf("entry %d", i+1))
	}
	end := r.b.segmentsNow()[0].end
	r.stop()
	path := r.newest()
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for range 400 {
		bad := bytes.Clone(good)
		at := rand.IntN(end)
		bad[at] ^= 1 << rand.IntN(8)
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		r.open()
		lost := 0
		next := uint64(1)
		entries, err := r.b.Range(0, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			first := e.Sequence
			if e.Gap != nil {
				first = e.Gap.From
				if e.Gap.Why == whyDamaged {
					lost += int(e.Gap.Count)
				}
			} else if e.Message != fmt.Sprintf("entry %d", e.Sequence) {
				t.Fatalf("bit at %d: wrong data %+v", at, e)
			}
			if first != next {
				t.Fatalf("bit at %d: %d follows %d without a gap entry", at, first, next-1)
			}
			next = e.Sequence + 1
		}
		if lost > 1 || next <= n && lost == 0 && next != n {
			t.Fatalf("bit at %d: %d lost, next %d", at, lost, next)
		}
		r.stop()
	}
	r.open()
}

// An entry that cannot be written waits in memory and is still delivered. It is written once space is freed.
func TestDiskFullKeepsEntriesInMemory(t *testing.T) {
	d := &faultyDisk{}
	trouble := make(chan error, 10)
	r := newRig(t, func(o *Options) { o.disk, o.OnTrouble = d, func(err error) { trouble <- err } })
	r.must(KindEvent, "before")
	d.set(syscall.ENOSPC, true)
	err := r.add(KindAudit, "full")
	if !errors.Is(err, ErrNotDurable) || !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Append to a full disk: %v", err)
	}
	if reported := <-trouble; !errors.Is(reported, syscall.ENOSPC) {
		t.Fatalf("reported error = %v, want ENOSPC", reported)
	}
	if s := r.b.Stats(); s.Unwritten != 1 || s.Waiting != 2 || s.Trouble == nil {
		t.Fatalf("stats = %+v, want 1 unwritten, 2 waiting and an error", s)
	}
	for n := range 3 * maxPending {
		r.b.Add(Entry{Kind: KindEvent, Message: fmt.Sprint(n)})
	}
	r.want("1 event before") // nothing is shown that is not on the disk
	d.set(nil, false)
	r.must(KindAudit, "room again")
	if reported := <-trouble; reported != nil {
		t.Fatalf("reported error after space was freed = %v, want nil", reported)
	}
	got := r.all()
	if got[0] != "1 event before" || got[1] != "2 audit full" || !strings.HasPrefix(got[2], "") || len(got) > maxPending+5 {
		t.Fatalf("%d entries: %q", len(got), got[:3])
	}
	if !strings.Contains(strings.Join(got, "\n"), " gap ") {
		t.Fatalf("events were dropped without a gap entry")
	}
	r.reopen()
	if again := r.all(); fmt.Sprint(again) != fmt.Sprint(got) {
		t.Fatal("other entries after a restart")
	}
}

// A file that is gone, or all of it damaged, is a gap.
func TestLostFilesBecomeGaps(t *testing.T) {
	for _, what := range []string{"gone", "rubbish", "empty"} {
		t.Run(what, func(t *testing.T) {
			r := newRig(t, nil)
			for range 150 {
				r.must(KindEvent, strings.Repeat("x", 1000))
			}
			segments := r.b.segmentsNow()
			middle := segments[1]
			r.stop()
			switch what {
			case "gone":
				_ = os.Remove(middle.path)
			case "empty":
				_ = os.WriteFile(middle.path, nil, 0o600)
			default:
				_ = os.WriteFile(middle.path, bytes.Repeat([]byte{0xf1, 7}, 1<<15), 0o600)
			}
			r.open()
			want := fmt.Sprintf("%d gap %d-%d %d", middle.last, middle.first, middle.last, middle.last-middle.first+1)
			if got := r.all(); !strings.Contains(strings.Join(got, "\n"), want) || len(got) != 150-int(middle.last-middle.first) {
				t.Fatalf("no %q in %d entries", want, len(got))
			}
		})
	}
}

// What the card cannot read any more costs what stood there, while the node
// runs and after a restart, and what is too much still goes.
func TestWornCardLosesOnlyUnreadableEntries(t *testing.T) {
	d := &faultyDisk{}
	r := newRig(t, func(o *Options) { o.disk = d })
	for len(r.b.segmentsNow()) < 3 {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	whole, segments := len(r.all()), r.b.segmentsNow()
	d.wear(segments[1].path, 8<<10, 12<<10)
	missing := func() (gaps int, lost uint64) {
		entries, err := r.b.Range(0, math.MaxInt)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.Gap != nil {
				gaps++
				lost += e.Gap.Count
			}
		}
		if len(entries)-gaps+int(lost) != whole {
			t.Errorf("%d entries, %d of them gaps for %d, and there were %d", len(entries), gaps, lost, whole)
		}
		return gaps, lost
	}
	if gaps, lost := missing(); gaps != 1 || lost < 3 || lost > 6 {
		t.Errorf("%d gaps for %d entries", gaps, lost)
	}
	r.reopen()
	missing()
	d.wear(segments[1].path, 32<<10, segments[1].size)
	if gaps, _ := missing(); gaps != 1 {
		t.Errorf("%d gaps for the end of a file", gaps)
	}
	for range 1000 {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	if s := r.b.Stats(); s.Bytes > r.opts.MaxBytes {
		t.Errorf("%d bytes are kept, at most %d", s.Bytes, r.opts.MaxBytes)
	}
	newest := r.newest()
	last := r.b.Stats().Last
	d.wear(newest, 0, 1<<20)
	r.reopen()
	r.must(KindEvent, "goes on")
	all := r.all()
	if s := r.b.Stats(); s.Last <= last || all[len(all)-1] != fmt.Sprintf("%d event goes on", s.Last) {
		t.Errorf("after %d there is %s", last, all[len(all)-1])
	}
}

// TestInterruptedEvictionRecovers: a power cut between keeping what stays of a file and
// removing it.
func TestInterruptedEvictionRecovers(t *testing.T) {
	r := newRig(t, nil)
	r.must(KindAudit, "kept")
	for len(r.b.segmentsNow()) < 4 {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	oldest := r.b.segmentsNow()[0].path
	data, err := os.ReadFile(oldest)
	if err != nil {
		t.Fatal(err)
	}
	for r.b.segmentsNow()[0].path == oldest {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	want := r.all()
	r.stop()
	if err := errors.Join(os.WriteFile(oldest, data, 0o600), os.WriteFile(filepath.Join(r.opts.Dir, ".kept123"), data, 0o600)); err != nil {
		t.Fatal(err)
	}
	r.open()
	r.want(want...)
	if left, _ := filepath.Glob(filepath.Join(r.opts.Dir, ".*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func FuzzScan(f *testing.F) {
	f.Add(Entry{Sequence: 1, Kind: KindEvent, Message: "a"}.encode(encodeHead(fileHead{Log: "x"}), 0))
	f.Add(mark)
	f.Fuzz(func(t *testing.T, data []byte) {
		end, _ := scan(data, func(f frame) { _, _ = f.entry() })
		if end > len(data) {
			t.Fatal(end)
		}
	})
}
