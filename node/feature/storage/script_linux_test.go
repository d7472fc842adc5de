package storage

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
)

// board runs storage.sh on two directories. Each boot has its own mount namespace.
type board struct {
	t   *testing.T
	dir string
}

// interrupting kills the script before its Nth command that changes something.
const interrupting = `#!/bin/sh
echo >>/run/steps
if [ "$(wc -l </run/steps)" = "$N" ]; then kill -9 0; fi
PATH=${PATH#*:} exec "${0##*/}" "$@"`

func newBoard(t *testing.T) board {
	if os.Geteuid() != 0 {
		t.Skip("mounting needs root")
	}
	b := board{t, t.TempDir()}
	writeFiles(t, b.dir, map[string]string{
		"a/node.json": "rows", "b b/volume/file": "rows", "state/storage.sh": script,
		"state/dirs": b.dir + "/a\n" + b.dir + "/b b", "state/next": b.dir + "/ssd/piccolo-1", "ssd/piccolo-1/partial": "",
		"bin/cp": interrupting, "bin/mv": interrupting, "bin/mount": interrupting, "bin/systemctl": "#!/bin/sh\nexit 1",
		"bin/sync": "#!/bin/sh", // it would flush the whole machine
	})
	return b
}

// boot runs the script and then a shell command. It returns the output, and false if either failed.
func (b board) boot(interruptAt int, then string) (string, bool) {
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "setsid", "-w", "unshare", "--mount", "--propagation", "private", "sh", "-ec",
		`mount -t tmpfs tmpfs /run; PATH=$PWD/bin:$PATH; sh "$PWD/state/storage.sh" start "$PWD/bin/piccolo"; `+then)
	c.Dir, c.Env, c.WaitDelay = b.dir, append(os.Environ(), "N="+strconv.Itoa(interruptAt)), time.Second
	out, err := c.CombinedOutput()
	return string(out), err == nil
}

func (b board) must(then string) {
	b.t.Helper()
	if out, ok := b.boot(0, "set -x; "+then); !ok {
		b.t.Fatal(out)
	}
}

func (b board) state() state { return readState(b.dir + "/state") }

const (
	intact = `grep -q rows a/node.json; grep -q rows "b b/volume/file"; touch a/new; `
	// onDisk takes the name of the storage directory.
	onDisk = intact + `[ a -ef "ssd/%[1]s$PWD/a" ]; [ "b b" -ef "ssd/%[1]s$PWD/b b" ]; [ ! -e ssd/%[1]s/partial ]`
)

func TestInterruptedMoveAsRoot(t *testing.T) {
	for step, finished := 1, false; !finished; step++ {
		b := newBoard(t)
		if _, finished = b.boot(step, ":"); step > 30 {
			t.Fatal("the script never finishes")
		}
		b.must(fmt.Sprintf(onDisk, "piccolo-1"))
		if s := b.state(); s.old != "/" || s.next != "" || read(b.dir, "a/node.json") != "" || read(b.dir, "b b/.before-move/volume/file") != "rows" {
			t.Fatalf("after an interruption at step %d, the old files are not set aside: %+v", step, s)
		}
	}
}

func TestAbandonedMoveAsRoot(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"interrupted twice":   {"state/tries": "xx"},
		"not mounted at boot": {"state/next": "/none/piccolo-1"},
		"No space left":       {"bin/cp": "#!/bin/sh\necho No space left >&2; exit 1"},
	} {
		b := newBoard(t)
		writeFiles(t, b.dir, files)
		b.must(intact)
		if s := b.state(); !strings.Contains(s.failure, want) || s.current+s.next+s.old != "" || read(b.dir, "a/node.json") != "rows" {
			t.Errorf("got %+v, want the failure %q", s, want)
		}
	}
}

func TestLifeOnADiskAsRoot(t *testing.T) {
	b := newBoard(t)
	b.must(":")
	writeFiles(t, b.dir, map[string]string{"a/node.json": "written while the mounts were gone"})
	if b.must(intact); read(b.dir, "a/.before-move/node.json") != "rows" {
		t.Error("an old file was replaced")
	}
	b.must(`sh "$PWD/state/storage.sh" delete-old; ` + fmt.Sprintf(onDisk, "piccolo-1"))
	if left, _ := os.ReadDir(b.dir + "/b b"); len(left) > 0 || b.state().old != "" {
		t.Errorf("the old files remain: %v", left)
	}

	// The disk returns once the node has notified the masters, provided that nothing could be written meanwhile.
	runtest.OK(t, os.Rename(b.dir+"/ssd", b.dir+"/unplugged"))
	writeFiles(t, b.dir, map[string]string{"bin/piccolo": "#!/bin/sh\ntouch a/empty || mv unplugged ssd", "bin/sleep": "#!/bin/sh"})
	b.must(fmt.Sprintf(onDisk, "piccolo-1"))

	// A move is made only at boot.
	writeFiles(t, b.dir, map[string]string{"ssd/piccolo-2/partial": ""})
	b.must(`echo "$PWD/ssd/piccolo-2" >state/next; sh "$PWD/state/storage.sh" start true; ` + fmt.Sprintf(onDisk, "piccolo-1"))
	b.must(`[ -e "ssd/piccolo-1$PWD/a/node.json" ]; sh "$PWD/state/storage.sh" delete-old; [ ! -e ssd/piccolo-1 ]; ` + fmt.Sprintf(onDisk, "piccolo-2"))
}
