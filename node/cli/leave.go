package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
)

func yesFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not prompt for confirmation"}
}

func (a *app) leaveCommand() command {
	return command{
		path: "leave", usage: "remove this node from its cluster",
		help: "Requires the local daemon. Stops the containers and deletes the node's identity. Containers and volumes are kept, " +
			"but joining another cluster removes the containers.",
		examples: []string{"piccolo leave", "piccolo leave --yes"},
		flags:    []ucli.Flag{yesFlag()},
		local: func(c *ucli.Context) error {
			conn, err := a.dialLocal()
			if err != nil {
				return err
			}
			defer conn.Close()
			st, err := conn.Status(c.Context)
			if err != nil {
				return a.notMember(err)
			}
			a.warnAboutKey("run `piccolo backup key --replace FILE` on a remaining master to create a key for future backups")
			awaited := awaitedVolumes(st.Value.Self.Volumes, []string{"restore a backup with `piccolo volume restore`"})
			if err := a.confirm(c, "This node will leave its cluster, and its containers will be stopped. To return, it must join again."+awaited+" Continue?"); err != nil {
				return err
			}
			text := "This node has left its cluster: its containers are stopped, its volumes are kept, and its identity is deleted." + awaited
			if st.Value.Self.Mode == modeRemoved {
				text = "This node was already removed from its cluster. Its local identity is now deleted."
			}
			if err := conn.Leave(c.Context); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.printLine(op.Outcome{Done: "left"}, "%s Run `piccolo join` to join a cluster again.\n", text)
		},
	}
}

func (a *app) resetCommand() command {
	return command{
		path: "reset", usage: "delete this node's identity, keys and data",
		help: "The daemon must be stopped first. Resetting the only master destroys the cluster. Containers, images and the " +
			"configuration file are kept, but joining another cluster removes the containers.",
		examples: []string{"piccolo reset", "systemctl stop piccolo && piccolo reset --yes"},
		flags:    []ucli.Flag{yesFlag()},
		local: func(c *ucli.Context) error {
			dir := a.settings["data-dir"]
			switch traces, err := a.machine.traces(a.nodeOptions()); {
			case err != nil:
				return err
			case !traces:
				return a.printLine(op.Outcome{Done: "nothing"},
					"No node found in %s; nothing was deleted. This machine is not in a cluster.\n", dir)
			}
			question := fmt.Sprintf("Everything in %s will be deleted: the node's identity and keys and, on a master, the cluster's data. Continue?", dir)
			a.warnAboutKey("copy it first")
			if err := a.confirm(c, question); err != nil {
				return err
			}
			o := a.nodeOptions()
			if a.root() && a.fileDataDir() == dir { // skip for an additional node on this machine
				o.Tunnel = a.daemonOptions().Tunnel
			}
			if err := a.machine.reset(c.Context, o); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.printLine(op.Outcome{Done: "reset"}, "Deleted the node in %s. This machine is no longer in a cluster.\n", dir)
		},
	}
}

// awaitedVolumes returns a warning about the volumes (APP/VOLUME) on a node that is being removed, or "" if there are
// none. restores has the ways to restore them.
func awaitedVolumes(volumes, restores []string) string {
	if len(volumes) == 0 {
		return ""
	}
	app, _, _ := strings.Cut(volumes[0], "/")
	keep := ""
	if len(restores) > 0 {
		keep = " Otherwise, " + strings.Join(restores, ", and ") + "."
	}
	return sanitize(fmt.Sprintf(" Volumes on the node: %s. Their services will wait until it returns.%s To start without the data, run the command that `piccolo app show %s` names.",
		strings.Join(volumes, ", "), keep, app))
}

// warnAboutKey warns if the data directory contains the recovery key, which would be deleted with it.
func (a *app) warnAboutKey(remedy string) {
	path := filepath.Join(a.settings["data-dir"], datadir.RecoveryKeyFile)
	if _, err := os.Lstat(path); err == nil {
		a.notef("Warning: %s will be deleted too. Without a copy, the cluster's backups can never be decrypted (%s).", path, remedy)
	}
}

// notMember returns datadir.ErrNotMember, like `piccolo run`, if the daemon is unreachable because this machine is not
// in a cluster. Otherwise it returns err.
func (a *app) notMember(err error) error {
	if member := setup.Member(a.nodeOptions()); notListening(err) && errors.Is(member, datadir.ErrNotMember) {
		return cmp.Or(a.storageAbsent(), member)
	}
	return err
}

// disableService stops and disables piccolo.service if the service runs this node.
func (a *app) disableService(ctx context.Context) error {
	if !a.booted() || !a.root() || a.fileDataDir() != a.settings["data-dir"] {
		return nil
	}
	u, err := a.unit()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return u.Disable(ctx)
}

// confirm prompts for confirmation. Without a terminal, --yes is required.
func (a *app) confirm(c *ucli.Context, question string) error {
	if c.Bool("yes") {
		return nil
	}
	if !isTerminal(a.streams.In) {
		return api.Invalidf("%s: cannot prompt for confirmation without a terminal", c.Command.HelpName).WithHint("use --yes to confirm")
	}
	if a.agrees(c.Context, question) {
		return nil
	}
	a.notef("Nothing was changed.")
	return exitCode(1)
}

// agrees asks a question on the terminal.
func (a *app) agrees(ctx context.Context, question string) bool {
	fmt.Fprintf(a.streams.Err, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // a terminal read cannot be interrupted
		line, _ := bufio.NewReader(io.LimitReader(a.streams.In, 64)).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case reply := <-answer:
		return reply == "y" || reply == "yes"
	case <-ctx.Done():
		a.notef("")
		return false
	}
}
