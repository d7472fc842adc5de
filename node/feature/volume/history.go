package volume

import (
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/topology"
)

// SnapshotRequest names a snapshot of a protected volume.
type SnapshotRequest struct {
	Volume string `json:"-" path:"volume"`
	Name   string `json:"-" path:"name"`
}

func (r SnapshotRequest) resource() auth.Resource { return OfVolume(r.Volume) }

// MakeSnapshot names the present state of a protected volume, and of the others on its disk. Its services keep running.
var MakeSnapshot = op.Op[SnapshotRequest, history.VolumeSnapshot]{
	ID:         "makeVolumeSnapshot",
	Route:      "POST /api/v1/volumes/{volume}/snapshots/{name}",
	Summary:    "make a snapshot of a volume",
	Needs:      auth.AppsWrite,
	On:         SnapshotRequest.resource,
	Flags:      op.Long,
	Repeatable: op.Always[SnapshotRequest],
	Audit:      func(r SnapshotRequest) (string, string) { return "make snapshot " + r.Name, r.Volume },
	Check: func(r SnapshotRequest) error {
		if strings.HasPrefix(r.Name, disk.StalePrefix) {
			return api.Invalidf("invalid snapshot name: the prefix %q is reserved", disk.StalePrefix)
		}
		return checkSnapshotName(r)
	},
}

// RemoveSnapshot removes a snapshot. Only an administrator may remove a stale one.
var RemoveSnapshot = op.Op[SnapshotRequest, op.None]{
	ID:      "removeVolumeSnapshot",
	Route:   "DELETE /api/v1/volumes/{volume}/snapshots/{name}",
	Summary: "remove a snapshot of a volume",
	Needs:   auth.AppsWrite,
	On:      SnapshotRequest.resource,
	Flags:   op.Long,
	Check:   checkSnapshotName,
	Audit:   func(r SnapshotRequest) (string, string) { return "remove snapshot " + r.Name, r.Volume },
}

func checkSnapshotName(r SnapshotRequest) error {
	if err := topology.ValidateName(r.Name); err != nil {
		return api.Invalidf("snapshot: %w", err)
	}
	return nil
}

// DataRollbackRequest selects the revision to which an app and its data return.
type DataRollbackRequest struct {
	App string `json:"-" path:"app"`
	// Revision is the revision to restore, or 0 for the previous healthy one.
	Revision int `json:"revision"`
}

// RollBackWithData is like the rollback of an app, but also restores its protected volumes to the state in which that
// revision left them. The later data is kept as a snapshot.
var RollBackWithData = op.Op[DataRollbackRequest, api.Deployment]{
	ID:      "rollBackAppWithData",
	Route:   "POST /api/v1/apps/{app}/rollback-with-data",
	Summary: "roll back an app and its data",
	Needs:   auth.AppsWrite,
	On:      func(r DataRollbackRequest) auth.Resource { return auth.OfApp(r.App) },
	Flags:   op.Long,
	Audit:   func(r DataRollbackRequest) (string, string) { return "roll back data", r.App },
}

// settledDisk returns the disk of a volume, once that has its data.
func (s *server) settledDisk(v place.Volume) (disk.Record, error) {
	if v.Protection.Copies == nil {
		return disk.Record{}, api.Conflictf("volume %s has no history", v.Ref()).
			WithHint("add `x-piccolo: {copies: 1}` to the volume, or `copies: 0` for only a history")
	}
	r, _ := s.disks.Of(v.Key) // zero at first
	if on, ok := r.Volume(v.Key); !ok || on.Stage != disk.Settled || r.Phase == state.Creating {
		return r, api.Conflictf("volume %s is still being set up", v.Ref()).
			WithHint("run `piccolo volume show %s`", v.Ref())
	}
	return r, nil
}

func (s *server) findSettled(p auth.Principal, ref string) (disk.Record, error) {
	v, err := s.findAny(p, ref)
	if err != nil {
		return disk.Record{}, err
	}
	return s.settledDisk(v)
}

func (s *server) makeSnapshot(
	ctx context.Context, p auth.Principal, r SnapshotRequest,
) (made history.VolumeSnapshot, err error) {
	d, err := s.findSettled(p, r.Volume)
	if err != nil {
		return made, err
	}
	made, err = s.history.Snapshot(ctx, d, r.Name)
	return made, volumebackup.Explain(err, "cannot make a snapshot of %s", r.Volume)
}

func (s *server) removeSnapshot(ctx context.Context, p auth.Principal, r SnapshotRequest) error {
	d, err := s.findSettled(p, r.Volume)
	if err != nil {
		return err
	}
	if strings.HasPrefix(r.Name, disk.StalePrefix) && !isAdmin(p) {
		return fmt.Errorf("%w: only an administrator may remove a stale snapshot", auth.ErrDenied)
	}
	return s.history.RemoveSnapshot(ctx, d, r.Name)
}

func (s *server) rollBackWithData(
	ctx context.Context, p auth.Principal, r DataRollbackRequest,
) (d api.Deployment, err error) {
	to, err := s.Cluster.RollbackTarget(api.RollbackRequest{App: r.App, Revision: r.Revision})
	if err == nil {
		err = s.Cluster.MayReach(p, r.App)
	}
	if err != nil {
		return d, err
	}
	notes, err := s.history.RollBack(ctx, to, func() (err error) {
		d, err = api.RollBackApp.Run(withRestoredDisks(ctx), s.Router, p, api.RollbackRequest{App: r.App, Revision: to.Revision})
		return err
	})
	d.Notes = append(d.Notes, notes...)
	return d, err
}

func snapshotCommand() op.Command {
	return op.Command{
		Path: "volume snapshot", Args: "VOLUME NAME", Usage: "name the present state of a protected volume",
		Help: "The services keep running. A snapshot is kept until you remove it. " +
			"`piccolo volume show` lists the snapshots, and `piccolo volume restore --snapshot` restores one.",
		Examples: []string{
			"piccolo volume snapshot shop/pgdata before-sale",
			"piccolo volume snapshot shop/pgdata before-sale --rm",
		},
		Action: op.Custom(runSnapshot),
	}
}

func runSnapshot(ctx context.Context, c op.Doer, r struct {
	SnapshotRequest
	Rm bool `help:"remove the snapshot"`
}) (op.Output, error) {
	if r.Rm {
		err := finishRemoval(ctx, func() error {
			_, err := RemoveSnapshot.Call(ctx, c, r.SnapshotRequest)
			return err
		})
		return op.Output{Value: op.Outcome{Done: "removed"}, Text: "Snapshot " + r.Name + " removed."}, err
	}
	made, err := MakeSnapshot.Call(ctx, c, r.SnapshotRequest)
	text := fmt.Sprintf("Snapshot %s is stored on %s.", made.Name, strings.Join(made.Nodes, ", "))
	return op.Output{Value: made, Text: text}, err
}

func showHistory(d VolumeDetail, line func(label, text string)) {
	h := d.History
	text := fmt.Sprintf("%s (%s of %s)", h.Covers(time.Local, time.DateTime), op.Bytes(h.Bytes), op.Bytes(h.Limit))
	if len(h.Unreachable) > 0 {
		text += "; no response from " + strings.Join(h.Unreachable, ", ")
	}
	line("History", text)
	for _, o := range h.Snapshots {
		taken := o.Time.Local().Format(time.DateTime)
		line("Snapshot", fmt.Sprintf("%s of %s, on %s", o.Name, taken, strings.Join(o.Nodes, ", ")))
	}
	for _, o := range d.UnavailableSnapshots {
		taken := o.Time.Local().Format(time.DateTime)
		line("Snapshot", fmt.Sprintf("%s of %s, unavailable on %s", o.Name, taken, strings.Join(o.Nodes, ", ")))
	}
}
