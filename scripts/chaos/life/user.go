package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// The promises that a violation names.
const (
	dataStays    = "data stays with its service"
	greenIsTrue  = "green is true"
	prepareFirst = "prepare, then stop"
	operationEnd = "every operation ends"
	rightsFollow = "rights follow the effect"
	nothingGrows = "time changes nothing"
	asExpected   = "the result is what the user asked for"
	// harness is a failure of the lab or of this program.
	harness = "run"
)

const (
	// commandLimit is how long a command may run, and settleLimit how long its effects may take afterwards.
	commandLimit, settleLimit = 4 * time.Minute, 2 * time.Minute
	// answerLimit is how long a running service may take to answer.
	answerLimit = 30 * time.Second
)

const exitInvalid, exitNotFound, exitFailed, exitUnavailable, exitDenied = 2, 3, 4, 5, 6

// The laptop's logins. Each app also has an operator, under its own name.
const admin, stranger = "admin", "stranger"

// violation ends an operation by panic, as t.Fatal ends a test, so that operations read like a user's steps.
type violation struct {
	promise, text string
	// refused means that a command failed with a reason, which it may do during a disturbance.
	refused bool
}

func fail(promise, format string, args ...any) {
	panic(&violation{promise: promise, text: fmt.Sprintf(format, args...)})
}

func require(promise string, err error) {
	if err != nil {
		fail(promise, "%v", err)
	}
}

func must[T any](value T, err error) T {
	require(harness, err)
	return value
}

// catch returns the violation that ended do, if any.
func catch(do func()) (v *violation) {
	defer func() {
		r := recover()
		if v, _ = r.(*violation); r != nil && v == nil {
			panic(r)
		}
	}()
	do()
	return nil
}

// poll is like lab.Poll, with pauses that leave the CPUs to the boards.
func poll(ctx context.Context, limit time.Duration, what string, try func() error) error {
	return lab.Poll(ctx, limit, what, func() error {
		err := try()
		if err != nil {
			_ = lab.Sleep(ctx, 400*time.Millisecond)
		}
		return err
	})
}

// user types commands on a laptop, one at a time.
type user struct {
	*world
	name   string
	random *rand.Rand
	typed  []string
}

// result is the output and exit code of a command.
type result struct {
	line, out string
	code      int
	// again is set if a disturbance may have affected the command. It repeats the command afterwards.
	again func() result
}

// expect fails unless the command ended with one of the codes.
func (r result) expect(codes ...int) result {
	if !slices.Contains(codes, r.code) && r.again != nil {
		r = r.again()
	}
	if !slices.Contains(codes, r.code) {
		panic(&violation{asExpected, fmt.Sprintf("`piccolo %s` exited with %d, want %v:\n%s", r.line, r.code, codes, tail(r.out, 12)), true})
	}
	return r
}

func (u *user) oneIn(n int) bool { return u.random.IntN(n) == 0 }

func (u *user) log(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	u.Note("%s: %s", u.name, line)
	u.typed = append(u.typed, time.Now().UTC().Format("15:04:05 ")+line)
}

// piccolo runs a command as the administrator. It must succeed.
func (u *user) piccolo(format string, args ...any) string {
	return u.command(admin, 0, fmt.Sprintf(format, args...)).expect(0).out
}

// disturbance matches the reasons for which a command may fail during a drain or a fault: its outcome is unknown, or a node
// that it needs is away. An election is no such reason, because the other masters have a quorum.
var disturbance = regexp.MustCompile(`may or may not have taken effect|check its result|(?i:\blost\b|maintenance)|NotReady|not connected`)

// command runs piccolo with a login in the user's directory. Unless interrupt is 0, the user presses Ctrl-C after that time.
// Piccolo does not repeat `app run`, so the user does if a change of the masters has cut it short.
func (u *user) command(login string, interrupt time.Duration, line string) result {
	term := u.term.Load()
	overlaps := u != &u.admin && u.unsettled()
	r := u.execute(login, interrupt, line)
	if overlaps && r.code != 0 && u.disturbanceExplains(r.out) {
		r.again = func() result {
			<-u.calm
			u.log("# once more")
			return u.repeat(login, line)
		}
	}
	cutShort := strings.HasPrefix(line, "app run ") && r.code == exitUnavailable && interrupt == 0
	if cutShort && !u.disturbed.Load() && (u.rolesChange.Load() || u.readTerm() != term) {
		u.Say("%s: repeating `piccolo %s` after a change of the masters", u.name, line)
		u.nodesReady()
		r = u.repeat(login, line)
	}
	return r
}

// disturbanceExplains reports whether the overlapping drain or fault explains a failed command's output.
func (u *user) disturbanceExplains(out string) bool {
	if disturbance.MatchString(out) {
		return true
	}
	// A fault, unlike planned work, may take the database from a running job, or cut the power of its node.
	lostDatabase := strings.Contains(out, "/job failed: exited")
	lostPower := strings.Contains(out, "/job failed: interrupted when the node")
	return u.overlapping == faulty && (lostDatabase || lostPower)
}

// repeat runs a command again. If the first attempt has started a job, the user waits for the end of that run.
func (u *user) repeat(login, line string) (r result) {
	require(operationEnd, poll(u.ctx, settleLimit, "the first run ends", func() error {
		if r = u.execute(login, 0, line); r.code == exitFailed && strings.Contains(r.out, "is already running") {
			return errors.New(r.out)
		}
		return nil
	}))
	return r
}

func (u *user) execute(login string, interrupt time.Duration, line string) result {
	ctx, cancel := context.WithTimeout(u.ctx, commandLimit)
	defer cancel()
	u.log("%s$ piccolo %s", login, line)
	if interrupt > 0 {
		u.log("Ctrl-C after %s", interrupt)
	}
	r := result{line: line}
	r.out, r.code = u.site.Type(ctx, Command{strings.Fields(line), filepath.Join(u.dir, u.name), filepath.Join(u.dir, "homes", login), interrupt})
	if !strings.HasPrefix(line, "key create") {
		u.Note("%s: exit code %d\n%s", u.name, r.code, tail(r.out, 20))
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		fail(operationEnd, "`piccolo %s` still ran after %s:\n%s", line, commandLimit, tail(r.out, 12))
	}
	return r
}

// unsettled reports whether a disturbance that overlaps all operations has yet to end.
func (w *world) unsettled() bool {
	select {
	case <-w.calm:
		return false
	default:
		return w.calm != nil
	}
}

// write saves a file in the user's directory.
func (u *user) write(name, content string) {
	require(harness, os.MkdirAll(filepath.Dir(filepath.Join(u.dir, u.name, name)), 0o755))
	require(harness, os.WriteFile(filepath.Join(u.dir, u.name, name), []byte(content), 0o600))
}

// login stores a credential under a login's name.
func (u *user) login(login, token string) {
	u.write("token", token)
	u.command(login, 0, "login "+cmp.Or(u.Simulation.API, lab.FirstAddress)+" --token-file token").expect(0)
}

// addOperator creates a login that is limited to the app of the same name.
func (u *user) addOperator(name string) {
	words := strings.Fields(u.piccolo("key create %s --role operator --app %[1]s", name))
	u.login(name, slices.MaxFunc(words, func(a, b string) int { return len(a) - len(b) }))
}

// tail returns the last lines of text, indented.
func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return "      " + strings.Join(all[max(0, len(all)-lines):], "\n      ")
}
