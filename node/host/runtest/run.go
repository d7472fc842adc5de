package runtest

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"
)

// Patience is the timeout of every wait in a test. It allows for a busy machine, so it does not measure speed.
const Patience = 30 * time.Second

// Eventually waits until problem returns an empty string. After Patience, it fails the test with the last problem.
// The argument what describes the expected state.
func Eventually(t testing.TB, what string, problem func() string) {
	t.Helper()
	var last string
	if !Poll(Patience, 5*time.Millisecond, func() bool { last = problem(); return last == "" }) {
		t.Fatalf("%s: not within %s: %s", what, Patience, last)
	}
}

// Until waits until done returns true, and fails the test after Patience.
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !Poll(Patience, 5*time.Millisecond, done) {
		t.Fatalf("%s: not within %s", what, Patience)
	}
}

// OK ends the test if err is not nil.
func OK(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Poll reports whether done returned true within the limit. It pauses for the interval between attempts, and for up
// to 100 ms after a slow attempt, to leave the CPU to the code under test.
func Poll(limit, interval time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); ; {
		began := time.Now()
		if done() {
			return true
		}
		if !time.Now().Before(end) {
			return false
		}
		time.Sleep(min(max(4*time.Since(began), interval), 100*time.Millisecond))
	}
}

// Run runs a part, called name, until the test ends or stop is called. The
// test fails when the part returns an error, or has not stopped Patience after
// its context was canceled.
func Run(t testing.TB, name string, part func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- part(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("%s ended: %v", name, err)
			}
		case <-time.After(Patience):
			t.Errorf("%s has not stopped after %s", name, Patience)
		}
	})
	t.Cleanup(stop)
	return stop
}

// NoTemporaryFiles fails the test if anything is written to the folder of temporary
// files from now on. Not for parallel tests.
func NoTemporaryFiles(t testing.TB) {
	t.Helper()
	dir := t.TempDir()
	before := time.Unix(0, 0)
	t.Setenv("TMPDIR", dir)
	if err := os.Chtimes(dir, before, before); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if info, err := os.Stat(dir); err != nil || !info.ModTime().Equal(before) {
			t.Errorf("there was a temporary file in %s, %v", dir, err)
		}
	})
}

// Slow runs t in parallel, or skips it with -short. Use it for a long scenario whose concurrency other tests exercise.
// Call it in the test function itself: a call in a helper makes `make test-slow` repeat the whole package.
func Slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow scenario")
	}
	t.Parallel()
}
