package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) upgradeCommand() *ucli.Command {
	return &ucli.Command{
		Name: "upgrade", Usage: "take all boards to another release, one at a time", ArgsUsage: "RELEASE",
		Description: "RELEASE is the directory of a signed release, or a tarball in it. The boards fetch it from each other. One sub goes first, then the masters with the leader last, then the others. " +
			"Containers keep running, except exclusive ones. A board on which the new program fails goes back by itself, and the upgrade stops there.\n\n" +
			examples("piccolo upgrade dist --dry-run", "piccolo upgrade dist", "piccolo upgrade status", "piccolo upgrade back"),
		Flags: append(gateFlags(), detachFlag(),
			&ucli.BoolFlag{Name: "dry-run", Usage: "only tell who is upgraded in which order, and what restarts"},
			&ucli.StringSliceFlag{Name: "except", Usage: "leave this `BOARD` out; may be repeated"},
		),
		Action: a.serverAction([]string{"RELEASE"}, a.startUpgrade),
		Subcommands: []*ucli.Command{
			a.upgradeStatusCommand(),
			a.upgradeControl("pause", "let no further board begin", "The board that is being upgraded finishes.", (*client.HTTP).PauseUpgrade, false),
			a.upgradeControl("resume", "go on with an upgrade that is paused or has stopped", "A board that has failed tries again.", (*client.HTTP).ResumeUpgrade, true),
			a.upgradeBackCommand(), a.upgradeTrustCommand(), a.upgradeDistrustCommand(), a.upgradeSSHCommand(), a.upgradeBoardCommand(),
		},
	}
}

func gateFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.GenericFlag{Name: "watch", Value: new(days(workload.DefaultUpgradeWatch)), Usage: "a board must be well for this `TIME` with the new program"},
		&ucli.GenericFlag{Name: "timeout", Value: new(days(workload.DefaultUpgradeTimeout)), Usage: "a board that is not well this `TIME` after its restart goes back"},
	}
}

func gateOf(c *ucli.Context) (workload.UpgradeGate, error) {
	g := workload.UpgradeGate{Watch: topology.Duration(c.Duration("watch")), Timeout: topology.Duration(c.Duration("timeout"))}
	return g, g.Validate()
}

func (a *app) startUpgrade(c *ucli.Context, conn *client.HTTP, args []string) error {
	gate, err := gateOf(c)
	if err != nil {
		return err
	}
	set, err := release.Open(args[0])
	if err != nil {
		return api.Invalidf("%w", err)
	}
	request := workload.UpgradeRequest{Manifest: set.Raw, Signature: set.Signature, Gate: gate, Except: strings.FieldsFunc(strings.Join(c.StringSlice("except"), ","), func(r rune) bool { return r == ',' })}
	running, err := conn.Upgrade(c.Context)
	if err == nil && running.State == workload.UpgradeRunning && !c.Bool("dry-run") {
		if running.Back || running.Version != set.Manifest.Version {
			return api.Conflictf("%s is running", running.Title()).WithHint("after `piccolo upgrade pause` another one can take its place")
		}
		a.say("The upgrade to %s is running already.", plain(running.Version))
		return a.followUpgrade(c, conn, running)
	}
	u, err := conn.StartUpgrade(c.Context, request, true)
	if err != nil && classify(err).Kind == api.KindNotFound {
		return api.Conflictf("piccolo on this master is too old to upgrade itself").WithHint("`piccolo upgrade ssh USER@BOARD…` upgrades such boards once")
	} else if err != nil {
		return err
	}
	var tarballs []archive.Blob
	for _, arch := range slices.Sorted(maps.Keys(u.Tarballs)) {
		path, err := set.Check(arch)
		if err != nil {
			return api.Invalidf("%w", err)
		}
		b := archive.Blob{Path: path}
		b.Digest, b.Size = u.Tarballs[arch].Digest, u.Tarballs[arch].Size
		tarballs = append(tarballs, b)
	}
	if c.Bool("dry-run") || len(tarballs) == 0 && running.State != workload.UpgradeStopped && running.State != workload.UpgradePaused {
		return a.print(u, func(w io.Writer) { a.upgradePlanPage(w, u) })
	}
	a.upgradePlanPage(a.streams.Err, u)
	p := &pusher{a: a, conn: conn, pause: sendPause}
	if _, err := p.sendBlobs(c.Context, archive.Image{Blobs: tarballs}); err != nil {
		return fmt.Errorf("send release %s: %w", u.Version, err)
	}
	if u, err = conn.StartUpgrade(c.Context, request, false); err != nil {
		return err
	}
	return a.followUpgrade(c, conn, u)
}

func (a *app) upgradePlanPage(w io.Writer, u workload.Upgrade) {
	g, boards, masters := &grid{app: a, head: []string{"BOARD", "ROLE", "FROM", "TO", "RESTARTS"}}, 0, 0
	masterRestarts := false
	for _, s := range u.Steps {
		if s.Role == topology.RoleMaster {
			masters++
		}
		if s.State == workload.StepSkipped {
			g.add(s.Name, string(s.Role), s.From, "-", "nothing: "+s.Message)
			continue
		}
		boards, masterRestarts = boards+1, masterRestarts || s.Role == topology.RoleMaster
		g.add(s.Name, string(s.Role), s.From, s.To, orDash(strings.Join(s.Restarts, ", ")))
	}
	g.write(w)
	if boards == 0 {
		fmt.Fprintf(w, "No board is to be upgraded to %s.\n", plain(u.Version))
		return
	}
	fmt.Fprintf(w, "One board at a time, each watched for %s. All other containers keep running.\n", span(time.Duration(u.Gate.Watch)))
	if u.Message != "" {
		fmt.Fprintf(w, "It %s.\n", plain(u.Message))
	}
	if masterRestarts && masters < 3 {
		fmt.Fprintln(w, "The cluster takes no changes while its master restarts.")
	}
	if u.NewStore {
		fmt.Fprintln(w, "This release has another etcd: once all masters have it, only a backup leads back. `piccolo backup save` makes one.")
	}
}

const (
	// upgradePoll lies between two questions: a stream would break with each master's restart.
	upgradePoll = time.Second
	// upgradeSilence is for how long no master may answer beyond the gate's timeout: the only one may have to go back.
	upgradeSilence = 3 * time.Minute
)

// followUpgrade tells each change until the upgrade is no longer running. The cluster goes on without it.
func (a *app) followUpgrade(c *ucli.Context, conn *client.HTTP, u workload.Upgrade) error {
	told, heard := map[string]string{}, time.Now()
	for _, s := range u.Steps {
		told[s.Node] = stepText(s)
	}
	for !c.Bool("detach") && u.State == workload.UpgradeRunning {
		if !pause(c.Context, upgradePoll) {
			a.say("The upgrade goes on: `piccolo upgrade pause` holds it.")
			return c.Context.Err()
		}
		now, err := conn.Upgrade(c.Context)
		if err != nil && (!worthAgain(err) || time.Since(heard) > time.Duration(u.Gate.Timeout)+upgradeSilence) {
			return err
		} else if err != nil {
			continue
		}
		u, heard = now, time.Now()
		for _, s := range u.Steps {
			if text := stepText(s); told[s.Node] != text && s.State != workload.StepWaiting {
				told[s.Node] = text
				a.say("%s: %s", plain(s.Name), plain(text))
			}
		}
		if told[""] != u.Message && u.Message != "" && u.State == workload.UpgradeRunning {
			a.say("The upgrade %s.", plain(u.Message))
		}
		told[""] = u.Message
	}
	if u.State == workload.UpgradeStopped {
		return &api.Error{Kind: api.KindInternal, Message: u.Title() + " has stopped at " + u.Message, Hint: stoppedHint}
	}
	return a.print(u, func(w io.Writer) { fmt.Fprintln(w, upgradeSummary(u)) })
}

const stoppedHint = "`piccolo upgrade resume` tries again; `piccolo upgrade back` undoes it"

func stepText(s workload.UpgradeStep) string {
	text := map[workload.StepState]string{
		workload.StepFetching: "fetches the release", workload.StepPrepared: "is prepared", workload.StepInstalling: "installs " + s.To + ", and is watched", workload.StepDone: "runs " + s.To,
	}[s.State]
	if text == "" {
		text = strings.ToLower(string(s.State))
	}
	return strings.TrimSuffix(text+": "+s.Message, ": ")
}

func upgradeSummary(u workload.Upgrade) string {
	var done, wanted int
	var left []string
	for _, s := range u.Steps {
		switch {
		case s.State == workload.StepDone:
			done, wanted = done+1, wanted+1
		case s.State != workload.StepSkipped:
			wanted++
		case s.From != s.To:
			left = append(left, s.Name)
		}
	}
	if u.Back && len(u.Steps) == 0 {
		return "No board has " + plain(u.Version) + " from the last upgrade: there is nothing to undo."
	}
	text := fmt.Sprintf("T%s is %s: %d of %d boards", u.Title()[1:], strings.ToLower(string(u.State)), done, wanted)
	if u.State == workload.UpgradeDone {
		text += " in " + span(u.EndedAt.Sub(u.StartedAt))
	}
	if len(left) > 0 {
		text += "; not " + strings.Join(left, ", ")
	}
	if u.State == workload.UpgradeRunning && u.Message != "" {
		text += "; it " + u.Message
	} else if u.State == workload.UpgradePaused && u.Message != "" {
		text += "; " + u.Message
	}
	return plain(text) + "."
}

func (a *app) upgradeStatusCommand() *ucli.Command {
	return &ucli.Command{
		Name: "status", Usage: "tell how far the last upgrade is", Description: examples("piccolo upgrade status", "piccolo upgrade status -o json"),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			u, err := conn.Upgrade(c.Context)
			if err != nil {
				return err
			}
			return a.print(u, func(w io.Writer) {
				g := &grid{app: a, head: []string{"BOARD", "ROLE", "FROM", "TO", "STATE", "REASON"}}
				for _, s := range u.Steps {
					g.add(s.Name, string(s.Role), s.From, s.To, string(s.State), orDash(s.Message))
				}
				g.write(w)
				fmt.Fprintln(w, upgradeSummary(u))
				if u.State == workload.UpgradeStopped {
					fmt.Fprintln(w, stoppedHint)
				}
			})
		}),
	}
}

// upgradeControl is a command that changes the course of the cluster's upgrade; with follow it waits for the end.
func (a *app) upgradeControl(name, usage, description string, do func(*client.HTTP, context.Context) (workload.Upgrade, error), follow bool) *ucli.Command {
	command := &ucli.Command{
		Name: name, Usage: usage, Description: description + "\n\n" + examples("piccolo upgrade "+name),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			if c.Bool("dry-run") { // the parent's flag
				return api.Invalidf("%s has no --dry-run", c.Command.HelpName).WithHint("`piccolo upgrade status` shows the boards")
			}
			u, err := do(conn, c.Context)
			if err != nil {
				return err
			}
			if follow {
				return a.followUpgrade(c, conn, u)
			}
			return a.print(u, func(w io.Writer) { fmt.Fprintln(w, upgradeSummary(u)) })
		}),
	}
	if follow {
		command.Flags = []ucli.Flag{detachFlag()}
	}
	return command
}

func (a *app) upgradeBackCommand() *ucli.Command {
	return &ucli.Command{
		Name: "back", Usage: "undo the last upgrade, one board at a time",
		Description: "Each board has kept the program that it had, and passes the same gate with it.\n\n" + examples("piccolo upgrade back --dry-run", "piccolo upgrade back"),
		Flags:       []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "dry-run", Usage: "only tell who goes back in which order, and what restarts"}},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			if c.Bool("dry-run") {
				return a.planUpgradeBack(c, conn)
			}
			u, err := conn.UndoUpgrade(c.Context)
			if err != nil {
				return err
			}
			return a.followUpgrade(c, conn, u)
		}),
	}
}

func (a *app) planUpgradeBack(c *ucli.Context, conn *client.HTTP) error {
	u, err := conn.PlanUndoUpgrade(c.Context)
	if err != nil && classify(err).Kind == api.KindInvalid { // the request has only that parameter
		return api.Conflictf("piccolo on this master is too old for a dry run of the way back: nothing was changed").WithHint("`piccolo upgrade status` shows what each board had before")
	} else if err != nil {
		return err
	}
	return a.print(u, func(w io.Writer) {
		if len(u.Steps) == 0 {
			fmt.Fprintln(w, upgradeSummary(u))
			return
		}
		a.upgradePlanPage(w, u)
	})
}

func (a *app) upgradeTrustCommand() *ucli.Command {
	return &ucli.Command{
		Name: "trust", Usage: "install releases that this key has signed, too (root on a master)", ArgsUsage: "[KEY]",
		Description: "KEY is a public key of minisign, its file, or the file KEYS of a release. Without it, the trusted keys are listed. Those of whoever built the masters' program are always among them.\n\n" +
			examples("piccolo upgrade trust dist/KEYS", "piccolo upgrade trust"),
		Action: a.serverAction([]string{"[KEY]"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			if args[0] == "" {
				keys, err := conn.ReleaseKeys(c.Context)
				if err != nil {
					return err
				}
				g := &grid{app: a, head: []string{"ID", "KEY", "FROM"}}
				for _, k := range keys {
					g.add(k.ID, k.Key, map[bool]string{true: "the program", false: "upgrade trust"}[k.BuiltIn])
				}
				return a.printTable(keys, g, "No key is trusted: `piccolo upgrade trust KEY` adds one.")
			}
			lines, err := readReleaseKeys(args[0]) // a private key does not leave this machine
			if err != nil {
				return api.Invalidf("trust key: %w", err)
			}
			var keys []workload.ReleaseKey
			for _, line := range lines {
				key, err := conn.TrustKey(c.Context, line)
				if err != nil {
					return err
				}
				keys = append(keys, key)
			}
			return a.print(keys, func(w io.Writer) {
				for _, key := range keys {
					fmt.Fprintf(w, "Releases that key %s has signed are trusted.\n", plain(key.ID))
				}
			})
		}),
	}
}

func (a *app) upgradeDistrustCommand() *ucli.Command {
	return &ucli.Command{
		Name: "distrust", Usage: "no longer install releases that this key has signed (root on a master)", ArgsUsage: "ID",
		Description: examples("piccolo upgrade distrust 6A1F0C3E9B27D485"),
		Action:      a.changeAction("ID", (*client.HTTP).DistrustKey, "distrusted", "Key %s is no longer trusted.\n"),
	}
}
