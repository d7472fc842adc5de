package podman

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A command whose caller has gone is killed, and no process that is not the container's.
func TestExecKillSparesOtherContainers(t *testing.T) {
	child := exec.Command("sleep", "60")
	ok(t, child.Start())
	ended := make(chan error, 1)
	go func() { ended <- child.Wait() }()
	groups, err := os.ReadFile("/proc/" + strconv.Itoa(child.Process.Pid) + "/cgroup")
	ok(t, err)
	own, _, _ := strings.Cut(string(groups), "\n")
	dir, err := os.MkdirTemp("", "pod")
	ok(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	l, err := net.Listen("unix", filepath.Join(dir, "s"))
	ok(t, err)
	container := "another container"
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(versionHeader, "5.4.2")
		_ = json.NewEncoder(w).Encode(execState{Running: true, PID: child.Process.Pid, ContainerID: container})
	})}
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(l)
	}()
	t.Cleanup(func() {
		server.Close()
		<-served
	})
	e, err := New(Options{Socket: l.Addr().String()})
	ok(t, err)
	t.Cleanup(e.Close)
	e.execKill(t.Context(), "session")
	// A process that was sent SIGKILL answers no more, not even before it is gone.
	if err := child.Process.Signal(syscall.SIGCONT); err != nil || len(ended) > 0 {
		t.Fatalf("a process that is not the container's was ended: %v", err)
	}
	container = own
	e.execKill(t.Context(), "session")
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		_ = child.Process.Kill()
		t.Error("waited 10 s for the command to be killed")
	}
}

// The processes of a container, and not the one that watches it.
func TestInContainerExcludesConmonAndOtherContainers(t *testing.T) {
	id, proc := strings.Repeat("0123456789abcdef", 4), t.TempDir()
	ok(t, os.Mkdir(filepath.Join(proc, "7"), 0o700))
	for text, want := range map[string]bool{
		"0::/machine.slice/libpod-" + id + ".scope/container\n":          true,
		"4:pids:/libpod_parent/libpod-" + id + "\n3:cpu:/x\n":            true,
		"0::/machine.slice/libpod-conmon-" + id + ".scope\n":             false,
		"0::/machine.slice/libpod-" + strings.Repeat("f", 64) + ".scope": false,
	} {
		ok(t, os.WriteFile(filepath.Join(proc, "7/cgroup"), []byte(text), 0o600))
		if got := InContainer(proc, 7, id); got != want {
			t.Errorf("InContainer with cgroup %q = %v, want %v", text, got, want)
		}
	}
}
