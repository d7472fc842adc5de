package cli

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/cli/internal/boardcmd"
)

func TestNodeCommandsRequireLinux(t *testing.T) {
	for command, says := range map[string]string{
		"init": "piccolo init requires Linux", "run": "requires Linux", "backup restore -": "requires Linux", "check --fix": "requires Linux",
		"init --help": "create a cluster", "version": "piccolo v1",
	} {
		var out strings.Builder
		a := newApp(Streams{In: strings.NewReader(""), Out: &out, Err: &out}, Environment{Build: Build{Version: "v1"}})
		a.system, a.board.Machine = "darwin", boardcmd.Machine{}
		code := a.run(t.Context(), strings.Fields("piccolo "+command))
		if !strings.Contains(out.String(), says) || (code == 2) != strings.Contains(says, "Linux") {
			t.Errorf("%s: exit code %d: %s", command, code, &out)
		}
	}
}
