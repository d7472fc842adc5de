package lab

import (
	"os/exec"
	"testing"
)

// The kernel releases a killed process's files after its descriptors have disappeared, and inotify makes that slow.
func TestAnEndedProcessHoldsNoLock(t *testing.T) {
	const script = `
		set -euo pipefail
		source lib/faults.sh
		lock=$1/lock
		touch "$lock"
		for _ in {1..10}; do
			flock --no-fork "$lock" tail -f "$lock" &
			pid=$!
			until grep -qs ^inotify "/proc/$pid/fdinfo/"* || ((SECONDS > 60)); do :; done
			kill -s KILL "$pid"
			until ended "$pid"; do ((SECONDS <= 60)); done
			flock --nonblock --verbose "$lock" true
		done`
	if output, err := exec.CommandContext(t.Context(), "bash", "-c", script, "bash", t.TempDir()).CombinedOutput(); err != nil {
		t.Errorf("the script failed: %v\n%s", err, output)
	}
}
