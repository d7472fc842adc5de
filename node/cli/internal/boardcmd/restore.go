package boardcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/install/restore"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// RestoreCommand returns `piccolo restore`.
func (a *Commands) RestoreCommand() kit.Command {
	return kit.Command{
		Path:     "restore",
		Synopsis: "KIT " + BoardsUsage,
		Usage:    "restore the cluster and its volumes on new boards, from a recovery kit",
		Help: "KIT is the file that `piccolo backup target add` wrote. The command sets up the boards over SSH like " +
			"`piccolo install`, restores the cluster's newest backup, gives each board the name, role and labels of " +
			"a dead node, and restores the volumes. It changes nothing unless every board can be used, the backup " +
			"is intact and no master is left. It lists what is still missing, and then exits with 1. " +
			"Run it again to continue: it never replaces data that is present. " +
			"For a single volume, use `piccolo volume restore`.",
		Examples: []string{
			"piccolo restore kit.txt pi@10.0.0.11 pi@10.0.0.12 pi@10.0.0.13",
			"piccolo restore kit.txt kitchen=pi@10.0.0.21 attic=pi@10.0.0.22 --at yesterday --dry-run",
		},
		Flags: append(ProvisionFlags(), kit.YesFlag(),
			&ucli.StringFlag{Name: "at", Usage: "restore the newest backups from before `TIME`"}),
		Local: a.restoreFromKit,
	}
}

func (a *Commands) restoreFromKit(c *ucli.Context) (err error) {
	var o restore.Options
	if o.Kit, err = readKit(c.Args().First()); err != nil {
		return err
	}
	if o.At, err = volumebackup.ParseTime(c.String("at"), a.Now().Local()); err != nil {
		return err
	}
	if a.ConfigDir() == "" {
		return api.Invalidf("cannot save the login: HOME is not set")
	}
	contexts, err := a.ReadContexts()
	if err != nil {
		return err
	}
	fingerprint := o.Kit.Key.Fingerprint
	if known, found := contexts.OfCluster(fingerprint); found {
		for _, server := range append(known.Masters, known.Server) {
			o.KnownMasters = append(o.KnownMasters, strings.TrimPrefix(server, "https://"))
		}
	}
	if o.Provision, err = a.provisionOptions(c, c.Args().Tail()); err != nil {
		return err
	}
	release, cleanup, err := a.installRelease(c)
	defer cleanup()
	if err != nil {
		return err
	}

	var answer restoreKitOutput
	var conn *client.HTTP
	o.Provision.Release = release
	o.Provision.Login = func(ctx context.Context, cluster string, m *provision.Master) (err error) {
		answer.Context, err = a.loginThrough(ctx, cluster, m)
		return err
	}
	o.Confirm = func(p restore.Plan) error { return a.confirmRestore(c, o.Kit.Key.Cluster, p) }
	o.Dial = func() (op.Doer, error) {
		contexts, err := a.ReadContexts()
		if err != nil {
			return nil, err
		}
		login, _ := contexts.OfCluster(fingerprint) // not --server, which may name another cluster
		conn, err = a.DialServer(login.Server, login.Token)
		return conn, err
	}
	steps := &kit.StepPrinter{Session: a.Session}
	answer.Result, err = restore.Run(op.WithProgress(c.Context, steps.Show), o)
	steps.Show(op.Progress{})
	if conn != nil {
		conn.Close()
	}
	if err != nil {
		return err
	}
	if answer.DryRun {
		return a.PrintLine(answer, "Nothing was changed.\n")
	}

	if a.NodeKeyFile() == "" { // so that later commands need no --key
		if _, err := recoverykit.Keyring(a.ConfigDir()).SaveKit(o.Kit); err != nil {
			answer.Warnings = append(answer.Warnings, "cannot save the kit on this machine: "+err.Error())
		}
	}
	return a.printRestored(answer)
}

// readKit reads the kit that the first argument names, and explains the likely mistakes.
func readKit(file string) (recoverykit.Kit, error) {
	const hint = "name the file that `piccolo backup target add` wrote; " +
		"to restore a single volume, run `piccolo volume restore`"
	if file == "" {
		return recoverykit.Kit{}, api.Invalidf("piccolo restore: KIT is missing").WithHint(hint)
	}
	k, err := recoverykit.Read(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return k, api.Classify(err).WithHint(hint)
	case errors.Is(err, recoverykit.ErrOnlyKey):
		return k, api.Classify(err).
			WithHint("without a kit, run `piccolo backup restore URL --credentials FILE --key FILE` on a new board")
	}
	return k, err
}

// confirmRestore shows the plan, also with --yes, and asks for consent if a board is to become a node.
func (a *Commands) confirmRestore(c *ucli.Context, cluster string, p restore.Plan) error {
	if p.BackupTime.IsZero() {
		a.Notef("Cluster %s is running. Only what it lacks will be restored.", cluster)
	} else {
		a.Notef("Cluster %s will be restored to its state of %s (%s). Later changes are lost.",
			cluster, p.BackupTime.Local().Format(time.DateTime), display.Ago(p.BackupTime, a.Now()))
	}
	isBlank := func(b restore.Assignment) bool { return !b.Joined }
	if !slices.ContainsFunc(p.Boards, isBlank) {
		return nil
	}

	g := &kit.Grid{Session: a.Session, Head: []string{"BOARD", "NODE", "ROLE", "PLAN"}}
	for _, b := range p.Boards {
		what := "add as a new node"
		if b.Joined {
			what = "keep"
		} else if b.Old.ID != "" {
			what = "replace the node that was at " + b.Old.IP
		}
		g.Add(b.Address, b.Name, string(b.Role), what)
	}
	for _, name := range p.WithoutBoard {
		g.Add("", name, "", "leave without a board")
	}
	g.Write(a.Streams.Err)
	if c.Bool("dry-run") {
		return nil
	}
	return a.Confirm(c, "Continue?")
}

// restoreKitOutput is the output of `piccolo restore -o json`.
type restoreKitOutput struct {
	restore.Result
	// Context is the new current context.
	Context *kit.ContextLine `json:"context,omitempty"`
}

func (a *Commands) printRestored(answer restoreKitOutput) error {
	failure := answer.FirstFailure()
	err := a.Print(answer, func(w io.Writer) {
		a.InstallPage(w, InstallOutput{Report: answer.Report})
		if len(answer.Volumes) > 0 {
			fmt.Fprintln(w)
			a.WriteOutput(w, volume.RestoredTable(answer.Volumes))
		}
		var missing []string
		for _, m := range answer.Missing {
			missing = append(missing, m.Detail)
		}
		paragraph(w, "Still missing:\n", "  ", missing)

		var lines []string
		if c := answer.Context; c != nil {
			lines = append(lines, loginLine(c))
		}
		if failure == nil && len(missing) == 0 {
			lines = append(lines, "Nothing is missing.")
		} else {
			lines = append(lines, "You can run the same command again at any time.")
		}
		paragraph(w, "", "", lines)
	})
	switch {
	case err != nil:
		return err
	case failure != nil:
		return kit.ExitCode(failure.Kind.Codes().Exit)
	case len(answer.Missing) > 0:
		return kit.ExitCode(1)
	}
	return nil
}
