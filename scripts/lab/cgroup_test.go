package lab

import (
	"os/exec"
	"strconv"
	"testing"
)

// A listed process can exit before it is killed, and a process outside the lab can get its PID.
func TestKillSparesAReusedPID(t *testing.T) {
	outsider := exec.CommandContext(t.Context(), "cat")
	input, err := outsider.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := outsider.Start(); err != nil {
		t.Fatal(err)
	}

	const script = `
		set -euo pipefail
		source lib/cgroup.sh
		NAME=reused-pid LAB=$1 outsider=$2 exited=$(echo $BASHPID)
		cgroup_procs() { [[ -e $LAB/listed ]] || echo "$exited $outsider"; touch "$LAB/listed"; }
		cgroup_thaw() { :; }
		cgroup_kill board1`
	kill := exec.CommandContext(t.Context(), "bash", "-c", script, "bash", t.TempDir(), strconv.Itoa(outsider.Process.Pid))
	if output, err := kill.CombinedOutput(); err != nil {
		t.Errorf("cgroup_kill: %v\n%s", err, output)
	}

	input.Close()
	if err := outsider.Wait(); err != nil {
		t.Errorf("the process outside the lab ended with %v, want a normal exit", err)
	}
}
