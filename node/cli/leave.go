package cli

import (
	"bufio"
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
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
)

func yesFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask"}
}

// done is the shape of an answer that says only what was done.
type done struct {
	Done string `json:"done"`
}

func (a *app) leaveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "leave", Usage: "take this node out of its cluster",
		Description: "Asks the daemon on this machine. Containers are stopped and kept, volumes stay; the identity is deleted. Entering another cluster removes the containers.\n\n" +
			examples("piccolo leave", "piccolo leave --yes"),
		Flags: []ucli.Flag{yesFlag()},
		Action: noArguments(func(c *ucli.Context) error {
			conn, err := a.dialLocal()
			if err != nil {
				return err
			}
			defer conn.Close()
			st, err := conn.Status(c.Context)
			if err != nil {
				return a.notMember(err)
			}
			a.warnOfKey("`piccolo backup key --replace FILE` on a master that stays makes another one for the backups to come")
			awaited := awaitedVolumes(st.Value.Self.Volumes)
			if err := a.confirm(c, "This node leaves its cluster, and its containers are stopped; to come back it must join again."+awaited+" Go on?"); err != nil {
				return err
			}
			text := "This node has left its cluster: its containers are stopped, its volumes stay, and its identity is deleted." + awaited
			if st.Value.Self.Mode == modeRemoved {
				text = "The cluster has removed this node already: its identity is deleted here now."
			}
			if err := conn.Leave(c.Context); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.print(done{"left"}, func(w io.Writer) {
				fmt.Fprintln(w, text, "`piccolo join` brings it into one again.")
			})
		}),
	}
}

func (a *app) resetCommand() *ucli.Command {
	return &ucli.Command{
		Name: "reset", Usage: "delete this node's identity, keys and data",
		Description: "Refuses while a daemon runs. On the only master this is the end of the cluster. Containers and images stay with Podman, the configuration file stays too. Entering another cluster removes the containers.\n\n" +
			examples("piccolo reset", "systemctl stop piccolo && piccolo reset --yes"),
		Flags: []ucli.Flag{yesFlag()},
		Action: noArguments(func(c *ucli.Context) error {
			dir := a.settings["data-dir"]
			switch traces, err := a.machine.traces(a.nodeOptions()); {
			case err != nil:
				return err
			case !traces:
				return a.printLine(done{"nothing"},
					"There is no node in %s: nothing was deleted. This machine belongs to no cluster.\n", dir)
			}
			question := fmt.Sprintf("Everything in %s is deleted: the node's identity and keys and, on a master, the cluster's data. Go on?", dir)
			a.warnOfKey("copy it first")
			if err := a.confirm(c, question); err != nil {
				return err
			}
			o := a.nodeOptions()
			if a.root() && a.fileDataDir() == dir { // not of a second node on this machine
				o.Tunnel = a.daemonOptions().Tunnel
			}
			if err := a.machine.reset(c.Context, o); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.printLine(done{"reset"},
				"Deleted the node in %s. This machine belongs to no cluster.\n", dir)
		}),
	}
}

// awaitedVolumes says what becomes of services whose volumes, as APP/VOLUME, are on a node
// that goes; empty for none.
func awaitedVolumes(volumes []string) string {
	if len(volumes) == 0 {
		return ""
	}
	app, _, _ := strings.Cut(volumes[0], "/")
	return fmt.Sprintf(" Volumes on it: %s. Their services wait until it is back, or until `piccolo app start %s --empty`.", plain(strings.Join(volumes, ", ")), plain(app))
}

// warnOfKey says that the recovery key goes with what else lies here.
func (a *app) warnOfKey(remedy string) {
	path := filepath.Join(a.settings["data-dir"], datadir.RecoveryKeyFile)
	if _, err := os.Lstat(path); err == nil {
		a.say("Warning: %s is deleted too: without a copy of it no backup of its cluster can ever be opened (%s).", path, remedy)
	}
}

// notMember is what kept the daemon from being asked: where this machine
// belongs to no cluster that is the reason, as it is for `piccolo run`.
func (a *app) notMember(err error) error {
	if member := setup.Member(a.nodeOptions()); unanswered(err) && errors.Is(member, datadir.ErrNotMember) {
		return member
	}
	return err
}

// disableService stops piccolo.service, if it is this node's.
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

// confirm asks on a terminal; without one --yes is needed.
func (a *app) confirm(c *ucli.Context, question string) error {
	if c.Bool("yes") {
		return nil
	}
	if !isTerminal(a.streams.In) {
		return api.Invalidf("%s: nobody is there to confirm it", c.Command.HelpName).WithHint("say --yes if it is meant")
	}
	fmt.Fprintf(a.streams.Err, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // a read of the terminal cannot be interrupted
		line, _ := bufio.NewReader(io.LimitReader(a.streams.In, 64)).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case said := <-answer:
		if said == "y" || said == "yes" {
			return nil
		}
	case <-c.Context.Done():
		a.say("")
	}
	a.say("Nothing was changed.")
	return exitCode(1)
}
