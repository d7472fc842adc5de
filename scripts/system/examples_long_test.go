//go:build lab && long

package system

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release/pack"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/scripts/lab"
)

// exampleTime is the deadline for anything that includes the transfer of an example's image.
const exampleTime = 5 * time.Minute

// example is a user's copy of a folder in docs/examples.
type example struct {
	dir string
	// env selects the Podman store that has the layers of its images.
	env []string
}

// shipped unpacks an example as the release tarball has it, and fills the build cache. Call it before starting a lab.
func shipped(t *testing.T, name string) example {
	t.Helper()
	files, err := pack.Source("../..")
	runtest.OK(t, err)
	e := example{dir: filepath.Join(t.TempDir(), name)}
	runtest.OK(t, os.Mkdir(e.dir, 0o755))
	for path, content := range files {
		if file, found := strings.CutPrefix(path, "docs/examples/"+name+"/"); found {
			runtest.OK(t, os.WriteFile(filepath.Join(e.dir, file), content, 0o644))
		}
	}
	e.env = strings.Fields(onHost(t, "../lab/laptop", e.dir))
	return e
}

// onHost runs a command outside the lab and returns its standard output.
func onHost(t testing.TB, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("the program %s failed: %v\n%s", program, err, stderr.String())
	}
	return strings.TrimSpace(string(out))
}

// testedProgram returns the path of the binary that the boards run.
func testedProgram(t testing.TB) string {
	t.Helper()
	path, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	runtest.OK(t, err)
	return path
}

// documented returns commands after checking that each line is in the example's README.
func (e example) documented(t testing.TB, commands string) string {
	t.Helper()
	readme, err := os.ReadFile(filepath.Join(e.dir, "README.md"))
	runtest.OK(t, err)
	for line := range strings.SplitSeq(commands, "\n") {
		if !strings.Contains(string(readme), "    "+line+"\n") {
			t.Fatalf("the README does not have the command %q", line)
		}
	}
	return commands
}

// workstation is a shell on the lab's switch, in an example's directory, that is logged in to a cluster.
type workstation struct {
	example
	c    *cluster
	home string
}

// login returns a workstation for the cluster of master. Each workstation has its own home directory.
func (e example) login(c *cluster, master *lab.Board) *workstation {
	c.t.Helper()
	w := &workstation{example: e, c: c, home: c.t.TempDir()}
	runtest.OK(c.t, os.Symlink(testedProgram(c.t), filepath.Join(w.home, "piccolo")))
	c.expectWith(c.Switch(), master.Exec("cat", dataDir+"/admin.token"), ok(), w.shell("piccolo login "+master.Address()+" --token-file -")...)
	if c.t.Failed() {
		c.t.FailNow()
	}
	c.t.Cleanup(func() {
		if c.t.Failed() {
			ctx, cancel := context.WithTimeout(context.Background(), ready)
			defer cancel()
			out, err := c.Switch().TryExec(ctx, w.shell("piccolo ps; piccolo events | tail -30; piccolo logs --tail 40 "+filepath.Base(e.dir)+" 2>&1 || true")...)
			c.t.Logf("%v\n%s", err, out)
		}
	})
	return w
}

// shell returns the command that runs a script on the switch.
func (w *workstation) shell(script string) []string {
	command := []string{"env", "-C", w.dir, "HOME=" + w.home, "XDG_CONFIG_HOME=", "PATH=" + w.home + ":" + os.Getenv("PATH")}
	return append(append(command, w.env...), "sh", "-ec", script)
}

// run runs a script and returns its standard output. It stops the test if the result is unexpected.
func (w *workstation) run(want expectation, script string) string {
	w.c.t.Helper()
	out := w.c.expect(w.c.Switch(), want, w.shell(script)...)
	w.c.t.Logf("$ %s\n%s", script, tail(out.Err+out.Out, 8))
	if w.c.t.Failed() {
		w.c.t.FailNow()
	}
	return out.Out
}

// follow runs commands from the README, which must succeed.
func (w *workstation) follow(commands string) string {
	w.c.t.Helper()
	return w.run(ok(), w.documented(w.c.t, commands))
}

// followSlow is follow for commands that upload so much that they may exceed the deadline of one lab command.
func (w *workstation) followSlow(commands string) {
	w.c.t.Helper()
	result := filepath.Join(w.c.t.TempDir(), "result")
	w.c.Switch().Spawn(w.shell(fmt.Sprintf("exec >%[1]s.log 2>&1; trap 'echo $? >%[1]s.new; mv %[1]s.new %[1]s' EXIT\n%[2]s", result, w.documented(w.c.t, commands)))...)
	w.awaitFile(result)
	w.run(ok(), fmt.Sprintf("cat %[1]s.log; exit $(cat %[1]s)", result))
}

// awaitFile waits until a background command has created a file.
func (w *workstation) awaitFile(path string) {
	w.c.t.Helper()
	w.c.Eventually(2*exampleTime, path+" exists", func() error {
		_, err := os.Stat(path)
		return err
	})
}

// await repeats a script until it succeeds and its standard output matches a pattern, and returns that output.
func (w *workstation) await(script, pattern string) (out string) {
	w.c.t.Helper()
	w.c.Eventually(2*exampleTime, fmt.Sprintf("%s prints %q", script, pattern), func() (err error) {
		out, err = w.c.Switch().TryExec(w.c.t.Context(), w.shell(script)...)
		if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = fmt.Errorf("it prints %q", out)
		}
		return err
	})
	return out
}
