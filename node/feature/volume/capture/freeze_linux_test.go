package capture

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

const freezeVariable = "PICCOLO_TEST_FREEZE"

func TestMain(m *testing.M) {
	if file := os.Getenv(freezeVariable); file != "" {
		if _, err := Freeze(context.Background(), []string{file}); err == nil {
			fmt.Println("frozen")
			_, _ = io.Copy(io.Discard, os.Stdin)
		}
		return
	}
	m.Run()
}

func contains(file, text string) func() bool {
	return func() bool {
		got, _ := os.ReadFile(file)
		return strings.Contains(string(got), text)
	}
}

// freezeAndDie freezes a cgroup from another process, and kills that. status shows the cgroup's state.
func freezeAndDie(t *testing.T, control, status, frozen, thawed string) {
	child := exec.CommandContext(t.Context(), os.Args[0])
	child.Env = append(os.Environ(), freezeVariable+"="+control)
	_, err := child.StdinPipe()
	must(t, err)
	out, err := child.StdoutPipe()
	must(t, err, child.Start())
	_, err = out.Read(make([]byte, 1))
	must(t, err)
	if !contains(status, frozen)() {
		t.Errorf("%s does not say %q after Freeze", status, frozen)
	}
	must(t, child.Process.Kill())
	_ = child.Wait()
	runtest.Until(t, "the cgroup is thawed", contains(status, thawed))
}

func TestPauseEndsWithItsProcessOrContext(t *testing.T) {
	file := filepath.Join(t.TempDir(), "freezer.state")
	must(t, os.WriteFile(file, nil, 0o600))
	freezeAndDie(t, file, file, "FROZEN", "THAWED")

	ctx, cancel := context.WithCancel(t.Context())
	thaw, err := Freeze(ctx, []string{file, "/nowhere/cgroup.freeze"}) // one container has exited
	must(t, err)
	cancel()
	runtest.Until(t, "the cgroup is thawed", contains(file, "THAWED"))
	must(t, thaw())
}

// The lab's boards may have only version 1.
func TestFreezerOfVersion2AsRoot(t *testing.T) {
	parent := "/sys/fs/cgroup"
	if _, err := os.Stat(parent + "/unified"); err == nil {
		parent += "/unified"
	}
	if _, err := os.Stat(parent + "/cgroup.controllers"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and cgroup v2")
	}
	group, err := os.MkdirTemp(parent, "piccolo-test-")
	must(t, err)
	defer os.Remove(group)
	member := exec.Command("cat")
	_, err = member.StdinPipe()
	must(t, err, member.Start())
	defer member.Wait()
	defer member.Process.Kill()
	must(t, os.WriteFile(group+"/cgroup.procs", fmt.Append(nil, member.Process.Pid), 0))
	freezeAndDie(t, group+"/cgroup.freeze", group+"/cgroup.events", "frozen 1", "frozen 0")
}
