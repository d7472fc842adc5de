package boardcmd

import (
	"context"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/replace"
	"piccolo.io/piccolo/topology"
)

// ReplaceCommand returns `piccolo node replace`.
func (a *Commands) ReplaceCommand() kit.Command {
	flags := slices.DeleteFunc(ProvisionFlags(), func(f ucli.Flag) bool {
		return f.Names()[0] == "file" || f.Names()[0] == "label"
	})
	return kit.Command{
		Path:     "node replace",
		Args:     "NODE HOST",
		Synopsis: "NODE [USER@]HOST[:PORT]",
		Usage:    "replace a dead node with a new board over SSH",
		Help: "Sets up the board like `piccolo node add`, removes the dead node, and joins the board with that " +
			"node's name, role and labels. Services whose data was only on the dead node wait until you restore it. " +
			"The command ends when the node's services run again, and fails if one of them waits. " +
			"If it is interrupted, run it again on any machine.",
		Examples: []string{"piccolo node replace board-2 pi@10.0.0.12"},
		Flags:    append(flags, kit.YesFlag()),
		Run:      a.replaceNode,
	}
}

func (a *Commands) replaceNode(c *ucli.Context, conn *client.HTTP, arg []string) error {
	o, err := a.provisionOptions(c, arg[1:])
	if err != nil {
		return err
	}
	board := &o.Boards[0]
	if board.Name != "" {
		return api.Invalidf("the new board takes the name of the node that it replaces").
			WithHint("omit %s=", board.Name)
	}
	request := replace.ReplaceRequest{Node: arg[0]}
	r, cluster, err := openReplacement(c.Context, conn, &request)
	if err != nil {
		return explainLostMasters(c.Context, conn, err)
	}
	release, cleanup, err := a.installRelease(c)
	defer cleanup()
	if err != nil {
		return err
	}
	if err := a.confirmReplacement(c, conn, r, board.Address); err != nil {
		return err
	}

	board.Name = r.Old.Name
	board.Role = r.Old.Role
	board.Labels = r.Old.Labels
	o.Release = release
	o.Join = joinable{conn}
	o.JoinID = cluster.ID
	o.Name = cluster.Name
	var started replace.Replacement
	start := func(ctx context.Context) (err error) {
		started, err = replace.Start.Call(ctx, conn, request)
		return err
	}
	o.Replaces = &provision.Predecessor{Node: r.Old, Remove: start}
	report, err := provision.Run(c.Context, o)
	if err != nil {
		return err
	}
	if err := a.printInstalled(InstallOutput{Report: report}); err != nil {
		return err
	}
	if report.Boards[0].State != provision.StateReady || c.Bool("dry-run") {
		return nil
	}

	defer a.ForgetNode(c.Context, conn, r.Old) // at the end, when a new master has its API port
	if started.Operation == "" {               // the board has joined in an earlier run
		if err := start(c.Context); err != nil {
			return err
		}
	}
	return a.followReplacement(c.Context, conn, started.Operation)
}

// followReplacement waits until the leader has completed a replacement.
func (a *Commands) followReplacement(ctx context.Context, conn *client.HTTP, id string) error {
	steps := &kit.StepPrinter{Session: a.Session}
	defer steps.Show(op.Progress{})
	showServices := func(p op.Progress) {
		if p.Text == replace.StartingServices { // the installer has shown the earlier steps
			steps.Show(p)
		}
	}
	o, err := operation.Follow(op.WithProgress(ctx, showServices), conn, id)
	if err != nil {
		e := *kit.Classify(err)
		return e.WithHint("the replacement continues: run `piccolo operation watch %s`", id)
	}
	return o.Err()
}

// openReplacement checks that the node of a request can be replaced, and gives the request its ID.
func openReplacement(
	ctx context.Context, conn *client.HTTP, request *replace.ReplaceRequest,
) (r replace.Replacement, cluster topology.ClusterTopology, err error) {
	if err := topology.ValidateName(request.Node); err != nil {
		return r, cluster, api.Invalidf("NODE: %w", err)
	}
	if _, err := conn.Tokens(ctx); err != nil { // needs a quorum, and the permission to add nodes
		return r, cluster, err
	}
	status, err := conn.Status(ctx)
	if err != nil {
		return r, cluster, err
	}
	if request.ID, err = operation.NewID(ctx, conn, "`piccolo node replace`"); err != nil {
		return r, cluster, err
	}
	r, err = replace.Get.Call(ctx, conn, request.Node)
	if r.Old.ID != "" {
		request.Node = r.Old.Name // an ID would no longer name anything after the removal
	}
	return r, status.Value.Cluster, err
}

// confirmReplacement shows what the removal means for the node's data, also with --yes, and asks for consent.
func (a *Commands) confirmReplacement(
	c *ucli.Context,
	conn *client.HTTP,
	r replace.Replacement,
	address string,
) error {
	name := display.Sanitize(r.Old.Name)
	role := display.Sanitize(string(r.Old.Role))
	if r.Removed {
		a.Notef("Resuming: the old %s %s was already removed.", role, name)
		return nil
	}
	dataWarning, err := a.VolumesOn(c.Context, conn, r.Old)
	if err != nil {
		return err
	}
	a.Notef("Node %s was lost %s. It will be removed, and %s will join as %s %s, without the old node's data.%s",
		name, display.Ago(r.Old.LostAt(), a.Now()), address, role, name, dataWarning)
	if c.Bool("dry-run") {
		return nil
	}
	return a.Confirm(c, "Continue?")
}

// explainLostMasters adds the next step to an error that means that too few masters are left to replace one.
func explainLostMasters(ctx context.Context, conn *client.HTTP, err error) error {
	e := *kit.Classify(err)
	if e.Kind != api.KindUnavailable {
		return err
	}
	switch status, statusErr := conn.Stale().Status(ctx); {
	case statusErr != nil:
		return e.WithHint("check the connection to the masters; if all of them are dead, " +
			"run `piccolo backup restore` on the new board instead")
	case status.Value.Self.Role == topology.RoleMaster:
		return e.WithHint("a replacement needs a quorum: bring a lost master back or, if they are dead, "+
			"run `piccolo recover` as root on %s; then repeat this command", status.Value.Self.Name)
	}
	return err
}
