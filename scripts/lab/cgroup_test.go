package lab

import (
	"os/exec"
	"strconv"
	"testing"
)

// A process can exit after the lab has listed it, and a process outside the lab can get its PID.
func TestSignalsSpareAReusedPID(t *testing.T) {
	const setup = `
		set -euo pipefail
		source lib/common.sh
		source lib/cgroup.sh
		source lib/board.sh
		source lib/faults.sh
		NAME=reused-pid LAB=$1 B=board1 D=$1 outsider=$2 exited=$(echo $BASHPID)
		cgroup_thaw() { :; }`
	for name, script := range map[string]string{
		"killing a board": `
			cgroup_procs() { [[ -e $LAB/listed ]] || echo "$exited $outsider"; touch "$LAB/listed"; }
			cgroup_kill board1`,
		"killing a program": `
			pids_named() { echo "$outsider"; }
			signal_named KILL piccolo`,
		"shutting down": `
			echo "$outsider" >"$D/init.pid"
			echo host >"$D/base"
			emulated() { false; }
			wait_until() { :; }
			board_dead() { :; }
			shut_down`,
	} {
		t.Run(name, func(t *testing.T) {
			outsider := exec.CommandContext(t.Context(), "cat")
			input, err := outsider.StdinPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := outsider.Start(); err != nil {
				t.Fatal(err)
			}

			shell := exec.CommandContext(t.Context(), "bash", "-c", setup+script, "bash", t.TempDir(), strconv.Itoa(outsider.Process.Pid))
			if output, err := shell.CombinedOutput(); err != nil {
				t.Errorf("the script failed: %v\n%s", err, output)
			}

			input.Close()
			if err := outsider.Wait(); err != nil {
				t.Errorf("the process outside the lab ended with %v, want a normal exit", err)
			}
		})
	}
}
