package boardcmd

import (
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/provision"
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
			"If the command is interrupted, run it again on the same machine.",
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
	r, cluster, err := a.openReplacement(c.Context, conn, arg[0])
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
	o.Replaces = &provision.Predecessor{Node: r.Old, Remove: r.Remove}
	report, err := provision.Run(c.Context, o)
	if err != nil {
		return err
	}
	if report.Boards[0].State == provision.StateReady {
		if err := r.Finish(c.Context); err != nil {
			return api.Unavailablef("node %s has joined, but its replacement is not complete: %w", r.Old.Name, err).
				WithHint("run the same command again")
		}
		if nodes, err := conn.Nodes(c.Context); err == nil {
			a.RenewMasters(nodes.Value)
		}
	}
	return a.printInstalled(InstallOutput{Report: report})
}

func (a *Commands) openReplacement(
	ctx context.Context, conn *client.HTTP, node string,
) (r *replace.Replacement, cluster topology.ClusterTopology, err error) {
	if err := topology.ValidateName(node); err != nil {
		return nil, cluster, api.Invalidf("NODE: %w", err)
	}
	if a.ContextsPath() == "" {
		return nil, cluster, api.Invalidf("cannot save the old node's settings: HOME is not set")
	}
	if _, err := conn.Tokens(ctx); err != nil { // needs a quorum, and the permission to add nodes
		return nil, cluster, err
	}
	status, err := conn.Status(ctx)
	if err != nil {
		return nil, cluster, err
	}
	cluster = status.Value.Cluster
	file := fmt.Sprintf("replace-%s-%s.json", url.PathEscape(cluster.ID), node)
	r, err = replace.Open(ctx, replace.Options{
		Cluster: conn,
		Node:    node,
		File:    filepath.Join(filepath.Dir(a.ContextsPath()), file),
		Now:     a.Now,
	})
	return r, cluster, err
}

// confirmReplacement shows what the removal means for the node's data, also with --yes, and asks for consent.
func (a *Commands) confirmReplacement(
	c *ucli.Context,
	conn *client.HTTP,
	r *replace.Replacement,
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
