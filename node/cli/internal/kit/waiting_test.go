package kit

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api/op"
)

func TestSlowRequestShowsItsTimeUnlessAStepIsShown(t *testing.T) {
	const erased = "\r\x1b[K"
	waiting := func(took string) string { return "\r· waiting for the cluster: " + took + "\x1b[K" }
	for name, test := range map[string]struct {
		request func(*Session)
		want    string
	}{
		"quick": {func(*Session) { time.Sleep(1900 * time.Millisecond) }, ""},
		"slow":  {func(*Session) { time.Sleep(3500 * time.Millisecond) }, waiting("2s") + waiting("3s") + erased},
		"note": {func(a *Session) {
			time.Sleep(2500 * time.Millisecond)
			a.Notef("using another master")
		}, waiting("2s") + erased + "using another master\n"},
		"step": {func(a *Session) {
			time.Sleep(2500 * time.Millisecond)
			(&StepPrinter{Session: a}).Show(op.Progress{Text: "copying"})
			time.Sleep(5 * time.Second)
		}, waiting("2s") + erased + "\r· copying\x1b[K"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var terminal strings.Builder
			a := NewSession(Streams{Err: &terminal}, Environment{})
			a.IsTerminal = func(any) bool { return true }
			a.waiting = &waitingLine{terminal: &terminal}

			end := a.waiting.begin()
			test.request(a)
			end()
			if got := terminal.String(); got != test.want {
				t.Errorf("%s: the terminal shows %q, want %q", name, got, test.want)
			}
		})
	}
}
