package cli

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/host/runtest"
)

// leakless fails the run when a test has left a goroutine behind.
type leakless struct{ m *testing.M }

func (l leakless) Run() int {
	code := l.m.Run()
	if code == 0 {
		// A stopped node's gossip probe of a dead one ends only at its timeout.
		runtest.Poll(time.Minute, 100*time.Millisecond, func() bool { return goleak.Find() == nil })
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, "goroutines were left behind:", err)
			return 1
		}
	}
	return code
}

func TestMain(m *testing.M) {
	testscript.Main(leakless{m}, map[string]func(){
		"piccolo": func() {
			ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
			defer stop()
			os.Exit(Run(ctx, os.Args, Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr}, Environment{
				Lookup: os.LookupEnv,
				Build:  Build{Version: "v1.2.3", Commit: "0123456789ab", Time: "2026-11-01T00:00:00Z"},
			}))
		},
	})
}
