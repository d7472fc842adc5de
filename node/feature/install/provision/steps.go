package provision

import (
	"context"
	_ "embed" // the scripts
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/docker/go-units"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

var (
	//go:embed packages.sh
	packagesScript string
	//go:embed unpack.sh
	unpackScript string
)

const (
	// slowTimeout is the timeout for apt and for copying the tarball. It allows for the slowest board on a poor link.
	slowTimeout = 45 * time.Minute
	// reloginTimeout is how long a board may take to boot.
	reloginTimeout = 5 * time.Minute
	reloginPause   = 2 * time.Second
	// prepareTries is the number of attempts to prepare a board if its connection breaks.
	prepareTries = 3
	// joinTimeout leaves time to approve a board if the cluster requires approval.
	joinTimeout  = 10 * time.Minute
	readyTimeout = time.Minute
	// rebootFlag is on a tmpfs, so it exists only until the board reboots.
	rebootFlag = "/run/piccolo-install.reboot"
)

// prepare performs the steps that do not depend on other boards.
func (r *run) prepare(ctx context.Context, b *target) error {
	b.shell.relogin = func(ctx context.Context) error { return r.relogin(ctx, b) }
	for try := 1; ; try++ {
		err := r.prepareOnce(ctx, b)
		if !errors.Is(err, errDisconnected) || try == prepareTries || !b.shell.awaitEnd(ctx, reloginPause) || ctx.Err() != nil {
			return err
		}
		r.terminal.progress(b.Address, errDisconnected.Error())
	}
}

func (r *run) prepareOnce(ctx context.Context, b *target) error {
	if b.member() != nil {
		// On an existing node, join only starts the service if it is not running.
		_, err := b.shell.do(ctx, piccolo("join"))
		return during("start the node", err)
	}
	if packages := b.work.packages; len(packages) > 0 {
		r.step(b, packagesStep(b))
		if _, err := b.shell.do(ctx, script{text: packagesScript, args: packages, timeout: slowTimeout}); err != nil {
			e := api.Classify(during("install packages", err))
			if e.Hint == "" && ctx.Err() == nil {
				e.Hint = "check that the board can reach its package mirror; " +
					"see /run/piccolo-apt.log on the board for apt's output"
			}
			return e
		}
		b.work.packages = nil
	}
	if b.work.arch != "" {
		r.step(b, r.installStep(b))
		if err := r.install(ctx, b); err != nil {
			return during("install piccolo", err)
		}
		b.work.arch = ""
	}
	r.step(b, checkStep)
	reboot, err := b.check(ctx, true)
	if err == nil && b.Storage != "" && b.storage(ctx, storage.DoVerify) != nil {
		r.step(b, storageStep(b))
		reboot = true
		err = b.storage(ctx, storage.DoMove)
	}
	if err != nil || !reboot {
		return err
	}
	r.step(b, rebootStep)
	if err := b.reboot(ctx); err != nil {
		return during("reboot", err)
	}
	if b.Storage != "" {
		if err := b.storage(ctx, storage.DoVerify); err != nil {
			return err
		}
	}
	_, err = b.check(ctx, false)
	return err
}

// storage runs a step of moving the board's storage. A starting piccolo-storage.service may still be copying.
func (b *target) storage(ctx context.Context, do string) error {
	const text = `systemctl start piccolo-storage.service 2>/dev/null || :; piccolo -o json "$@"`
	step := storage.Step{Do: do, Disk: b.Storage}
	_, err := b.shell.do(ctx, script{text: text, args: []string{storage.Command, step.String()}, timeout: slowTimeout})
	return during("move the storage", err)
}

func storageStep(b *target) string { return "put the storage on " + b.Storage }

const checkStep, rebootStep = "check the board and apply safe fixes", "reboot"

// plannedSteps returns the steps that prepare would perform.
func (r *run) plannedSteps(b *target) (steps []string) {
	if len(b.work.packages) > 0 {
		steps = append(steps, packagesStep(b))
	}
	if b.work.arch != "" {
		steps = append(steps, r.installStep(b))
	}
	steps = append(steps, checkStep)
	if b.Storage != "" {
		steps = append(steps, storageStep(b))
	}
	if b.facts.memoryCgroupOff || b.Storage != "" {
		steps = append(steps, rebootStep)
	}
	return steps
}

func packagesStep(b *target) string { return "install " + strings.Join(b.work.packages, ", ") }

func (r *run) installStep(b *target) string {
	m := r.opts.Release.Manifest
	size := units.BytesSize(float64(m.Tarballs[b.work.arch].Size))
	return fmt.Sprintf("copy and install piccolo %s for %s (%s)", m.Version, b.work.arch, size)
}

func (r *run) install(ctx context.Context, b *target) error {
	file, err := os.Open(r.tarballs[b.work.arch])
	if err != nil {
		return err
	}
	defer file.Close()
	t := r.opts.Release.Manifest.Tarballs[b.work.arch]
	unpackedKiB := strconv.FormatInt(t.UnpackedSize>>10, 10)
	_, err = b.shell.do(ctx, script{
		text:    unpackScript,
		args:    []string{t.Digest, unpackedKiB},
		stdin:   file,
		timeout: slowTimeout,
	})
	return err
}

// check runs `piccolo check --fix` and reports whether a reboot is the only remaining step.
func (b *target) check(ctx context.Context, mayReboot bool) (reboot bool, err error) {
	res, err := b.shell.try(ctx, piccolo("check", "--fix"))
	if err != nil {
		return false, during("check the board", err)
	}
	var report struct {
		Results []readiness.Result `json:"results"`
	}
	if json.Unmarshal([]byte(res.stdout), &report) != nil {
		return false, during("check the board", res.failure())
	}
	return judgeCheck(report.Results, mayReboot)
}

func judgeCheck(results []readiness.Result, mayReboot bool) (reboot bool, err error) {
	var found, fixes []string
	for _, res := range results {
		switch {
		case res.Severity != readiness.SeverityError:
		case slices.Contains([]string{"hostname", "ports"}, res.Check):
			// init and join check these with the node's name and role
		case res.RebootNeeded && res.Fix == "" && mayReboot:
			reboot = true
		default:
			found = append(found, res.Check+": "+res.Found)
			fixes = append(fixes, res.Mend)
		}
	}
	if len(found) > 0 {
		return false, api.Unavailablef("the board is not ready: %s", strings.Join(found, "; ")).
			WithHint("%s", strings.Join(fixes, "; "))
	}
	return reboot, nil
}

func (b *target) reboot(ctx context.Context) error {
	rebootScript := script{text: ": >" + rebootFlag + " && sync && systemctl reboot"}
	if _, err := b.shell.do(ctx, rebootScript); err != nil && !errors.Is(err, errDisconnected) {
		return err
	}
	_, err := backoff.Retry(ctx, func() (string, error) {
		b.shell.awaitEnd(ctx, time.Minute) // the next script then reconnects
		out, err := b.shell.do(ctx, script{
			text: "if [ -e " + rebootFlag + " ]; then echo the board did not reboot >&2; exit 1; fi; timeout 60 systemctl is-system-running --wait || :",
		})
		if b.shell.gone != nil {
			return "", backoff.Permanent(err)
		}
		return out, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(reloginPause)), backoff.WithMaxElapsedTime(reloginTimeout))
	return backoff.LastError(err)
}

// relogin reconnects to a board after a lost link or a reboot of the board or its jump host.
func (r *run) relogin(ctx context.Context, b *target) error {
	r.terminal.progress(b.Address, "wait for the board to reconnect")
	_, err := backoff.Retry(ctx, func() (struct{}, error) {
		err := r.terminal.exclusive(func() error { return b.shell.open(ctx) })
		if errors.Is(err, errHostKey) {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(reloginPause)), backoff.WithMaxElapsedTime(reloginTimeout))
	err = backoff.LastError(err)
	if err != nil && !errors.Is(err, errHostKey) && ctx.Err() == nil {
		return api.Unavailablef("the board is still unreachable after %.0f minutes: %s",
			reloginTimeout.Minutes(), api.Classify(err).Message).
			WithHint("check whether its address has changed, and rerun the command when it is reachable")
	}
	return err
}

// enrol runs init or join.
func (r *run) enrol(ctx context.Context, b *target, token string, args ...string) error {
	command := piccolo(args...)
	command.stdin = strings.NewReader(token)
	return r.enrolWith(ctx, b, command)
}

// enrolWith runs a script that makes the board a node, and appends the board's flags to its arguments. It writes the
// origin first, so that every enrolled board has one.
func (r *run) enrolWith(ctx context.Context, b *target, s script) error {
	const writeOrigin = `echo "$1" >/usr/local/share/piccolo/ORIGIN && sync /usr/local/share/piccolo/ORIGIN && shift && `
	var answer struct {
		NodeID   string   `json:"node_id"`
		Warnings []string `json:"warnings"`
	}
	err := b.shell.ask(ctx, script{
		text:    writeOrigin + s.text,
		args:    slices.Concat([]string{r.origin}, s.args, b.flags()),
		stdin:   s.stdin,
		timeout: joinTimeout,
		onLine: func(line string) {
			if strings.HasPrefix(line, "Waiting") { // for approval or for a busy master
				r.terminal.progress(b.Address, line)
			}
		},
	}, &answer)
	b.nodeID = answer.NodeID
	// The installation itself causes the CPU load.
	b.warnings = slices.DeleteFunc(answer.Warnings, func(w string) bool { return strings.HasPrefix(w, "cpu_load:") })
	return err
}

// join enrolls a board with a dedicated token and deletes the token afterward.
func (r *run) join(ctx context.Context, b *target, role topology.Role) error {
	r.step(b, joinStep(role))
	token, err := r.cluster.CreateToken(ctx, api.TokenRequest{
		Role:        role,
		TTL:         topology.Duration(joinTimeout + 5*time.Minute),
		Description: "for " + b.Name,
	})
	if err != nil {
		return during("create a join token", err)
	}
	args := []string{"join", "--token-file=-", "--role=" + string(role)}
	if words := strings.Fields(token.JoinCommand); len(words) > 2 && !strings.HasPrefix(words[2], "-") {
		args = append(args, strings.Trim(words[2], "'")) // the master's address
	}
	err = r.enrol(ctx, b, token.Token, args...)
	_ = r.cluster.DeleteToken(ctx, token.ID) // it expires anyway
	return err
}

func joinStep(role topology.Role) string { return "join as a " + string(role) }

func (r *run) awaitReady(ctx context.Context, b *target) error {
	n, err := backoff.Retry(ctx, func() (topology.Node, error) {
		nodes, err := r.cluster.Nodes(ctx)
		if err != nil {
			return topology.Node{}, during("query the masters", err)
		}
		i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == b.nodeID })
		if i < 0 {
			removed := api.Conflictf("this node was removed from the cluster").
				WithHint("run `piccolo leave` on the board to clear its state")
			return topology.Node{}, backoff.Permanent(removed)
		}
		n := nodes[i]
		if n.Status != topology.StatusReady && n.Status != topology.StatusMaintenance {
			return n, api.Unavailablef("node %s is %s", n.Name,
				strings.TrimSpace(n.Status.Word()+" "+n.Reasons.String())).
				WithHint("run `piccolo node show %s` for details", n.Name)
		}
		return n, nil
	}, backoff.WithBackOff(backoff.NewConstantBackOff(500*time.Millisecond)), backoff.WithMaxElapsedTime(readyTimeout))
	if err != nil {
		return backoff.LastError(err)
	}
	b.node = &n
	r.terminal.progress(b.Address, fmt.Sprintf("%s is %s", n.Name, n.Status.Word()))
	return nil
}
