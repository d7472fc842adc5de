//go:build lab && long

package install

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// This file follows a page of the manual as a reader would. docs/dev/testing.md describes what a page may contain.

var (
	blockPattern = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$|^<!-- (run|lab|reboots|exit): (.*?) -->$")
	// fileName matches the end of the sentence that introduces a file, or an edit of one.
	fileName = regexp.MustCompile("`([\\w./-]+)`:\\s*$")
	// readOnly matches the commands that can be repeated until the cluster has reached the state that a page shows.
	readOnly = regexp.MustCompile(`^piccolo (status|forecast|logs|ps|\w+ (ls|show|status))|"TABLE`)
	// terminalToken matches a control sequence, a line ending or a run of text.
	terminalToken = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]|\r*\n|\r|[^\x1b\r\n]+`)
)

const confirmationPrompt = "[y/N] "

// block is a code block of a page, or a comment with an instruction for the test.
type block struct {
	// prose is the text between the previous block and this one.
	prose string
	// kind is the code's language, or the instruction's name.
	kind string
	body string
	// offset is the position of body in the page.
	offset int
}

func parseBlocks(page string) (blocks []block) {
	previousEnd := 0
	for _, match := range blockPattern.FindAllStringSubmatchIndex(page, -1) {
		groups := match[2:6]
		if isComment := groups[0] < 0; isComment {
			groups = match[6:10]
		}
		blocks = append(blocks, block{
			prose:  page[previousEnd:match[0]],
			kind:   page[groups[0]:groups[1]],
			body:   page[groups[2]:groups[3]],
			offset: groups[2],
		})
		previousEnd = match[1]
	}
	return blocks
}

// reader follows pages on a laptop.
type reader struct {
	*laptop
	// compare returns an error unless a command's output agrees with what the page shows.
	compare func(shown, output string) error
	// settleTime is how long a read-only command is repeated.
	settleTime time.Duration
	// nextExitCode is the exit code that the next command must have.
	nextExitCode int
	lastOutput   string
}

// follow does what a block says. It returns the block's body, with the real output in place of the page's.
func (r *reader) follow(b block) string {
	switch b.kind {
	case "console":
		var transcript strings.Builder
		for _, step := range strings.Split("\n"+b.body, "\n$ ")[1:] {
			command, shown, _ := strings.Cut(step, "\n")
			r.enter(command, shown)
			transcript.WriteString("$ " + command + "\n" + r.lastOutput)
		}
		return transcript.String()
	case "run":
		r.prepare(b.body)
	case "lab":
		_, err := r.Run(r.t.Context(), nil, strings.Fields(b.body)...)
		r.check(err)
	case "reboots":
		r.startWhenDown(r.Board(r.number(b.body)))
	case "exit":
		r.nextExitCode = r.number(b.body)
	default:
		r.save(b)
	}
	return b.body
}

func (r *reader) number(text string) int {
	n, err := strconv.Atoi(text)
	r.check(err)
	return n
}

// save writes the file that a block shows, or applies its diff, in the shell's working directory.
func (r *reader) save(b block) {
	name := fileName.FindStringSubmatch(b.prose)
	if name == nil {
		r.t.Fatalf("got no file name and colon before this block, want one:\n%s", b.body)
	}
	file := filepath.Join(strings.TrimSpace(r.read(".directory")), name[1])
	content := b.body
	if b.kind == "diff" {
		old, err := os.ReadFile(file)
		r.check(err)
		content, err = applyDiff(string(old), b.body)
		r.check(err)
	}
	r.check(os.MkdirAll(filepath.Dir(file), 0o755))
	r.check(os.WriteFile(file, []byte(content), 0o644))
}

// applyDiff applies one hunk, which has no header.
func applyDiff(text, hunk string) (string, error) {
	var before, after string
	for line := range strings.Lines(hunk) {
		if line[0] != '+' {
			before += line[1:]
		}
		if line[0] != '-' {
			after += line[1:]
		}
	}
	if n := strings.Count(text, before); n != 1 {
		return "", fmt.Errorf("the file has these lines %d times, want once:\n%s", n, before)
	}
	return strings.Replace(text, before, after, 1), nil
}

// prepare runs a command that the page does not show.
func (r *reader) prepare(command string) {
	output, code := r.shell("set -e; "+command, "")
	r.t.Logf("(hidden) %s\n%s", command, output)
	if code != 0 {
		r.t.Errorf("exit code of %s = %d, want 0", command, code)
	}
}

// enter runs a command, and checks its exit code and its output.
func (r *reader) enter(command, shown string) {
	try := func() error {
		var code int
		r.lastOutput, code = r.shell(command, shown)
		if code != r.nextExitCode {
			return fmt.Errorf("exit code = %d, want %d", code, r.nextExitCode)
		}
		return r.compare(shown, r.lastOutput)
	}
	err := try()
	if err != nil && readOnly.MatchString(command) {
		err = lab.Poll(r.t.Context(), r.settleTime, "the page's output", try)
	}
	r.t.Logf("$ %s\n%s", command, r.lastOutput)
	if err != nil {
		r.t.Errorf("the command %s failed: %v", command, err)
	}
	r.nextExitCode = 0
}

// shell runs a command on a terminal, and returns what remains on the screen. It answers each prompt as in shown, and
// declines any further ones.
func (r *reader) shell(command, shown string) (output string, exitCode int) {
	profile, err := filepath.Abs("testdata/profile.sh")
	r.check(err)
	c := r.startLine([]string{
		"env", "-i", "PATH=" + os.Getenv("PATH"), "HOME=" + r.home,
		"PROGRAM=" + os.Getenv(programVariable), "KEY=" + r.release.Key.Public,
		"bash", "-c", `. "$0"; ` + command, profile,
	})
	defer c.keys.Close()
	r.check(c.keys.SetReadDeadline(time.Now().Add(15 * time.Minute)))
	chunk := make([]byte, 4096)
	for {
		n, err := c.keys.Read(chunk)
		c.screen += string(chunk[:n])
		if errors.Is(err, syscall.EIO) { // the command has exited
			break
		}
		if err != nil {
			r.t.Fatalf("the command %s failed: %v\n%s", command, err, c.screen)
		}
		if strings.HasSuffix(c.screen, confirmationPrompt) {
			_, shown, _ = strings.Cut(shown, confirmationPrompt)
			answer, _, _ := strings.Cut(shown, "\n")
			_, err := c.keys.WriteString(answer + "\n")
			r.check(err)
		}
	}
	_ = c.cmd.Wait() // the caller checks the exit code
	return strings.ReplaceAll(render(c.screen), r.home, "/home/anna"), c.cmd.ProcessState.ExitCode()
}

// render returns the text that a terminal shows in the end, without colors and trailing spaces. Piccolo always redraws
// whole lines, so a line is cleared when the cursor returns to it.
func render(stream string) string {
	var finished []string
	line := ""
	for _, token := range terminalToken.FindAllString(stream, -1) {
		const cursorUp = "\x1b[A"
		switch {
		case strings.HasSuffix(token, "\n"):
			finished = append(finished, strings.TrimRight(line, " ")+"\n")
			line = ""
		case token == "\r":
			line = ""
		case token == cursorUp && len(finished) > 0:
			finished = finished[:len(finished)-1]
		case token[0] != '\x1b':
			line += token
		}
	}
	if line != "" {
		finished = append(finished, line+"\n")
	}
	return strings.Join(finished, "")
}
