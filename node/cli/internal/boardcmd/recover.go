package boardcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v7"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/adapter"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume"
)

// recoverTimeout is how long a node may take to become the active master, which involves restarting its components and
// copying its store.
const recoverTimeout = 30 * time.Second

// recovered is the output of `piccolo recover -o json`.
type recovered struct {
	api.RecoveryOutlook
	// Seconds is the time until the node was serving as the master.
	Seconds float64 `json:"seconds"`
}

// RecoverCommand returns `piccolo recover`.
func (a *Commands) RecoverCommand() kit.Command {
	return kit.Command{
		Path:  "recover",
		Usage: "make this master the active one after the others are lost",
		Help: "Run this on a standby whose active master is permanently lost, or on the last of three masters. " +
			"Requires the local daemon.\nWarns about possibly missing data first. " +
			"All nodes reconnect automatically, and a lost master that returns becomes a standby.\n" +
			"If a master was stolen, remove it with \"piccolo node rm\", and then use --new-keys. " +
			"That replaces the cluster's CA and all keys and tokens, " +
			"and prints a command to run on every other node.\n" +
			"If a wrong clock has moved the cluster's time ahead, set the clocks, and then use --clock on each master.",
		Examples: []string{
			"piccolo recover",
			"piccolo recover --yes -o json",
			"piccolo recover --new-keys",
			"piccolo recover --clock",
		},
		Flags: []ucli.Flag{
			kit.YesFlag(),
			&ucli.BoolFlag{Name: "new-keys", Usage: "replace the cluster's CA, keys and tokens"},
			&ucli.BoolFlag{Name: "clock", Usage: "set the cluster's time back to this node's clock"},
			&ucli.BoolFlag{
				Name:  "foreground",
				Usage: "with --new-keys, run the daemon in this terminal instead of under systemd",
			},
		},
		Local: a.recover,
	}
}

func (a *Commands) recover(c *ucli.Context) error {
	if c.Bool("new-keys") {
		return a.newKeys(c)
	} else if c.Bool("foreground") {
		return api.Invalidf("--foreground requires --new-keys")
	} else if c.Bool("clock") {
		return a.resetClock(c)
	}
	conn, err := a.DialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	outlook, err := conn.RecoveryOutlook(c.Context)
	if err != nil {
		return a.notRunning(err)
	}
	a.outlookPage(outlook)
	question := fmt.Sprintf("%s will become the active master, using its copy of the data. Continue?",
		display.Sanitize(outlook.Node))
	if err := a.Confirm(c, question); err != nil {
		return err
	}
	began := a.Now()
	if outlook, err = conn.Recover(c.Context); err != nil {
		return err
	}
	if err := UntilRecovered(c.Context, conn, outlook.Epoch); err != nil {
		return err
	}
	done := recovered{outlook, a.Now().Sub(began).Seconds()}
	terminal := adapter.TerminalOf(a.Session, c, conn)
	// --yes consents to the recovery, not to the loss of an app's data.
	defer volume.OfferTakeovers(op.WithTerminal(c.Context, terminal), conn, !c.Bool("yes"))
	return a.PrintLine(done,
		"%s is now the active master (epoch %d, after %.1f s). The nodes will reconnect automatically.\n",
		done.Node, done.Epoch, done.Seconds)
}

// notRunning adds a hint to err if the daemon is not running.
func (a *Commands) notRunning(err error) error {
	err = a.notMember(err)
	if known, ok := errors.AsType[*api.Error](err); ok && kit.NotListening(err) {
		return &api.Error{
			Kind:    known.Kind,
			Message: known.Message,
			Err:     err,
			Hint:    "start the daemon with `systemctl start piccolo` (or `piccolo run`), then try again",
		}
	}
	return err
}

// outlookPage writes to stderr, because it is part of the prompt.
func (a *Commands) outlookPage(o api.RecoveryOutlook) {
	newest := fmt.Sprintf("revision %d", o.Revision)
	if !o.RevisionAt.IsZero() {
		newest += fmt.Sprintf(", from %s (%s)",
			o.RevisionAt.Local().Format(time.DateTime), display.Ago(o.RevisionAt, a.Now()))
	}
	a.Notef("%s would start epoch %d from its copy of the data. Its latest write is %s.",
		display.Sanitize(o.Node), o.Epoch, newest)
	for _, w := range o.Warnings {
		a.Notef("  - %s", display.Sanitize(w))
	}
}

// UntilRecovered waits until the node is serving in epoch. Its socket is briefly unavailable in between. Until the
// epoch starts, only stale reads are used: a consistent read would block on the lost masters and delay the node's
// restart.
func UntilRecovered(ctx context.Context, conn *client.HTTP, epoch uint64) error {
	limited, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	last := errors.New("the daemon has not responded")
	_, err := backoff.Retry(limited, func() (struct{}, error) {
		st, err := conn.Stale().Status(limited)
		if err == nil && st.Value.Self.Epoch >= epoch {
			st, err = conn.Status(limited)
		}
		switch {
		case err != nil:
			last = err
		case st.Value.Self.Epoch < epoch || st.AsOf != nil || st.Value.AsOf != nil:
			last = errors.New("it is not the leader yet")
			if s := st.Value.Self.Store; s != nil && s.Reason != "" {
				last = errors.New(s.Reason)
			}
		default:
			return struct{}{}, nil
		}
		return struct{}{}, last
	}, backoff.WithBackOff(backoff.NewConstantBackOff(100*time.Millisecond)), backoff.WithMaxElapsedTime(0))
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("stopped waiting for this node to become the master: %w; "+
			"the recovery continues, run `piccolo status` to see the progress", ctx.Err())
	}
	if err != nil {
		return api.Unavailablef("this node did not become the master within %s: %w", recoverTimeout, last).
			WithHint("run `piccolo status`, and check the log with `journalctl --namespace +piccolo -u piccolo`")
	}
	return nil
}
