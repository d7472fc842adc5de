package outbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is one directory with an outbox that is opened and closed.
type rig struct {
	t    testing.TB
	opts Options
	b    *Outbox
	up   time.Duration
	stop func()
}

func newRig(t testing.TB, edit func(*Options)) *rig {
	r := &rig{t: t}
	r.opts = Options{
		Dir: filepath.Join(t.TempDir(), "outbox"), Boot: "one", SegmentBytes: 64 << 10, MaxBytes: 256 << 10, KeepSent: 1,
		Linger: time.Microsecond, disk: quickDisk{},
		Now: func() Moment {
			r.up += time.Millisecond
			return Moment{Up: r.up, At: time.Unix(1000, 0).Add(r.up), Trusted: true}
		},
	}
	if edit != nil {
		edit(&r.opts)
	}
	r.open()
	t.Cleanup(func() { r.stop() })
	return r
}

func (r *rig) open() {
	r.t.Helper()
	b, err := New(r.opts)
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = b.Run(ctx) })
	r.b = b
	r.stop = func() { cancel(); running.Wait() }
}

func (r *rig) reopen() {
	r.t.Helper()
	r.stop()
	r.open()
}

func (r *rig) add(kind Kind, message string) error {
	return r.b.Append(context.Background(), Entry{Kind: kind, Topic: "Test", Message: message})
}

func (r *rig) must(kind Kind, message string) {
	r.t.Helper()
	if err := r.add(kind, message); err != nil {
		r.t.Fatal(err)
	}
}

// all are the entries that wait, in words.
func (r *rig) all() []string {
	r.t.Helper()
	var out []string
	for after := uint64(0); ; {
		entries, err := r.b.Range(after, 32<<10)
		if err != nil {
			r.t.Fatal(err)
		}
		if len(entries) == 0 {
			return out
		}
		for _, e := range entries {
			if e.Sequence <= after {
				r.t.Fatalf("sequence %d behind %d", e.Sequence, after)
			}
			after = e.Sequence
			word := fmt.Sprintf("%d %s %s", e.Sequence, e.Kind, e.Message)
			if e.Gap != nil {
				word = fmt.Sprintf("%d gap %d-%d %d", e.Sequence, e.Gap.From, e.Gap.To, e.Gap.Count)
			}
			out = append(out, word)
		}
	}
}

func (r *rig) want(want ...string) {
	r.t.Helper()
	if got := r.all(); fmt.Sprint(got) != fmt.Sprint(want) {
		r.t.Fatalf("entries\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func (r *rig) newest() string {
	r.t.Helper()
	files, err := filepath.Glob(filepath.Join(r.opts.Dir, "*"+segmentSuffix))
	if err != nil || len(files) == 0 {
		r.t.Fatal(files, err)
	}
	return files[len(files)-1]
}

func TestUnacknowledgedEntriesSurviveReopen(t *testing.T) {
	r := newRig(t, nil)
	r.must(KindEvent, "a")
	r.must(KindAudit, "b")
	r.want("1 event a", "2 audit b")
	log := r.b.Log()
	r.b.Ack(1)
	r.opts.Boot = "two"
	ran := r.b.Ran()
	r.up = 0 // the board has been rebooted
	r.reopen()
	if r.b.Log() != log {
		t.Error("the log has another name after a restart")
	}
	r.want("1 event a", "2 audit b") // nothing was written after the Ack
	r.b.Ack(1)
	r.must(KindAlert, "c")
	r.want("2 audit b", "3 alert c")
	r.reopen()
	r.want("2 audit b", "3 alert c")
	if s := r.b.Stats(); s.Waiting != 2 || s.Last != 3 || s.Acknowledged != 1 {
		t.Errorf("stats = %+v, want Waiting 2, Last 3 and Acknowledged 1", s)
	}
	if r.b.Ran() <= ran {
		t.Errorf("the node's age went back over a reboot: %v, %v", ran, r.b.Ran())
	}
	all, err := r.b.Newest(2)
	if err != nil || len(all) != 2 || all[1].Message != "c" || all[1].Boot != "two" || all[0].Boot != "one" {
		t.Errorf("Newest = %+v, %v", all, err)
	}
}

// Entries that come together cost one write.
func TestBatchedEntriesShareOneWrite(t *testing.T) {
	d := &faultyDisk{}
	r := newRig(t, func(o *Options) { o.disk, o.Linger = d, time.Hour })
	for n := range 20 {
		r.b.Add(Entry{Kind: KindEvent, Message: fmt.Sprint(n)})
	}
	r.must(KindAudit, "now")
	if n := d.writes.Load(); n != 1 {
		t.Errorf("%d writes for 21 entries, want 1", n)
	}
	if got := r.all(); len(got) != 21 {
		t.Errorf("%d entries", len(got))
	}
}

// Whatever the entries weigh, a reader that takes them piece by piece
// gets each, over the ends of files too.
func TestPagedReadsReturnEveryEntry(t *testing.T) {
	for _, words := range []int{0, 5, 40} {
		r := newRig(t, func(o *Options) {
			o.Boot, o.MaxBytes = "0f4c0a5e-9f3a-4a35-8bb0-6a5a9f1d2c77", 4<<20
			up := 1234567 * time.Second
			o.Now = func() Moment { // as long as real times are
				up += 123456789
				return Moment{Up: up, At: time.Unix(1797700000, 0).Add(up), Trusted: true}
			}
		})
		const entries = 1500
		for n := range entries {
			err := r.b.Append(t.Context(), Entry{Kind: KindEvent, Topic: "Instance", Severity: "warning", Message: strings.Repeat("word ", words),
				Data: map[string]string{"instance": "shop-web-1-0f4c0a5e", "app": "shop", "state": fmt.Sprint(n)}})
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := r.all(); len(got) != entries || strings.Contains(strings.Join(got, " "), "gap") {
			t.Errorf("%d of %d entries with %d words", len(got), entries, words)
		}
	}
}

// An entry is on disk by the time the callback receives it.
func TestEntryIsDurableBeforeItIsAnnounced(t *testing.T) {
	notified := make(chan Entry, 10)
	r := newRig(t, func(o *Options) {
		o.OnDurable = func(all []Entry) {
			for _, e := range all {
				notified <- e
			}
		}
	})
	r.b.Add(Entry{Kind: KindEvent, Message: "soon"})
	r.b.Add(Entry{Kind: KindEvent, Message: "soon"})
	e := <-notified
	r.stop()
	data, err := os.ReadFile(r.newest())
	if err != nil || !strings.Contains(string(data), "soon") || e.Sequence != 1 {
		t.Fatalf("notified of %+v, which is not on the disk: %v", e, err)
	}
	r.open()
}

// The oldest events go first, audit and gaps stay, and nothing is
// missing without a gap entry.
func TestEvictionKeepsAuditEntriesAndGaps(t *testing.T) {
	r := newRig(t, nil)
	r.must(KindAudit, "first")
	long := strings.Repeat("x", 1000)
	for range 500 {
		r.must(KindEvent, long)
	}
	if s := r.b.Stats(); s.Bytes > r.opts.MaxBytes {
		t.Errorf("%d bytes, want at most %d", s.Bytes, r.opts.MaxBytes)
	}
	check := func() {
		t.Helper()
		got := r.all()
		var from, to, count, at int
		if got[0] != "1 audit first" {
			t.Fatalf("the audit entry is gone: %s", got[0])
		}
		if _, err := fmt.Sscanf(got[1], "%d gap %d-%d %d", &at, &from, &to, &count); err != nil || from != 2 || count != to-from+1 {
			t.Fatalf("no gap: %.100s", got[1])
		}
		if want := 501 - to; len(got)-2 != want {
			t.Fatalf("%d events behind the gap to %d, want %d", len(got)-2, to, want)
		}
		if s := r.b.Stats(); s.Waiting != len(got) {
			t.Errorf("%d wait, want %d", s.Waiting, len(got))
		}
	}
	check()
	r.reopen()
	check()
}

// Age is counted by the time that the node has run.
func TestAgeCountsOnlyRunningTime(t *testing.T) {
	r := newRig(t, func(o *Options) { o.MaxAge = time.Hour })
	r.must(KindEvent, "old")
	r.must(KindAudit, "kept")
	for len(r.b.segmentsNow()) < 2 {
		r.must(KindEvent, strings.Repeat("x", 2000))
	}
	r.up += 2 * time.Hour
	r.reopen()
	got := r.all()
	if got[0] != "2 audit kept" {
		t.Fatalf("first entry = %.80s, want the audit entry 2", got[0])
	}
	for _, g := range got {
		if strings.Contains(g, "event old") {
			t.Fatal("an entry is older than it may be")
		}
	}
}

func (b *Outbox) segmentsNow() []*segment {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.segments
}

// What a master has need not be kept, beyond what may stay.
func TestAcknowledgedEntriesAreDeleted(t *testing.T) {
	r := newRig(t, nil)
	for range 150 {
		r.must(KindEvent, strings.Repeat("x", 1000))
	}
	before := r.b.Stats().Bytes
	r.all() // as who sends does
	r.b.Ack(150)
	r.must(KindEvent, "one more")
	if s := r.b.Stats(); s.Bytes >= before || s.Waiting != 1 {
		t.Errorf("%+v, %d bytes before", s, before)
	}
	r.want("151 event one more")
}

// A master has entries of this node that its disk has lost. What got their
// numbers meanwhile gets others, also after several boots, and nothing comes twice.
func TestEntriesAreRenumberedAfterLostWrites(t *testing.T) {
	r := newRig(t, nil)
	r.must(KindEvent, "a")
	r.must(KindEvent, "b")
	r.stop()
	known, err := os.ReadFile(r.newest())
	if err != nil {
		t.Fatal(err)
	}
	r.open()
	for _, message := range []string{"c", "d", "e"} { // the master gets them
		r.must(KindEvent, message)
	}
	r.stop()
	if err := os.WriteFile(r.newest(), known, 0o600); err != nil {
		t.Fatal(err)
	}
	r.opts.Boot = "two"
	r.open()
	r.must(KindEvent, "f")
	r.opts.Boot = "three"
	r.reopen()
	for n := range 300 {
		r.must(KindEvent, fmt.Sprint("g", n))
	}
	master := func(sequence uint64) string { return "one" }
	r.b.Resume(5, master)
	all := r.all()
	if len(all) != 301 || all[0] != "6 event g2" || fmt.Sprint(all[298:]) != "[304 event f 305 event g0 306 event g1]" {
		t.Errorf("%d entries, from %s to %s", len(all), all[0], all[len(all)-3:])
	}
	r.b.Resume(4, master) // of another master, which does not have the last one yet
	r.want(all...)
	r.reopen()
	r.b.Resume(5, master)
	if again := r.all(); fmt.Sprint(again) != fmt.Sprint(all) {
		t.Errorf("resumed again there are %d entries, %s to %s", len(again), again[0], again[len(again)-1])
	}

	r.b.Ack(306)
	r.b.Resume(400, master) // more than there ever was
	r.must(KindEvent, "h")
	r.want("401 event h")
}

func TestInvalidOptionsAndLateAppendsAreRefused(t *testing.T) {
	now := func() Moment { return Moment{} }
	dir := t.TempDir()
	for _, o := range []Options{
		{}, {Dir: "relative", Boot: "b", Now: now}, {Dir: dir, Now: now}, {Dir: dir, Boot: "b"},
		{Dir: dir, Boot: "b", Now: now, SegmentBytes: 1}, {Dir: dir, Boot: "b", Now: now, MaxBytes: 1 << 18},
	} {
		if _, err := New(o); !errors.Is(err, ErrInvalid) {
			t.Errorf("New(%+v): %v, want ErrInvalid", o, err)
		}
	}
	r := newRig(t, nil)
	r.stop()
	if err := r.add(KindEvent, "late"); !errors.Is(err, ErrClosed) {
		t.Errorf("Append after the end: %v, want ErrClosed", err)
	}
}

// Whatever is said, an entry has its bounds.
func TestEntrySizeIsBounded(t *testing.T) {
	r := newRig(t, nil)
	huge := strings.Repeat("<\x00\xff", 100_000)
	if err := r.b.Append(context.Background(), Entry{Kind: "strange", Topic: huge, Severity: huge, Message: huge, Data: map[string]string{"x": huge}}); err != nil {
		t.Fatal(err)
	}
	got, err := r.b.Range(0, 1)
	if err != nil || len(got) != 1 || len(got[0].Message) > 4*maxMessage || got[0].Data != nil || got[0].Kind != KindEvent {
		t.Fatalf("%d entries, %v", len(got), err)
	}
}

// A board without a clock battery boots with a time before its last entry. Its entries stay in order.
func TestTimeNeverGoesBack(t *testing.T) {
	now := Moment{Up: time.Hour, At: time.Unix(5000, 0), Trusted: true}
	r := newRig(t, func(o *Options) { o.Now = func() Moment { return now } })
	r.must(KindEvent, "before the power cut")
	r.opts.Boot, now = "two", Moment{Up: time.Second, At: time.Unix(10, 0)}
	r.reopen()
	r.must(KindEvent, "booted")
	now.Up += time.Minute
	now.At = now.At.Add(time.Minute)
	r.must(KindEvent, "a minute later")
	entries, err := r.b.Newest(3)
	if err != nil || len(entries) != 3 {
		t.Fatalf("%d entries, %v", len(entries), err)
	}
	for i, want := range []int64{5000, 5000, 5060} {
		if e := entries[i]; e.At.Unix() != want || e.Trusted != (i == 0) {
			t.Errorf("%q is of %d, trusted %t; want %d", e.Message, e.At.Unix(), e.Trusted, want)
		}
	}
}
