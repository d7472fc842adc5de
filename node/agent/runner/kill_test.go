package runner

import (
	"os/exec"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
)

// TestKillContainerSparesAReusedPID kills a process of the container's control group, and none that only has its
// number.
func TestKillContainerSparesAReusedPID(t *testing.T) {
	t.Parallel()
	sleep := exec.Command("sleep", "60")
	if err := sleep.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- sleep.Wait() }()
	if err := killContainer(podman.Container{ID: "another container", PID: sleep.Process.Pid}); err != nil {
		t.Error(err)
	}
	select {
	case <-ended:
		t.Fatal("a process was killed that is not the container's")
	case <-time.After(50 * time.Millisecond):
	}
	if err := killContainer(podman.Container{ID: "/", PID: sleep.Process.Pid}); err != nil { // in every group's path
		t.Error(err)
	}
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Fatal("the process is still running after 30 s")
	}
	if err := killContainer(podman.Container{ID: "/", PID: sleep.Process.Pid}); err != nil {
		t.Errorf("one that has gone: %v", err)
	}
}
