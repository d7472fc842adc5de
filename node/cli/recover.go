package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v5"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
)

// recoverPatience is how long a node may take to become the master: it restarts
// its parts, and copies its store.
const recoverPatience = 30 * time.Second

// recovered is the answer of a recovery.
type recovered struct {
	api.RecoveryOutlook
	// Seconds until the node served as the master.
	Seconds float64 `json:"seconds"`
}

func (a *app) recoverCommand() *ucli.Command {
	return &ucli.Command{
		Name: "recover", Usage: "make this master the one that counts, after the others are lost",
		Description: "For a standby whose active master is lost for good, or the last of three masters. Asks the daemon on this machine.\n" +
			"It says first what it cannot know. All nodes come over by themselves; a lost master that comes back follows as a standby.\n\n" +
			examples("piccolo recover", "piccolo recover --yes -o json"),
		Flags:  []ucli.Flag{yesFlag()},
		Action: noArguments(a.recover),
	}
}

func (a *app) recover(c *ucli.Context) error {
	conn, err := a.dialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	outlook, err := conn.RecoveryOutlook(c.Context)
	if err != nil {
		return a.notRunning(err)
	}
	a.outlookPage(outlook)
	if err := a.confirm(c, fmt.Sprintf("%s becomes the master, with what it knows. Go on?", plain(outlook.Node))); err != nil {
		return err
	}
	began := a.now()
	if outlook, err = conn.Recover(c.Context); err != nil {
		return err
	}
	if err := untilRecovered(c.Context, conn, outlook.Epoch); err != nil {
		return err
	}
	done := recovered{outlook, a.now().Sub(began).Seconds()}
	return a.printLine(done,
		"%s is the master now, in epoch %d of the cluster's history, after %.1f s. The nodes come over by themselves.\n", plain(done.Node), done.Epoch, done.Seconds)
}

// notRunning says what to do about a daemon that does not run.
func (a *app) notRunning(err error) error {
	err = a.notMember(err)
	var known *api.Error
	if errors.As(err, &known) && unanswered(err) {
		return &api.Error{Kind: known.Kind, Message: known.Message, Err: err, Hint: "the daemon does it: `systemctl start piccolo` (or `piccolo run`), then again"}
	}
	return err
}

// outlookPage goes to stderr: it is what is asked about, not the answer.
func (a *app) outlookPage(o api.RecoveryOutlook) {
	newest := fmt.Sprintf("revision %d", o.Revision)
	if !o.RevisionAt.IsZero() {
		newest += fmt.Sprintf(", of %s (%s)", o.RevisionAt.Local().Format(time.DateTime), ago(o.RevisionAt, a.now()))
	}
	a.say("%s would begin epoch %d of the cluster's history with what it knows. Its newest write is %s.", plain(o.Node), o.Epoch, newest)
	for _, w := range o.Warnings {
		a.say("  - %s", plain(w))
	}
}

// untilRecovered waits until the node serves in the epoch. Its socket is away
// for a moment meanwhile. Before that it is not asked for what is surely the
// newest: such a question waits for the lost masters, and the node's stop for it.
func untilRecovered(ctx context.Context, conn *client.HTTP, epoch uint64) error {
	patient, cancel := context.WithTimeout(ctx, recoverPatience)
	defer cancel()
	last := errors.New("it has not answered")
	_, err := backoff.Retry(patient, func() (struct{}, error) {
		st, err := conn.Stale().Status(patient)
		if err == nil && st.Value.Self.Epoch >= epoch {
			st, err = conn.Status(patient)
		}
		switch {
		case err != nil:
			last = err
		case st.Value.Self.Epoch < epoch || st.AsOf != nil || st.Value.AsOf != nil:
			last = errors.New("it does not lead yet")
			if s := st.Value.Self.Store; s != nil && s.Reason != "" {
				last = errors.New(s.Reason)
			}
		default:
			return struct{}{}, nil
		}
		return struct{}{}, last
	}, backoff.WithBackOff(backoff.NewConstantBackOff(100*time.Millisecond)), backoff.WithMaxElapsedTime(0))
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("recover: wait until this node is the master: %w; it goes on, and `piccolo status` says how it stands", ctx.Err())
	}
	if err != nil {
		return api.Unavailablef("recover: this node is not the master after %s: %w", recoverPatience, last).WithHint("see its log: `journalctl --namespace +piccolo -u piccolo`; `piccolo status` says how it stands")
	}
	return nil
}
