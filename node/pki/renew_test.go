package pki

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// renewal is a node in a bubble of its own time, whose wall clock the test can
// shift against it.
type renewal struct {
	t       *testing.T
	ca      *CA
	source  *Source
	renewer *Renewer
	life    time.Duration
	stop    func()

	mu    sync.Mutex
	shift time.Duration // of the node's wall clock
	fail  error         // what the master answers
	asked []time.Time
}

func (r *renewal) setShift(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.shift = d
}

func (r *renewal) setFail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = err
}

func (r *renewal) attempts() []time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.asked)
}

func startRenewal(t *testing.T, life time.Duration) *renewal {
	t.Helper()
	master := newClock(t, nil)
	ca := newCA(t, "home", master)
	r := &renewal{t: t, ca: ca, life: life}
	p := subProfile
	p.Lifetime = life
	id := newNode(t, ca, p)
	// The bubble's time begins in 2000; the node's wall follows the floor.
	clock := newClock(t, func() time.Time {
		r.mu.Lock()
		defer r.mu.Unlock()
		return master.Now().Add(r.shift)
	})
	r.source = newSource(t, id, clock)
	var err error
	r.renewer, err = NewRenewer(RenewerOptions{Source: r.source, Clock: clock, Renew: r.sign})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- r.renewer.Run(ctx) }()
	r.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run ended with %v", err)
		}
	}
	return r
}

func (r *renewal) sign(_ context.Context, csr []byte) ([]byte, error) {
	r.mu.Lock()
	r.asked = append(r.asked, time.Now())
	fail := r.fail
	r.mu.Unlock()
	if fail != nil {
		return nil, fail
	}
	id, err := ParseCSR(csr)
	if err != nil {
		return nil, err
	}
	return r.ca.SignNode(csr, NodeProfile{ID: id, Role: subProfile.Role, Lifetime: r.life})
}

// pass lets time go by and returns how many renewals were asked for in it.
func (r *renewal) pass(d time.Duration) int {
	before := len(r.attempts())
	time.Sleep(d)
	synctest.Wait()
	return len(r.attempts()) - before
}

func TestRenewsAtTwoThirds(t *testing.T) {
	for _, life := range []time.Duration{time.Minute, time.Hour, DefaultLifetime} {
		t.Run(life.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := startRenewal(t, life)
				defer r.stop()
				first := serialHex(r.source.Current())
				if n := r.pass(life / 2); n != 0 {
					t.Errorf("%d renewals in the first half", n)
				}
				if n := r.pass(life / 5); n != 1 || serialHex(r.source.Current()) == first {
					t.Errorf("%d renewals by 70 %% of the life", n)
				}
				if n := r.pass(6 * life); n < 8 || n > 11 {
					t.Errorf("%d renewals in six lifetimes, want about 9", n)
				}
				back, err := LoadIdentity(r.source.identity.dir)
				if err != nil || !back.Certificate().Equal(r.source.Current()) {
					t.Errorf("the certificate in use is not the one on disk: %v", err)
				}
			})
		})
	}
}

func TestFailuresAreRepeatedWithPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startRenewal(t, DefaultLifetime)
		defer r.stop()
		r.setFail(errors.New("no master"))
		r.pass(61 * 24 * time.Hour)
		asked := r.attempts()
		if n := len(asked); n < 10 || n > 90 {
			t.Errorf("%d attempts in a bad day", n)
		}
		for i, at := range asked[1:] {
			if d := at.Sub(asked[i]); d < 20*time.Second || d > 2*time.Hour {
				t.Errorf("a pause of %v after attempt %d", d, i)
			}
		}
		r.setFail(nil)
		if n := r.pass(2 * time.Hour); n != 1 {
			t.Errorf("%d renewals after the master's return", n)
		}
	})
}

// TestRenewsOnAFullDisk: the new certificate is in use, and there when the disk takes one.
func TestRenewsOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startRenewal(t, DefaultLifetime)
		defer r.stop()
		first := r.source.Current()
		file := filepath.Join(r.source.identity.dir, NodeCrtFile)
		if err := errors.Join(os.Remove(file), os.Mkdir(file, 0o700)); err != nil { // no file takes its place
			t.Fatal(err)
		}
		chain, err := r.sign(t.Context(), request(t, r.source.identity))
		if err != nil {
			t.Fatal(err)
		}
		if err := r.source.Replace(chain); err == nil || !r.source.Current().Equal(first) {
			t.Errorf("what must be on the disk is not, and is in use: %v", err)
		}
		if err := r.source.Renew(chain); err != nil || r.source.Current().Equal(first) || !r.source.identity.Certificate().Equal(r.source.Current()) {
			t.Errorf("the new one is not in use: %v", err)
		}
		if n := r.pass(24 * time.Hour); n < 10 || n > 90 {
			t.Errorf("%d attempts in a day", n)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		if n := r.pass(3 * time.Hour); n != 1 {
			t.Errorf("%d renewals when there was space again", n)
		}
		if back, err := LoadIdentity(r.source.identity.dir); err != nil || !back.Certificate().Equal(r.source.Current()) {
			t.Errorf("the certificate in use is not the one on disk: %v", err)
		}
	})
}

func TestCorrectedClockRenewsAtOnce(t *testing.T) {
	const day = 24 * time.Hour
	for name, uptime := range map[string]time.Duration{"after the boot": time.Minute, "after a renewal": 61 * day} {
		synctest.Test(t, func(t *testing.T) {
			r := startRenewal(t, DefaultLifetime)
			defer r.stop()
			r.pass(uptime)
			before := len(r.attempts())
			r.setShift(120 * day)
			r.renewer.ClockStepped()
			synctest.Wait()
			if got := len(r.attempts()) - before; got != 1 {
				t.Errorf("a step %s caused %d renewals, want 1", name, got)
			}
		})
	}
}

func TestClockStepsNeitherLoopNorForget(t *testing.T) {
	const day = 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		r := startRenewal(t, DefaultLifetime)
		defer r.stop()
		r.pass(10 * day)
		r.setShift(70 * 365 * day) // 2099: due at once, then not again and again
		if n := r.pass(2 * time.Hour); n != 1 {
			t.Errorf("%d renewals after the clock went far ahead", n)
		}
		if n := r.pass(29 * day); n != 0 {
			t.Errorf("%d renewals in the month after it", n)
		}
		if n := r.pass(90 * day); n < 2 || n > 4 {
			t.Errorf("%d renewals in three months of a clock that is ahead", n)
		}
		r.setShift(-50 * 365 * day) // 1970: the floor goes on, and it renews in time
		for range 12 {
			r.pass(20 * day)
			if left := r.source.Current().NotAfter.Sub(r.ca.clock.Now()); left < 20*day {
				t.Fatalf("the certificate has only %v left", left)
			}
		}
		r.setShift(0)
		if n := r.pass(60 * day); n != 1 {
			t.Errorf("%d renewals in 60 days after the clock was set right", n)
		}
	})
}

// A master alone that was off for two years signs its own certificate with a clock
// that is doubted: it runs from before these years, and is renewed before it ends.
func TestRenewsInTimeAfterYearsOff(t *testing.T) {
	const day = 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		r := startRenewal(t, DefaultLifetime)
		defer r.stop()
		lastSeen := r.ca.clock.Now().Add(time.Second)
		off := time.Until(lastSeen.AddDate(2, 0, 0))
		r.ca.clock = newClock(t, func() time.Time { return time.Now().Add(off) })
		r.ca.clock.Raise(lastSeen)
		r.setShift(2 * 365 * day)
		for range 12 {
			if n := r.pass(20 * day); n > 1 {
				t.Errorf("%d renewals in 20 days", n)
			}
			leaf := r.source.Current()
			if left := leaf.NotAfter.Sub(r.ca.clock.Now()); left < 20*day || life(leaf) < MaxLifetime {
				t.Fatalf("the certificate has %v left of %v", left, life(leaf))
			}
		}
		// By a clock that is ahead by nearly a whole life each new one ends at once.
		r.setShift(2*365*day + DefaultLifetime - 10*time.Second)
		if n := r.pass(40 * day); n < 1 || n > 40*24 {
			t.Errorf("%d renewals in 40 days, at most one an hour is due", n)
		}
	})
}

func TestNewRenewerRejectsMissingOptions(t *testing.T) {
	clock := newClock(t, nil)
	source := newSource(t, newNode(t, newCA(t, "home", clock), subProfile), clock)
	renew := func(context.Context, []byte) ([]byte, error) { return nil, nil }
	for name, o := range map[string]RenewerOptions{
		"source": {Clock: clock, Renew: renew},
		"clock":  {Source: source, Renew: renew},
		"renew":  {Source: source, Clock: clock},
	} {
		if _, err := NewRenewer(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
