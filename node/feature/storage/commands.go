package storage

import (
	"cmp"
	"context"
	"fmt"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/reboot"
)

type arguments struct {
	Node      string `arg:""`
	Dir       string `arg:""`
	DryRun    bool   `help:"only check the disk" flag:"dry-run"`
	Cancel    bool   `help:"forget a move that is pending or has failed"`
	DeleteOld bool   `help:"delete the files from before the move" flag:"delete-old"`
	Yes       bool   `help:"do not prompt for confirmation"`
}

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "node storage", Args: "NODE [DIR]", Usage: "list a node's disks, or move its storage to one",
		Help: "DIR is the mount point of a disk that is in the node's /etc/fstab. " +
			"The command checks the disk, then drains and reboots the node, which copies its images, volumes, " +
			"project files and store while it boots. " +
			"Nothing is formatted, and the old files stay until you delete them.",
		Examples: []string{
			"piccolo node storage board-2",
			"piccolo node storage board-2 /mnt/ssd",
			"piccolo node storage board-2 --delete-old",
		},
		Action: op.Custom(command),
	}}
}

func command(ctx context.Context, c op.Doer, a arguments) (op.Output, error) {
	switch moves := a.Dir != ""; {
	case a.Cancel && a.DeleteOld, moves && (a.Cancel || a.DeleteOld):
		return op.Output{}, api.Invalidf("specify only one of DIR, --cancel and --delete-old")
	case a.DryRun && !moves:
		return op.Output{}, api.Invalidf("flag --dry-run requires DIR")
	case moves:
		return move(ctx, c, a)
	case a.Cancel:
		_, err := Cancel.Call(ctx, c, a.Node)
		return op.Output{
			Value: op.Outcome{Done: "canceled"},
			Text:  "The storage of " + a.Node + " stays where it is.",
		}, err
	case a.DeleteOld:
		err := op.TerminalOf(ctx).Confirm("Delete the files that " + a.Node + " had before its storage was moved?")
		if err == nil {
			_, err = DeleteOld.Call(ctx, c, a.Node)
		}
		return op.Output{Value: op.Outcome{Done: "deleted"}, Text: "Deleted the old files of " + a.Node + "."}, err
	}
	s, err := Get.Call(ctx, c, a.Node)
	return op.Output{Value: s, Page: s.Lines(a.Node), Text: "No disks found."}, err
}

func move(ctx context.Context, c op.Doer, a arguments) (op.Output, error) {
	q := StorageRequest{Node: a.Node, Disk: a.Dir, DryRun: true}
	m, err := Move.Call(ctx, c, q)
	if err != nil || a.DryRun {
		return op.Output{
			Value: m,
			Text:  fmt.Sprintf("The storage of %s (%s) can move to %s.", a.Node, op.Bytes(m.Bytes), m.Disk),
		}, err
	}
	reboot.WarnOfEmptyVolumes(ctx, c, reboot.RebootRequest{Nodes: []string{a.Node}})
	question := fmt.Sprintf("Reboot %s and copy %s to %s? Instances that cannot move stop until the copy is complete.",
		a.Node, op.Bytes(m.Bytes), m.Disk)
	if err := op.TerminalOf(ctx).Confirm(question); err != nil {
		return op.Output{}, err
	}
	q.DryRun = false
	if m, err = Move.Call(ctx, c, q); err != nil {
		return op.Output{}, err
	}
	_, unfinished := reboot.Follow(ctx, c, *m.Reboot)
	s, err := Get.Call(ctx, c, a.Node)
	switch {
	case ctx.Err() != nil:
		return op.Output{}, ctx.Err()
	case err != nil || s.Pending != "":
		cause := cmp.Or[error](unfinished, err, api.Conflictf("the node has not started the move"))
		return op.Output{}, stillPending(a.Node, cause)
	case diskOf(s.Location) != m.Disk:
		return op.Output{}, api.Conflictf("the storage of %s was not moved: %s",
			a.Node, cmp.Or(s.Failure, "the move was canceled")).
			WithHint("the node uses its files as before; run `ssh %s sudo journalctl -u piccolo-storage` for details",
				a.Node)
	case unfinished != nil:
		return op.Output{}, fmt.Errorf("the storage was moved, but %w", unfinished)
	}
	return op.Output{
		Value: s,
		Page:  []string{"Moved the storage of " + a.Node + " to " + s.Location + ".", oldFiles(a.Node)},
	}, nil
}

func oldFiles(node string) string {
	return "The old files are kept: run `piccolo node storage " + node + " --delete-old` to delete them."
}

// Lines describes the disks and the storage of a node.
func (s NodeStorage) Lines(node string) (lines []string) {
	for _, d := range s.Disks {
		lines = append(lines, d.String())
	}
	if s.Location != "" {
		lines = append(lines, "The storage is in "+s.Location+".")
	}
	if s.OldFiles {
		lines = append(lines, oldFiles(node))
	}
	if s.Pending != "" {
		lines = append(lines, "The storage moves to "+s.Pending+" at the next boot: "+
			"run `piccolo node storage "+node+" --cancel` to prevent that.")
	}
	if s.Failure != "" {
		lines = append(lines, "The last move failed: "+s.Failure)
	}
	return lines
}
