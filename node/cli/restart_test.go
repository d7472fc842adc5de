package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cluster/datadir"
)

// systemd restarts the daemon only if that can help, and a successful start resets the failure count.
func TestDaemonRestartsOnlyIfThatCanHelp(t *testing.T) {
	b := newBench(t)
	b.env["RUNTIME_DIRECTORY"] = b.dir
	record := filepath.Join(b.dir, "failed-starts")
	for _, tc := range []struct {
		err  error
		code int
		want string
	}{
		{fmt.Errorf("read node.json: %w", datadir.ErrNewer), boardcmd.ExitNoRestart, "install that release\nHint: then run `systemctl restart piccolo`\n"},
		{fmt.Errorf("read node.json: %w", datadir.ErrDamaged), boardcmd.ExitNoRestart, "damaged"},
		{fmt.Errorf("run: %w", datadir.ErrNotMember), boardcmd.ExitNoRestart, "belongs to no cluster"},
		{errors.New("the disk of /srv is not mounted"), 1, "not mounted"},
	} {
		b.fail, b.did = tc.err, nil
		b.want(tc.code, b.do(t.Context(), "run"), "", tc.want, "run")
	}
	if text, err := os.ReadFile(record); err != nil || string(text) != "." {
		t.Errorf("one start of those may work later; noted is %q, %v", text, err)
	}
	b.fail = nil
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() { ended <- b.do(ctx, "run") }()
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) { // allows for a busy machine
		if _, err := os.Stat(record); errors.Is(err, os.ErrNotExist) {
			break
		}
		if time.Now().After(deadline) {
			t.Error("a start that worked leaves the failed ones noted")
			break
		}
	}
	stop()
	<-ended
}

func TestStartPauseGrowsWithFailures(t *testing.T) {
	for failures, want := range map[int]time.Duration{0: 0, 1: 0, 2: time.Second, 3: 2 * time.Second, 7: 32 * time.Second, 8: time.Minute, 100000: time.Minute} {
		if got := boardcmd.StartPause(failures); got != want {
			t.Errorf("after %d failed starts: %v, want %v", failures, got, want)
		}
	}
}
