package boardcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/unit"
)

// pausedDaemon stops the service for a command that needs the data directory, and starts it again if the command fails.
type pausedDaemon struct {
	a *Commands
	// service is nil if the daemon runs in a terminal, where the user must stop it.
	service Service
	stopped bool
}

func (d *pausedDaemon) stop(ctx context.Context) error {
	if d.service == nil {
		return nil
	}
	running, err := d.service.Running(ctx)
	if err != nil || !running {
		return err
	}
	d.a.Step("stopping " + unit.Name)
	d.stopped = true
	return d.service.Stop(ctx)
}

// resume returns the command's error.
func (d *pausedDaemon) resume(ctx context.Context, failure error) error {
	if d.stopped {
		if err := d.a.startService(ctx, d.service); err != nil {
			d.a.Notef("Warning: %v", err)
		}
	}
	return failure
}

// resetClock does not wait for the daemon, which may lack a quorum until the other masters are reset too.
func (a *Commands) resetClock(c *ucli.Context) error {
	p, err := a.choosePlace(c.Context, false)
	if err != nil {
		return err
	}
	clock := a.Now().UTC().Format(time.DateTime)
	question := "The cluster's time will go back to this node's clock, " + clock + " UTC. " +
		"Certificates, tokens and API keys that expire after that will be valid again, " +
		"unless they were revoked. Continue?"
	if err := a.Confirm(c, question); err != nil {
		return err
	}
	daemon := &pausedDaemon{a: a, service: p.service}
	now, err := setup.ResetClock(c.Context, a.NodeOptions(), daemon.stop)
	if err != nil {
		return daemon.resume(c.Context, err)
	}
	if p.service == nil {
		a.Notef("Start the daemon with `piccolo run`.")
	} else if err := a.startService(c.Context, p.service); err != nil {
		return err
	}
	return a.PrintLine(map[string]any{"time": now.UTC()},
		"This master's time is now %s UTC. Repeat this on any other master. "+
			"Subs follow if their own clocks are right.\n", now.UTC().Format(time.DateTime))
}

// newKeysOutput is the output of `piccolo recover --new-keys -o json`.
type newKeysOutput struct {
	setup.NewKeysResult
	readyAfter
}

func (a *Commands) newKeys(c *ucli.Context) error {
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	question := "The cluster's CA and keys will be replaced, and all tokens, API keys and passwords revoked. " +
		"Every other node is cut off until you run a command on it; its containers keep running. Continue?"
	if err := a.Confirm(c, question); err != nil {
		return err
	}
	daemon := &pausedDaemon{a: a, service: p.service}
	res, err := a.Machine.NewKeys(c.Context, setup.NewKeysOptions{
		Options:    a.NodeOptions(),
		Stop:       daemon.stop,
		Progress:   a.Step,
		ResetClock: c.Bool("clock"),
	})
	if err != nil {
		return daemon.resume(c.Context, err)
	}
	a.PrintWarnings(res.Warnings)
	return a.bringUp(c.Context, p, res.NodeID, func(took time.Duration) error {
		return a.Print(newKeysOutput{res, readyAfter{took.Seconds()}}, func(w io.Writer) { newKeysPage(w, res, took) })
	})
}

func newKeysPage(w io.Writer, res setup.NewKeysResult, took time.Duration) {
	fmt.Fprintf(w, "Cluster %s has new keys, and %s is its only master.\n", res.Cluster, res.Name)
	readyLine(w, took)
	fmt.Fprintf(w, "Admin token   %s (for `piccolo login`; create API keys and set passwords again)\n", res.AdminToken)
	fmt.Fprintf(w, "Recovery key  %s (decrypts new backups; move it off this node and keep it in two safe places)\n",
		res.RecoveryKey)
	if res.OldRecoveryKey != "" {
		fmt.Fprintf(w, "Previous key  %s (decrypts older backups; move it too)\n", res.OldRecoveryKey)
	}
	if len(res.Nodes) > 0 {
		fmt.Fprintf(w, "\nRun this on %s, as root, within 24 hours:\n\n%s\n",
			display.Sanitize(strings.Join(res.Nodes, ", ")), res.JoinCommand)
	}
	fmt.Fprintln(w, "\nThen:")
	for _, name := range res.Masters {
		fmt.Fprintf(w, "  - Run `piccolo node promote %s`.\n", display.Sanitize(name))
	}
	fmt.Fprintln(w, "  - Start the apps that you stopped.")
	if len(res.Secrets) > 0 {
		fmt.Fprintf(w, "  - Change these secrets, which the old keys revealed: %s.\n",
			display.Sanitize(strings.Join(res.Secrets, ", ")))
	}
	fmt.Fprintln(w, "  - Change the credentials of backup targets, and link parent and child clusters again: "+
		"see /usr/local/share/piccolo/docs/recovery.md.")
}
