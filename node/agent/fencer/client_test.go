package fencer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/runtest"
)

// asGuard makes this test's binary a guard, which notes what it would send.
const asGuard = "-as-guard"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == asGuard {
		l, err := net.FileListener(os.NewFile(listenerFD, "listener"))
		if err == nil {
			err = serve(context.Background(), l, &state{signal: noteIn(os.Args[2]), log: slog.New(slog.DiscardHandler)})
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		return
	}
	goleak.VerifyTestMain(m)
}

// noteIn appends each signal to a file, and finds one process until it is killed.
func noteIn(file string) func(string, unix.Signal) (int, error) {
	dead := map[string]bool{}
	return func(c string, s unix.Signal) (int, error) {
		if dead[c] {
			return 0, nil
		}
		dead[c] = s == unix.SIGKILL
		f, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return 1, err
		}
		defer f.Close()
		_, err = fmt.Fprintln(f, c, unix.SignalName(s))
		return 1, err
	}
}

// TestSignalsOnTime: the fencer sends each signal at the expected time.
func TestSignalsOnTime(t *testing.T) {
	targets := []Target{{Container: "db", Grace: 10 * time.Second, Signal: "INT"}, {Container: "web"}}
	for _, c := range []struct {
		name    string
		held    bool
		hurried time.Duration
		want    string
	}{
		{"the daemon hangs", true, 0, "104s web SIGKILL, 105s web SIGKILL, 114s db SIGKILL, 115s db SIGKILL"},
		{"the fencer is asked to exit too", false, 60 * time.Second, "60s db SIGINT, 60s web SIGTERM, 64s web SIGKILL, 65s web SIGKILL, 74s db SIGKILL, 75s db SIGKILL, over 76s"},
		{"the daemon is gone", false, 0, "100s db SIGINT, 100s web SIGTERM, 104s web SIGKILL, 105s web SIGKILL, 114s db SIGKILL, 115s db SIGKILL, over 174s"},
	} {
		var did []string
		now := time.Duration(0)
		tries := map[string]int{}
		w := &state{log: slog.New(slog.DiscardHandler), signal: func(c string, s unix.Signal) (int, error) {
			if s == unix.SIGKILL {
				if tries[c]++; tries[c] > 2 { // it takes two
					return 0, nil
				}
			}
			did = append(did, fmt.Sprintf("%ds %s %s", int(now.Seconds()), c, unix.SignalName(s)))
			return 1, nil
		}}
		w.update(Lease{Until: 50 * time.Second, Targets: targets})
		if next, over := w.step(now); next != 50*time.Second || over {
			t.Fatalf("%s: step = %s, %v, want 50s, false", c.name, next, over)
		}
		w.update(Lease{Until: 100 * time.Second, Targets: targets})
		w.held, w.hurried, now = c.held, c.hurried, c.hurried
		for now < 300*time.Second {
			next, over := w.step(now)
			if over {
				did = append(did, fmt.Sprintf("over %ds", int(now.Seconds())))
				break
			}
			if next <= now {
				t.Fatalf("%s: the next look after %s is at %s", c.name, now, next)
			}
			now = next
		}
		if got := strings.Join(did, ", "); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	w := &state{}
	w.update(Lease{Until: time.Second})
	if _, over := w.step(2 * time.Second); over {
		t.Error("the fencer exited while its daemon was running")
	}
	w.held = false
	if _, over := w.step(2 * time.Second); !over {
		t.Error("it goes on without a daemon and a target")
	}
}

// rig is a guard that notes what it would do.
type rig struct {
	*testing.T
	dir string
}

func (r rig) guard() *Client {
	return New(filepath.Join(r.dir, "g"), os.Args[0], asGuard, filepath.Join(r.dir, "did"))
}

func (r rig) did() string {
	b, _ := os.ReadFile(filepath.Join(r.dir, "did"))
	return strings.Join(strings.Fields(string(b)), " ")
}

func (r rig) await(what string, is func() bool) {
	r.Helper()
	for end := time.Now().Add(30 * time.Second); !is(); {
		if time.Now().After(end) {
			r.Fatalf("%s: not in 30 s; it did %q", what, r.did())
		}
		<-time.After(10 * time.Millisecond)
	}
}

// alive reports whether the fencer accepts connections.
func (r rig) alive() bool {
	c, err := net.Dial("unix", filepath.Join(r.dir, "g"))
	if err == nil {
		c.Close()
	}
	return err == nil
}

func newGuardRig(t *testing.T) rig {
	t.Parallel()
	dir, err := os.MkdirTemp("", "g") // a socket's path is short
	runtest.OK(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return rig{t, dir}
}

// TestOutlivesItsDaemon: it asks the containers to end when the lease is over, and
// kills them; the next daemon takes it over before that.
func TestOutlivesItsDaemon(t *testing.T) {
	r := newGuardRig(t)
	targets := []Target{{Container: "db"}}
	first := r.guard()
	if err := first.Hold(Lease{}); err != nil || r.alive() {
		t.Fatalf("Hold of an empty lease = %v, want nil and no fencer process", err)
	}
	runtest.OK(t, first.Hold(Lease{Until: machine.Uptime() + time.Minute, Targets: targets}))
	pid := first.child.Process.Pid
	first.Close()
	second := r.guard()
	if err := second.Hold(Lease{Until: machine.Uptime() + time.Second, Targets: targets}); err != nil || second.child != nil {
		t.Fatalf("another one was started: %v", err)
	}
	second.Close()
	r.await("it asks, then kills", func() bool { return r.did() == "db SIGTERM db SIGKILL" })
	third := r.guard()
	if err := third.Hold(Lease{}); err != nil || third.child != nil || third.conn != nil {
		t.Fatalf("another one was started: %v", err)
	}
	r.await("it ends", func() bool { return !r.alive() })
	var status unix.WaitStatus
	if _, err := unix.Wait4(pid, &status, 0, nil); err != nil || status.ExitStatus() != 0 {
		t.Errorf("wait for the fencer = %v, %v, want exit status 0", status, err)
	}
}

// TestKilledFencerIsReplaced: a fencer that was killed is replaced with the next lease.
func TestKilledFencerIsReplaced(t *testing.T) {
	r := newGuardRig(t)
	g := r.guard()
	lease := Lease{Until: machine.Uptime() + time.Minute, Targets: []Target{{Container: "db"}}}
	runtest.OK(t, g.Hold(lease))
	was := g.child.Process
	runtest.OK(t, was.Kill())
	r.await("another one", func() bool {
		runtest.OK(t, g.Hold(lease))
		return g.child.Process.Pid != was.Pid
	})
	if err := g.Hold(Lease{}); err != nil || g.child != nil || r.alive() {
		t.Errorf("Hold of an empty lease = %v, want nil and the fencer stopped", err)
	}
	if err := g.Hold(lease); err != nil || g.child == nil {
		t.Errorf("Hold = %v, want nil and a restarted fencer", err)
	}
	g.drop()
	broken := New(filepath.Join(r.dir, "g"), filepath.Join(r.dir, "nothing"))
	if err := broken.Hold(lease); err == nil || !strings.Contains(err.Error(), "start the fencing process") {
		t.Errorf("Hold without an executable = %v, want a failure to start the fencing process", err)
	}
}

// The test process stands in for conmon.
func TestSignalReachesContainerButNotConmon(t *testing.T) {
	if _, err := signalAll("", unix.SIGTERM); err == nil {
		t.Error("every process is of a container without an id")
	}
	child := exec.Command("sleep", "60")
	runtest.OK(t, child.Start())
	id, proc := strings.Repeat("c", 64), t.TempDir()
	for pid, cgroup := range map[int]string{child.Process.Pid: "libpod-" + id, os.Getpid(): "libpod-conmon-" + id} {
		dir := filepath.Join(proc, strconv.Itoa(pid))
		err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "cgroup"), []byte("0::/machine.slice/"+cgroup+".scope\n"), 0o600))
		runtest.OK(t, err)
	}
	if n, err := signalIn(proc, id, unix.SIGKILL); err != nil || n != 1 {
		t.Errorf("%d processes, %v", n, err)
		_ = child.Process.Kill() // for the wait to end
	}
	if err := child.Wait(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("the process ended with %v", err)
	}
}
