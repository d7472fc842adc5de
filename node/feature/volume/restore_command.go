package volume

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

func restoreCommand() op.Command {
	return op.Command{
		Path: "volume restore", Args: "[VOLUME]", Usage: "restore volumes from their backups or their history",
		Help: "VOLUME is APP/VOLUME, or an app for all its volumes that have backups. " +
			"The services stop while the files are replaced, " +
			"and the previous contents are kept until you run `piccolo volume rm --old`. " +
			"Data that was on a lost or removed node is restored on another one. " +
			"--all restores only such data, so it is safe to repeat. " +
			"With --snapshot, or with --at but no --from, a protected volume is restored from its history, " +
			"together with the other volumes on its disk, and its previous state is kept as a snapshot. " +
			"The old copy of an anonymous volume, as `piccolo volume ls` names it, " +
			"goes back to its service without any option.",
		Examples: []string{
			"piccolo volume restore shop/pgdata",
			"piccolo volume restore shop/pgdata --from nas --at yesterday --as old",
			"piccolo volume restore shop/pgdata --at 14:03:20",
			"piccolo volume restore photos/library --path 2026/beach.jpg",
			"piccolo volume restore --all",
		},
		Action: op.Custom(runRestore),
	}
}

type restoreFlags struct {
	Volume   string `arg:""`
	All      bool   `help:"restore every volume whose data is missing"`
	From     string `help:"backup {TARGET} to read (default: the volume's)"`
	Key      string `help:"{FILE} containing the cluster's recovery key" unset:"the key saved on this machine"`
	At       string `help:"restore the newest state from before {TIME}"`
	Snapshot string `help:"restore snapshot {NAME} of a protected volume"`
	Deleted  bool   `help:"restore a volume as it was before it was deleted and created again"`
	As       string `help:"restore into the new volume APP/{NAME}, and leave the original alone"`
	Node     string `help:"{NODE} for data whose node is gone"`
	Yes      bool   `help:"do not ask for confirmation"`

	// Path is nil without the flag, so that an empty value does not select the whole volume.
	Path *string `help:"restore only the file or directory at {PATH} in the volume, and stop nothing"`

	IgnoreNewer  bool `flag:"ignore-newer" help:"restore missing data although a node may have a newer version"`
	SkipDamaged  bool `flag:"skip-damaged" help:"leave out the files that are damaged in the backup, instead of failing"`
	TrustOldKeys bool `flag:"trust-old-keys" help:"accept a backup from before the cluster got new keys"`
}

func runRestore(ctx context.Context, c op.Doer, f restoreFlags) (out op.Output, err error) {
	r := RestoreRequest{
		Volume:       f.Volume,
		All:          f.All,
		From:         f.From,
		Snapshot:     f.Snapshot,
		Deleted:      f.Deleted,
		As:           strings.TrimPrefix(f.As, OfVolume(f.Volume).App+"/"),
		Node:         f.Node,
		TrustOldKeys: f.TrustOldKeys,
		IgnoreNewer:  f.IgnoreNewer,
		SkipDamaged:  f.SkipDamaged,
	}
	if r.At, err = volumebackup.ParseTime(f.At, time.Now()); err != nil {
		return out, err
	}
	if r.Key, err = keyForState(ctx, c, r, f.Key); err != nil {
		return out, err
	}
	if f.Path != nil {
		return runPathRestore(ctx, c, r, *f.Path)
	}
	if err = Restore.Check(r); err == nil && !r.All && r.As == "" {
		question := "Stop the services of " + namesOnSameDisk(ctx, c, r.Volume) +
			" and replace the data with an earlier state?"
		err = op.TerminalOf(ctx).Confirm(question)
	}
	if err != nil {
		return out, err
	}

	done, failure := RestoreAndWait(ctx, c, r)
	if failure != nil && len(done) == 0 {
		return out, failure
	}
	out = RestoredTable(done)
	if failure != nil {
		op.TerminalOf(ctx).Note("Error: " + failure.Error())
		out.Exit = api.Classify(failure).Kind.Codes().Exit
	}
	return out, nil
}

// keyForState returns the recovery key for a request: the one in file, or else the saved one if the request needs it.
func keyForState(ctx context.Context, c op.Doer, r RestoreRequest, file string) (string, error) {
	if file == "" {
		if needed, err := needsBackups(ctx, c, r); err != nil || !needed {
			return "", err
		}
	}
	return volumebackup.KeyFor(ctx, c, file)
}

// needsBackups reports whether a request without a key is for backups. The key does not leave this machine for the
// history or a snapshot of a protected volume.
func needsBackups(ctx context.Context, c op.Doer, r RestoreRequest) (bool, error) {
	if r.Snapshot != "" {
		return false, nil
	}
	if r.All || r.From != "" || r.Deleted {
		return true, nil
	}
	scheduled, _ := volumebackup.ListStatus.Call(ctx, c, op.None{}) // the restore reports the error, or asks for --key
	selected := slices.DeleteFunc(scheduled, func(s volumebackup.Status) bool {
		return s.App == "" || s.Name != r.Volume && s.App != r.Volume
	})
	if len(selected) == 0 || r.At.IsZero() {
		return len(selected) > 0, nil
	}

	volumes, err := List.Call(ctx, c, VolumeQuery{})
	lacksHistory := func(s volumebackup.Status) bool {
		return !slices.ContainsFunc(volumes, func(v VolumeCopy) bool { return v.Ref() == s.Name && v.Disk != nil })
	}
	return slices.ContainsFunc(selected, lacksHistory), err
}

// RestoreAndWait runs a restore as an operation. If only some volumes fail, it returns all results with the error.
func RestoreAndWait(ctx context.Context, c op.Doer, r RestoreRequest) (done []Restored, err error) {
	err = operation.Call(ctx, c, func(id string) (err error) {
		r.ID = id
		done, err = Restore.Call(ctx, c, r)
		return err
	})
	if err != nil {
		return partialResults(ctx, c, r.ID), err
	}
	return done, nil
}

// RestoredTable returns the output for the results of a restore.
func RestoredTable(done []Restored) op.Output {
	out := op.Output{Value: done, Text: "No volumes have backups.", Columns: []string{"VOLUME", "NODE", "RESULT"}}
	for _, d := range done {
		result := "restored to its state of " + d.Time.Local().Format(time.DateTime)
		if d.Error != "" {
			result = "failed: " + d.Error
		} else if d.Skipped != "" {
			result = "skipped: " + d.Skipped
		} else if d.Replaced != "" {
			result += "; the previous contents are kept"
		} else if d.Snapshot != "" {
			result += "; the previous state is snapshot " + d.Snapshot
		}
		if d.Inconsistent != "" {
			result += "; the backup is inconsistent, so check the data: " + d.Inconsistent
		}
		if d.Damaged != "" {
			result += "; damaged and left out: " + d.Damaged
		}
		if d.Recreated {
			result += "; it was recently created again: use --deleted to restore the deleted volume instead"
		}
		out.Rows = append(out.Rows, []any{d.Volume, d.Node, result})
	}
	return out
}

// partialResults returns the results of a failed restore, unless all its volumes have failed.
func partialResults(ctx context.Context, c op.Doer, id string) (results []Restored) {
	if id == "" {
		return nil
	}
	o, err := operation.Get.Call(ctx, c, id)
	if err != nil || json.Unmarshal(o.Result, &results) != nil {
		return nil // the restore's own error says enough
	}
	if !slices.ContainsFunc(results, func(r Restored) bool { return r.Error == "" }) {
		return nil
	}
	return results
}

// namesOnSameDisk returns a volume's name, together with those of the other volumes on its disk.
func namesOnSameDisk(ctx context.Context, c op.Doer, ref string) string {
	list, _ := List.Call(ctx, c, VolumeQuery{}) // the restore reports the error
	for _, v := range list {
		if v.Ref() == ref && v.Disk != nil {
			return v.App + "/" + strings.Join(v.Disk.Volumes, ", "+v.App+"/")
		}
	}
	return ref
}
