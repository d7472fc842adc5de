package packs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/host/runtest"
)

// stall runs work until it has made a number of requests or has ended. finish lets it continue, and returns its result.
func stall(requests int, work func(before func() error) error) (finish func() error, stalled bool) {
	reached, resume, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	passes := failAfter(requests)
	signal := sync.OnceFunc(func() { close(reached) })
	var err error
	go func() {
		defer close(ended)
		err = work(func() error {
			if passes() != nil {
				signal()
				<-resume
			}
			return nil
		})
	}()
	select {
	case <-reached:
		stalled = true
	case <-ended:
	}
	return func() error { close(resume); <-ended; return err }, stalled
}

// One master sweeps packs that no backup claims, while another makes a backup that wants them. Each stalls at every
// request in turn, and either continues first.
func TestSweepAndBackupOfTwoMastersLoseNothing(t *testing.T) {
	runtest.Slow(t)
	start := newWorld(t, 1)
	start.write("./photo", start.bytes(100))
	start.backUp()
	start.expire(0)
	start.sweep()
	start.backUp()
	start.expire(0)
	raceSweepAndBackup(t, start, nil)
	raceSweepAndBackup(t, start, func(method, name string) error {
		if method == "put" && strings.Contains(name, "/retired/") {
			return target.ErrFull
		}
		return nil
	})
}

func raceSweepAndBackup(t *testing.T, start *world, refuse func(method, name string) error) {
	outcomes := map[bool]int{}
	// race reports which of the two stalled.
	race := func(sweepAt, backupAt int, backupStarts, backupEnds bool) (sweepStalled, backupStalled bool) {
		w := *start
		w.bucket = &bucket{objects: maps.Clone(start.objects), refuse: refuse}
		var endSweep, endBackup func() error
		startSweep := func() {
			endSweep, sweepStalled = stall(sweepAt, func(before func() error) error { return w.connect(before).Sweep(t.Context(), 0) })
		}
		if !backupStarts {
			startSweep()
		}
		endBackup, backupStalled = stall(backupAt, func(before func() error) error { return w.store(w.connect(before), w.archive) })
		if backupStarts {
			startSweep()
		}
		if !backupEnds {
			must(t, endSweep())
		}
		err := endBackup()
		if backupEnds {
			must(t, endSweep())
		}
		if err != nil && !errors.Is(err, ErrRetired) && !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		outcomes[err == nil]++
		w.sweep()
		w.wantRestores(w.backups...)
		return sweepStalled, backupStalled
	}
	for order := range 4 {
		for sweepAt, more := 0, true; more; sweepAt++ {
			more = false
			for backupAt, again := 0, true; again; backupAt++ {
				var sweepStalled bool
				sweepStalled, again = race(sweepAt, backupAt, order&1 != 0, order&2 != 0)
				more = more || sweepStalled
			}
		}
	}
	if outcomes[true] == 0 || outcomes[false] == 0 {
		t.Errorf("%d backups succeeded and %d were refused, want some of each", outcomes[true], outcomes[false])
	}
}

func TestSweepDeletesNothingUnlessItKnowsWhatIsNeeded(t *testing.T) {
	t.Parallel()
	for what, harm := range map[string]func(w *world, claim string){
		"missing":   func(w *world, claim string) { delete(w.objects, claim) },
		"truncated": func(w *world, claim string) { w.objects[claim] = nil },
		"altered":   func(w *world, claim string) { w.flip(claim, 5) },
	} {
		w := newWorld(t, 1)
		w.fill(3, 1000)
		w.backUp()
		w.fill(3, 1000)
		w.backUp()
		harm(w, w.names(claimSuffix)[0])
		if err := w.connect(nil).Sweep(t.Context(), 0); !errors.Is(err, ErrDamaged) {
			t.Errorf("with a %s claim: %v, want ErrDamaged", what, err)
		}
		w.wantRestores(w.backups...)

		w.expire(1)
		w.sweep()
		if len(w.packs()) != 1 || len(w.names(claimSuffix)) != 1 {
			t.Errorf("after the backup with a %s claim has expired, the target has %q", what, w.names(""))
		}
	}
}

func TestSweepFreesATargetThatAcceptsNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for range 2 {
		w.fill(3, 1000)
		w.backUp()
	}
	w.expire(1)
	w.refuse = func(method, _ string) error {
		if method == "put" {
			return target.ErrFull
		}
		return nil
	}
	if w.sweep(); len(w.packs()) != 1 {
		t.Errorf("the target has %q, want one pack", w.packs())
	}
	w.wantRestores(w.backups...)
}

func TestLeaderDownloadsOnlyTheNewestClaims(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.summary = new(Summary)
	var mu sync.Mutex
	read := map[string]bool{}
	w.refuse = func(method, name string) error {
		mu.Lock()
		defer mu.Unlock()
		if method == "get" && strings.HasSuffix(name, claimSuffix) {
			read[name] = true
		}
		return nil
	}
	const keep = 8
	for day := range 3 * keep {
		clear(read)
		w.fill(1, 1000)
		w.backUp()
		w.expire(keep)
		w.sweep()
		if len(read) > 2 || len(w.packs()) > keep || len(w.summary.packs) > keep {
			t.Fatalf("day %d read %d claims, and left %d packs, of which it remembers %d; want at most 2, %d and %[5]d",
				day, len(read), len(w.packs()), len(w.summary.packs), keep)
		}
	}
	w.wantRestores(w.backups...)
}

func TestRefusedDownloadIsNoDamage(t *testing.T) {
	t.Parallel()
	errCapped := errors.New("the daily limit is reached")
	for _, cause := range []error{fs.ErrPermission, op.ErrInterrupted, errCapped} {
		w := newWorld(t, 1)
		w.fill(3, 1000)
		w.backUp()
		now := time.Unix(1e9, 0)
		w.scrub(now)
		w.refuse = func(method, name string) error {
			if method == "get" && (strings.HasSuffix(name, packSuffix) || cause == errCapped && name == "marker") {
				return cause
			}
			return nil
		}
		damaged, scrubErr := w.connect(nil).Scrub(t.Context(), now.Add(ScrubCycle), func() {})
		_, restoreErr := w.restore(w.newest(), "")
		if marks := w.names("/retired/"); len(damaged)+len(marks) > 0 || !errors.Is(scrubErr, cause) || !errors.Is(restoreErr, cause) {
			t.Errorf("%v: found %q damaged, retired %q, and returned %v and %v", cause, damaged, marks, scrubErr, restoreErr)
		}
	}
}

func TestScrubReadsEveryPackOncePerCycleAndBackupRepairs(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.fill(150, 3000)
	w.backUp()
	now := time.Unix(1e9, 0)
	w.scrub(now)
	const days = int(ScrubCycle / (24 * time.Hour))
	w.sent = 0
	for range days {
		before := w.sent
		now = now.Add(24 * time.Hour)
		if damaged := w.scrub(now); len(damaged) > 0 || w.sent-before > w.size()/days+2*testPack {
			t.Fatalf("a day read %d of %d bytes, and found %q damaged", w.sent-before, w.size(), damaged)
		}
	}

	packs := w.packs()
	want := []string{packs[3], packs[len(packs)-2]}
	w.flip(want[0], len(w.objects[want[0]])/2)
	w.flip(want[1], 20)
	var found []string
	for day := 0; day <= days && found == nil; day++ {
		now = now.Add(24 * time.Hour)
		found = w.scrub(now)
	}
	if slices.Sort(found); !slices.Equal(found, want) {
		t.Fatalf("found %q, want %q in one call", found, want)
	}
	if err := w.connect(nil).Inspect(t.Context(), w.newest().index); !errors.Is(err, ErrDamaged) {
		t.Errorf("the damaged backup passes: %v", err)
	}
	if uploaded := w.backUp(); uploaded > 5*testPack {
		t.Errorf("the repair uploaded %d bytes, want about two packs", uploaded)
	}
	must(t, w.connect(nil).Inspect(t.Context(), w.newest().index))
	w.wantRestores(w.backups...) // the earlier one too
}

// change does one thing that people do to their files.
func (w *world) change() {
	fresh := fmt.Sprintf("./%d/%d", w.random.IntN(5), w.random.IntN(12))
	names := slices.Sorted(maps.Keys(w.volume))
	if len(names) == 0 {
		names = []string{fresh}
	}
	name := names[w.random.IntN(len(names))]
	old := w.volume[name]
	switch w.random.IntN(8) {
	case 0:
		delete(w.volume, name)
	case 1:
		delete(w.volume, name)
		w.write(fresh, old.content)
	case 2:
		w.write(fresh, old.content)
	case 3:
		w.write(name, old.content[:len(old.content)/2]+w.bytes(w.random.IntN(2*testChunk)))
	case 4:
		w.write(fresh, string(make([]byte, w.random.IntN(3*testChunk)))+w.bytes(w.random.IntN(3)))
	case 5: // a database that is open has no stamp
		w.volume[fresh] = file{content: w.bytes(testChunk * w.random.IntN(3))}
	default:
		w.write(fresh, w.bytes(w.random.IntN(4*testChunk)))
	}
}

func TestTargetStaysBoundedForFiveYears(t *testing.T) {
	runtest.Slow(t)
	w := newWorld(t, 1)
	w.packSize = 64 << 10
	const keep = 7
	var recent []int
	for day := range 5 * 365 {
		for range 3 {
			w.change()
		}
		if day%10 == 0 { // without merging, each of these would keep its pack forever
			w.write(fmt.Sprint("./notes/", day), w.bytes(20))
		}
		uploaded := w.backUp()
		w.expire(keep)
		w.sweep()

		live := 0
		for _, f := range w.volume {
			live += len(f.content) + 200
		}
		recent = append(recent, uploaded)[max(len(recent)-keep, 0):]
		limit := 2 * live
		for _, bytes := range recent {
			limit += 2 * bytes
		}
		if w.size() > limit || len(w.packs()) > 100 {
			t.Fatalf("day %d: the target has %d bytes in %d packs, want at most %d in 100", day, w.size(), len(w.packs()), limit)
		}
		if day%100 == 0 {
			w.wantRestores(w.backups...)
		}
	}
	if perDay := w.received / (5 * 365); perDay > 25<<10 {
		t.Errorf("a day uploaded %d bytes on average, for changes of about 8 KiB", perDay)
	}
}

func TestManySmallPacksAreMerged(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.packSize = 0
	for day := range maxSmall + 5 {
		w.write(fmt.Sprint("./note-", day), w.bytes(20))
		w.backUp()
		w.expire(2)
		w.sweep()
	}
	if len(w.packs()) > 5 {
		t.Errorf("the target has %d packs, want at most 5", len(w.packs()))
	}
	w.wantRestores(w.backups...)
}

// damage harms one object that is not an index, which the caller of a Repository verifies.
func (w *world) damage() (harmedPack bool) {
	names := slices.Concat(w.names("/packs/"), w.names(claimSuffix))
	names = slices.DeleteFunc(names, func(name string) bool { return len(w.objects[name]) == 0 })
	if len(names) == 0 {
		return false
	}
	name := names[w.random.IntN(len(names))]
	harmedPack = slices.Contains(w.packs(), name)
	switch at := w.random.IntN(len(w.objects[name])); w.random.IntN(3) {
	case 0:
		delete(w.objects, name)
	case 1:
		w.objects[name] = w.objects[name][:at]
	default:
		w.flip(name, at)
	}
	return harmedPack
}

// A seed selects the operations. The names of packs are random, so it does not repeat which of them are damaged.
func TestEveryKeptBackupRestoresOrSaysWhyNot(t *testing.T) {
	t.Parallel()
	seeds := uint64(12)
	if testing.Short() {
		seeds = 3
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { runRandomOperations(newWorld(t, seed)) })
	}
}

func runRandomOperations(w *world) {
	ctx := w.t.Context()
	now := time.Unix(1e9, 0)
	// excused has the backups that may need a damaged pack. unnoticed means that a new one may too.
	excused := map[string]bool{}
	unnoticed := false
	leaders := []*Summary{nil, new(Summary), new(Summary)}
	tolerate := func(err error) {
		if err != nil && !errors.Is(err, errOutage) && !errors.Is(err, ErrDamaged) {
			w.t.Fatal(err)
		}
	}
	for range 60 {
		for range w.random.IntN(6) {
			w.change()
		}
		w.summary = leaders[w.random.IntN(len(leaders))]
		switch w.random.IntN(10) {
		case 0, 1, 2:
			w.backUp()
		case 3, 4:
			tolerate(w.store(w.connect(failAfter(w.random.IntN(40))), w.archive))
		case 5, 6:
			w.expire(1 + w.random.IntN(4))
			tolerate(w.connect(nil).Sweep(ctx, 0))
		case 7:
			tolerate(w.connect(failAfter(w.random.IntN(30))).Sweep(ctx, 0))
		case 8:
			unnoticed = w.damage() || unnoticed
		case 9: // a cycle passes, and the next backup must be whole
			w.backUp()
			excused[w.newest().index] = unnoticed
			must(w.t, w.connect(nil).putTurn(ctx, turn{paid: now}))
			now = now.Add(ScrubCycle)
			w.scrub(now)
			unnoticed = false
			w.backUp()
		}

		for _, b := range w.backups {
			excused[b.index] = excused[b.index] || unnoticed
			got, err := w.restore(b, "")
			if err == nil && !maps.Equal(got, b.files) {
				w.t.Fatalf("%s restores to another state than it recorded", b.index)
			} else if err != nil && !(excused[b.index] && errors.Is(err, ErrDamaged)) {
				w.t.Fatalf("%s cannot be restored: %v", b.index, err)
			}
		}
	}
}
