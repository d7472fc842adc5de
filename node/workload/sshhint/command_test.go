package sshhint_test

import (
	"os/exec"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/sshhint"
)

func TestCommandPassesWordsThroughBothShells(t *testing.T) {
	// Like the real ssh, the function joins its arguments and passes them to another shell.
	const mocks = `ssh() { shift; eval "$*"; }; sudo() { printf '<%s>' "$@"; }; `
	for _, path := range []string{"/srv/db", "/srv/my photos", "/srv/anna's", `/srv/$HOME;"*"`, ""} {
		line := strings.Trim(sshhint.Command("pi2", "mkdir", path), "`")
		got, err := exec.CommandContext(t.Context(), "sh", "-c", mocks+line).Output()
		if want := "<mkdir><" + path + ">"; err != nil || string(got) != want {
			t.Errorf("arguments of %s = %s, %v, want %s", line, got, err, want)
		}
	}
}
