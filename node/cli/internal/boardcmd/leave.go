package boardcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/topology"
)

// LeaveCommand returns `piccolo leave`.
func (a *Commands) LeaveCommand() kit.Command {
	return kit.Command{
		Path:  "leave",
		Usage: "remove this node from its cluster",
		Help: "Requires the local daemon. Stops the containers and deletes the node's identity. " +
			"Containers and volumes are kept, but joining another cluster removes the containers.",
		Examples: []string{"piccolo leave", "piccolo leave --yes"},
		Flags:    []ucli.Flag{kit.YesFlag()},
		Local: func(c *ucli.Context) error {
			conn, err := a.DialLocal()
			if err != nil {
				return err
			}
			defer conn.Close()
			st, err := conn.Status(c.Context)
			if err != nil {
				return a.notMember(err)
			}
			a.warnAboutKey("run `piccolo backup key --replace FILE` on a remaining master " +
				"to create a key for future backups")
			awaited := awaitedVolumes(st.Value.Self.Volumes, []string{"restore a backup with `piccolo volume restore`"})
			question := "This node will leave its cluster, and its containers will be stopped. " +
				"To return, it must join again." + awaited + " Continue?"
			if err := a.Confirm(c, question); err != nil {
				return err
			}
			text := "This node has left its cluster: its containers are stopped, its volumes are kept, " +
				"and its identity is deleted." + awaited
			if st.Value.Self.Mode == kit.ModeRemoved {
				text = "This node was already removed from its cluster. Its local identity is now deleted."
			}
			if err := conn.Leave(c.Context); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.PrintLine(op.Outcome{Done: "left"}, "%s Run `piccolo join` to join a cluster again.\n", text)
		},
	}
}

// ResetCommand returns `piccolo reset`.
func (a *Commands) ResetCommand() kit.Command {
	return kit.Command{
		Path:  "reset",
		Usage: "delete this node's identity, keys and data",
		Help: "The daemon must be stopped first. Resetting the only master destroys the cluster. " +
			"Containers, images and the configuration file are kept, " +
			"but joining another cluster removes the containers.",
		Examples: []string{"piccolo reset", "systemctl stop piccolo && piccolo reset --yes"},
		Flags:    []ucli.Flag{kit.YesFlag()},
		Local: func(c *ucli.Context) error {
			dir := a.Settings["data-dir"]
			switch traces, err := a.Machine.Traces(a.NodeOptions()); {
			case err != nil:
				return err
			case !traces:
				return a.PrintLine(op.Outcome{Done: "nothing"},
					"No node found in %s; nothing was deleted. This machine is not in a cluster.\n", dir)
			}
			question := fmt.Sprintf("Everything in %s will be deleted: the node's identity and keys and, "+
				"on a master, the cluster's data. Continue?", dir)
			a.warnAboutKey("copy it first")
			if err := a.Confirm(c, question); err != nil {
				return err
			}
			o := a.NodeOptions()
			if a.IsRoot() && a.fileDataDir() == dir { // skip for an additional node on this machine
				o.Tunnel = a.DaemonOptions().Tunnel
			}
			if err := a.Machine.Reset(c.Context, o); err != nil {
				return err
			}
			if err := a.disableService(c.Context); err != nil {
				return err
			}
			return a.PrintLine(op.Outcome{Done: "reset"}, "Deleted the node in %s. "+
				"This machine is no longer in a cluster.\n", dir)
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
	return display.Sanitize(fmt.Sprintf(" Volumes on the node: %s. "+
		"Their services will wait until it returns.%s To start without the data, "+
		"run the command that `piccolo app show %s` names.",
		strings.Join(volumes, ", "), keep, app))
}

// warnAboutKey warns if the data directory contains the recovery key, which would be deleted with it.
func (a *Commands) warnAboutKey(remedy string) {
	path := filepath.Join(a.Settings["data-dir"], datadir.RecoveryKeyFile)
	if _, err := os.Lstat(path); err == nil {
		a.Notef("Warning: %s will be deleted too. Without a copy, the cluster's backups can never be decrypted (%s).",
			path, remedy)
	}
}

// notMember returns datadir.ErrNotMember, like `piccolo run`, if the daemon is unreachable because this machine is not
// in a cluster. Otherwise it returns err.
func (a *Commands) notMember(err error) error {
	if member := setup.Member(a.NodeOptions()); kit.NotListening(err) && errors.Is(member, datadir.ErrNotMember) {
		return cmp.Or(a.StorageAbsent(), member)
	}
	return err
}

// disableService stops and disables piccolo.service if the service runs this node.
func (a *Commands) disableService(ctx context.Context) error {
	if !a.Booted() || !a.IsRoot() || a.fileDataDir() != a.Settings["data-dir"] {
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

// VolumesOn returns the warnings about the volumes on n, which is being removed.
func (a *Commands) VolumesOn(ctx context.Context, conn *client.HTTP, n topology.Node) (string, error) {
	if n.Status == topology.StatusPending {
		return "", nil
	}
	volumes, err := volume.List.Call(ctx, conn, volume.VolumeQuery{})
	if err != nil {
		return "", err
	}
	warning, protected := volume.RemovalWarning(ctx, conn, n.Name)
	var names, restores []string
	for _, v := range volumes {
		appVolumeHere := v.Node == n.ID && v.App != "" && !v.Old
		if appVolumeHere && !v.Floating && !protected[v.Ref()] {
			names = append(names, v.Ref())
		}
	}
	if len(names) > 0 {
		backups, _ := volumebackup.ListStatus.Call(ctx, conn, op.None{}) // the hint is optional
		for _, b := range backups {
			if hint := b.RestoreHint(); hint != "" && slices.Contains(names, b.Name) {
				restores = append(restores, hint)
			}
		}
	}
	if len(restores) > 1 {
		restores = []string{"restore the backups with `piccolo volume restore --all`"}
	}
	return awaitedVolumes(names, restores) + display.Sanitize(warning), nil
}
