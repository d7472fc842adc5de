package lastlog

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/scripts/budget"
)

func newNode(t *testing.T, setting string, onCard bool) *memory {
	n := &feature.Node{RunDir: filepath.Join(t.TempDir(), "run"), Logger: slog.New(slog.DiscardHandler)}
	m := serveMemory(n, &files{dir: t.TempDir(), unsaved: map[string]string{}}, onCard)
	n.Apply(workload.Plan{Features: map[string]json.RawMessage{name: json.RawMessage(strconv.Quote(setting))}})
	return m
}

func TestLogStorageDependsOnSettingAndDisk(t *testing.T) {
	for _, c := range []struct {
		setting          string
		onCard, inMemory bool
	}{{"auto", true, true}, {"auto", false, false}, {"memory", false, true}, {"journal", true, false}, {"", true, false}} {
		n := newNode(t, c.setting, c.onCard)
		s := podman.Spec{Name: "web"}
		if n.Creating(&s); strings.HasPrefix(s.LogOptions["path"], unit.LogDir(n.RunDir)) != c.inMemory {
			t.Errorf("%+v: driver %q with %v", c, s.LogDriver, s.LogOptions)
		}
	}
	if dir := unit.LogDir(config.DefaultRunDir); !strings.HasPrefix(dir, budget.MemoryLogsUnder) {
		t.Errorf("logs in memory are in %s", dir)
	}
}

func TestCrashLoopSparesTheCard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newNode(t, "memory", false)
		n, f := m.Node, m.files
		s := podman.Spec{Name: "web"}
		n.Creating(&s)
		c := podman.Container{ID: "c1", LogFile: s.LogOptions["path"], Labels: map[string]string{workload.LabelApp: "shop", workload.LabelService: "web"}}
		running, stopping := c, false
		n.Containers, n.Stopping = func() []podman.Container { return []podman.Container{running} }, func() bool { return stopping }
		ctx, stop := context.WithCancel(t.Context())
		go n.Run(ctx) //nolint:errcheck // always nil
		exit := func(code int, text string) {
			runtest.OK(t, os.WriteFile(c.LogFile, []byte("2026-03-01T12:00:00Z stderr F "+text+"\n"), 0o600))
			time.Sleep(time.Second) // simulated
			c.StartedAt, c.ExitCode = time.Now(), code
			m.recordCrash(c)
			synctest.Wait()
		}
		want := func(when, served, saved string) {
			t.Helper()
			q := PreviousLogQuery{App: "shop"}
			now, afterReboot := f.read(q), (&files{dir: f.dir}).read(q)
			if len(now) != 1 || now[0].Text != served || len(afterReboot) != 1 || afterReboot[0].Text != saved {
				t.Errorf("%s: serves %v and has saved %v, want %q and %q", when, now, afterReboot, served, saved)
			}
		}
		exit(1, "panic 0")
		want("after the first crash", "panic 0", "panic 0")
		exit(0, "done")
		exit(terminated, "stopped")
		stopping = true
		exit(2, "shutdown")
		stopping = false
		want("after exits that are no crashes", "panic 0", "panic 0")
		for i := range 100 {
			exit(1, fmt.Sprint("panic ", i+1))
		}
		want("in a crash loop", "panic 100", fmt.Sprint("panic ", saveBurst-1))
		time.Sleep(saveEvery * 5 / 4)
		synctest.Wait()
		want("an hour later", "panic 100", "panic 100")
		exit(1, "last")
		stop()
		synctest.Wait()
		want("after the daemon has stopped", "last", "last")
	})
}
