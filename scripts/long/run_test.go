package long

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// goTest reports the selected tests as go test does. While the file "broken" exists, TestB panics.
const goTest = `#!/bin/sh
for test in TestA TestB TestC; do
  case "$*" in *$test*) ;; *) continue ;; esac
  echo $test >>"$LONG_DIR/ran"
  if [ $test = TestB ] && [ -e "$LONG_DIR/broken" ]; then echo "--- FAIL: $test (1.00s)"; exit 2; fi
  echo "--- PASS: $test (2.00s)"
done
`

func TestContinuesAndResumes(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"go": goTest, "git": "#!/bin/sh\n", "nproc": "#!/bin/sh\necho 2\n", "broken": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if out, _ := exec.Command("bash", "-c", "type mapfile sha256sum && echo found").Output(); !strings.HasSuffix(string(out), "found\n") {
		t.Skip("needs Bash 4 and GNU coreutils, as make test-long does")
	}
	run := func(wantRan, wantEnd string, fails bool) {
		t.Helper()
		cmd := exec.Command("./run", `first step: echo first >>"$LONG_DIR/ran"; test ! -e "$LONG_DIR/broken"`,
			"lab: lab ./scripts/system TestA TestB TestC", `last: echo last >>"$LONG_DIR/ran"`)
		cmd.Env = append(os.Environ(), "LONG_DIR="+dir, "PATH="+dir+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		ran, _ := os.ReadFile(filepath.Join(dir, "ran"))
		_ = os.Remove(filepath.Join(dir, "ran"))
		if got := strings.Join(strings.Fields(string(ran)), " "); got != wantRan || (err != nil) != fails || !strings.HasSuffix(string(out), wantEnd) {
			t.Fatalf("ran %q, want %q; %v:\n%s", got, wantRan, err, out)
		}
	}
	run("first TestA TestB TestC last", "3 passed, 2 failed, 0 skipped\n", true)
	if err := os.Remove(filepath.Join(dir, "broken")); err != nil {
		t.Fatal(err)
	}
	run("first TestB", "5 passed, 0 failed, 0 skipped\n", false)
	run("", "5 passed, 0 failed, 0 skipped\n", false)
}
