package daemonlog

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A repeating warning is logged once and then hourly. Warnings that differ in more than numbers are all logged.
func TestRepeatedWarningsAreLoggedHourly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(WithoutRepeated(slog.NewTextHandler(&out, nil)))
		lines := func(want int, what string) {
			t.Helper()
			if got := strings.Count(out.String(), "\n"); got != want {
				t.Errorf("%s: %d lines, want %d:\n%.2000s", what, got, want, out.String())
			}
			out.Reset()
		}
		for i := range 24 * 3600 {
			log.With("node", "b1").Warn("not reached", "error", fmt.Errorf("dial 10.0.0.1:%d: no answer after %dms", i, i%999))
			time.Sleep(time.Second)
		}
		if !strings.Contains(out.String(), "repeated=3599") {
			t.Errorf("it does not say how often: %.2000s", out.String())
		}
		lines(24, "a day")
		for range 5 {
			log.With("node", "b2").Warn("not reached", "error", errors.New("no route"))
			log.With("node", "b3").Warn("not reached", "error", errors.New("no route"))
			log.Info("tried")
		}
		lines(2+5, "two nodes")
		log.Warn("slow", "part", "etcd", "took", time.Second)
		log.Warn("slow", "took", 2*time.Second, "part", "etcd")
		lines(1, "another order")
		time.Sleep(logGap + time.Second)
		log.With("node", "b2").Warn("not reached", "error", errors.New("no route"))
		lines(1, "it was well in between")
		for i := range 10_000 {
			log.Warn("refused", "who", fmt.Sprint("n-", i), "after", time.Duration(i))
		}
		lines(10_000, "all different")
		if n := len(log.Handler().(repeated).seen.kinds); n > logKinds {
			t.Errorf("%d warnings are remembered", n)
		}
	})
}
