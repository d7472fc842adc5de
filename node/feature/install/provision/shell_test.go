package provision

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestInterpreterPreservesArgumentsAndInput: arguments stay text, the input arrives whole, and a password that sudo did
// not ask for goes nowhere.
func TestInterpreterPreservesArgumentsAndInput(t *testing.T) {
	args := []string{"it's", "$(echo no) `echo no`", `\n \\ \0101 \c`, "two\nlines", "", " ü %s "}
	s := script{text: "printf '<%s>\\n' \"$@\"\ncat", args: args}
	const input = "\x00\xff binary\n" + marker + "\n"
	cmd := exec.CommandContext(t.Context(), "sh", "-c", interpreter)
	cmd.Stdin = strings.NewReader("echo password\n" + s.encode() + input)
	got, err := cmd.CombinedOutput()
	if want := "\n" + marker + "\n<" + strings.Join(args, ">\n<") + ">\n" + input; err != nil || string(got) != want {
		t.Errorf("%v:\n%q\nwant\n%q", err, got, want)
	}
}

func TestParseFactsToleratesBadValuesButNotTruncation(t *testing.T) {
	now := time.Unix(1000, 0)
	f, err := parseFacts("time=1030\npodman=podman version 5.4.2\ndisk_data=yes 2 /dev/sda1\nprogram=Segmentation fault\nnode={\"id\": \nend=yes\n", now, now.Add(time.Minute))
	if err != nil || f.skew != 0 || f.podman != 5 || f.dataDisk != (volume{"/dev/sda1", 2048, true}) || f.program.Version != "" || f.member != nil || f.leftover != "node.json" {
		t.Errorf("facts = %+v, %v, want no skew, Podman 5, /dev/sda1, and only a leftover node.json", f, err)
	}
	_, err = parseFacts("time=1030\n", now, now)
	wantError(t, "truncated", err, "truncated")
}

func TestFailureSummarizesStderr(t *testing.T) {
	for stderr, want := range map[string]string{
		"Warning: slow\n{\n \"kind\": \"conflict\", \"detail\": \"taken\", \"hint\": \"rename\"\n}\n": "taken (rename)",
		"1\n2\n\n3\n4\n": "2; 3; 4",
		"":               "exit code 7",
	} {
		if got := (result{code: 7, stderr: stderr}).failure().Error(); got != want {
			t.Errorf("failure for stderr %q = %q, want %q", stderr, got, want)
		}
	}
}

func TestSocketPathsAreShort(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("x", 60))
	t.Setenv("TMPDIR", long)
	dir, err := socketDir()
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(dir)
	if len(dir+"/199.0123456789abcdef") >= 104 {
		t.Error(dir)
	}
}

func TestProgressWaitsForAQuestion(t *testing.T) {
	var screen []string
	term := &terminal{print: func(_, text string) { screen = append(screen, text) }}
	_ = term.exclusive(func() error {
		term.progress("a", "step")
		screen = append(screen, "answer")
		return nil
	})
	if strings.Join(screen, " ") != "answer step" {
		t.Error(screen)
	}
}
