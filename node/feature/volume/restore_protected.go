package volume

import (
	"cmp"
	"context"
	"path"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk"
	diskserver "piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// nextDisk returns the restore of the disk that has the first volume, and the volumes of other disks.
func (s *server) nextDisk(r RestoreRequest, j *journal, volumes []place.Volume) (*diskRestore, []place.Volume) {
	x := &diskRestore{server: s, RestoreRequest: r, journal: j, volume: volumes[0]}
	x.disk, x.unsettled = s.settledDisk(x.volume)
	// The disk's other volumes are restored with it. One that has backups stands for them all.
	rest := slices.DeleteFunc(volumes[1:], func(v place.Volume) bool {
		_, shares := x.disk.Volume(v.Key)
		if shares && x.volume.Protection.Backup.To == "" {
			x.volume = v
		}
		return shares
	})
	return x, rest
}

// diskRestore is the restore of the disk that has a volume.
type diskRestore struct {
	*server
	RestoreRequest
	journal *journal
	volume  place.Volume
	disk    disk.Record
	// unsettled is the error of settledDisk.
	unsettled error
	// archive is set if the state is from a time when the volume was a plain one.
	archive *volumebackup.Source
	// recreated is volumebackup.Source.Recreated.
	recreated bool
	// replaced lists the volumes that get the earlier state.
	replaced []disk.Volume
}

func (x *diskRestore) restore(ctx context.Context) ([]Restored, error) {
	if why := x.skipReason(); why != "" {
		return []Restored{{Volume: x.volume.Ref(), Skipped: why}}, nil
	}
	if x.unsettled != nil {
		return nil, x.unsettled
	}
	return nil, volumebackup.Explain(x.run(ctx), "cannot restore %s", x.volume.Ref())
}

func (x *diskRestore) refs() []string { return []string{x.volume.Ref()} }

// skipReason returns why --all must leave the disk alone, or "".
func (x *diskRestore) skipReason() string {
	switch {
	case !x.All:
		return ""
	case x.unsettled != nil:
		return "it is still being set up"
	case !x.history.Missing(x.disk):
		return dataIsPresent
	}
	if heirs := x.disks.Heirs(x.disk); len(heirs) > 0 && !x.IgnoreNewer {
		return "node " + heirs[0] + " has a copy: see `piccolo volume takeover`"
	}
	if x.From == "" && x.volume.Protection.Backup.To == "" {
		return "its data is missing, and it has no backups"
	}
	return ""
}

// run restores the disk. If the state is an earlier one of the same volume, it replaces the whole image. It copies
// files instead from a plain volume's archive, from a deleted volume, or into a new one.
func (x *diskRestore) run(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // closes the target
	src, err := x.source(ctx)
	if err != nil {
		return err
	}
	if err := x.places.Restarting(x.disk.Writer); err != nil {
		return err
	}
	fromTarget := src.Node == ""
	if x.history.Missing(x.disk) && fromTarget && x.As == "" && !x.IgnoreNewer {
		backup := inventory.Version{Source: inventory.Backup, Written: src.Time}
		if err := checkNewest(x.surveyDisk(ctx, x.volume.Data, x.disk), backup); err != nil {
			return err
		}
	}
	node, err := x.destination()
	if err != nil {
		return err
	}
	n, err := x.Cluster.Node(node)
	if err != nil {
		return err
	}
	done := Restored{Node: n.Name, Time: src.Time, Recreated: x.recreated}

	if x.archive != nil {
		done.Inconsistent = x.archive.Inconsistent
		return x.copyArchives(ctx, n, done)
	}
	onDisk, _ := x.disk.Volume(x.volume.Key)
	if x.As != "" || (fromTarget && !src.Continues(x.disk, onDisk)) {
		return x.copyFiles(ctx, src, n.ID, done)
	}

	image, err := x.history.Prepare(ctx, x.disk, src, n.ID)
	if err != nil {
		return err
	}
	defer image.Close()
	if err := image.KeepProjectFiles(ctx, x.targetRevision(x.disk.App)); err != nil {
		return err
	}
	hold, err := x.history.Hold(ctx, "restoring its data", x.disk)
	if err != nil {
		return err
	}
	defer hold.Release()
	if x.All && !x.history.Missing(x.disk) {
		return api.Conflictf("its node has returned meanwhile")
	}
	if err := x.activate(hold.Context(), image, n.ID, done); err != nil {
		return err
	}
	_ = x.disks.MarkSaved(ctx, x.disk, x.Snapshot, x.disk.Volumes...) // otherwise its alert stays
	return nil
}

// activate replaces the held disk with an image on a node, and adds its volumes to the journal.
func (x *diskRestore) activate(ctx context.Context, image *history.Image, node string, done Restored) error {
	snapshot := x.history.SnapshotName("restore")
	if !x.history.Missing(x.disk) { // otherwise only Activate knows whether there is a state to keep
		done.Snapshot = snapshot
	}
	pending := &replacement{Node: node, Disk: x.disk.ID, Image: image.ID(), Epoch: x.disk.Epoch}
	for _, v := range x.disk.Volumes {
		done.Volume = x.disk.App + "/" + v.Name
		pending.Parts = append(pending.Parts, replacementPart{Key: v.Key, Result: done})
	}
	if err := x.journal.decide(ctx, pending); err != nil {
		return err
	}

	kept, err := image.Activate(ctx, operation.Writer(ctx), snapshot)
	if err != nil {
		// The error may have come before or after the disk's record was changed.
		return cmp.Or(err, x.settleImage(ctx, x.journal))
	}
	for i := range pending.Parts {
		pending.Parts[i].Result.Snapshot = kept
	}
	return x.journal.complete(ctx, pending.Parts)
}

// source finds the requested state, or sets x.archive. A connection to a target lasts until ctx ends.
//
// A time is looked up in the history first, because the backups may lack the last writes before it. The key does not
// select the backups then: a request for an app has it for the plain volumes.
func (x *diskRestore) source(ctx context.Context) (src history.Source, err error) {
	switch {
	case x.Snapshot != "":
		return x.history.Named(ctx, x.disk, x.Snapshot)
	case x.From != "" || x.All || x.Deleted || x.TrustOldKeys:
		return x.sourceOnTarget(ctx)
	case x.At.IsZero() && x.Key == "":
		return src, api.Invalidf("no state is selected").
			WithHint("use --at or --snapshot for its history, or --key for its backups")
	case x.At.IsZero():
		return x.sourceOnTarget(ctx)
	}

	src, err = x.history.At(ctx, x.disk, x.At)
	outsideHistory := err != nil && api.Classify(err).Kind == api.KindNotFound
	canReadBackups := x.Key != "" && x.volume.Protection.Backup.To != ""
	if outsideHistory && canReadBackups {
		return x.sourceOnTarget(ctx)
	}
	return src, err
}

// sourceOnTarget is source for a state in the backups.
func (x *diskRestore) sourceOnTarget(ctx context.Context) (src history.Source, err error) {
	w, err := x.wanted()
	if err != nil {
		return src, err
	}
	if w.From = cmp.Or(x.From, x.volume.Protection.Backup.To); w.From == "" {
		return src, api.Invalidf("it has no backup target").
			WithHint("use --from to name one, or --at or --snapshot for its history")
	}
	w.Newest = x.history.Missing(x.disk) // a deleted volume can be restored only to a mounted disk
	b, err := x.backups.Find(ctx, x.volume.Data, w)
	if err != nil {
		return src, err
	}
	context.AfterFunc(ctx, b.Close)
	x.recreated = b.Recreated
	if b.Disk == "" {
		x.archive = b
		return src, nil
	}
	return x.history.InBackup(ctx, b)
}

// destination returns the ID or name of the node that receives the data.
func (x *diskRestore) destination() (string, error) {
	if x.As != "" && x.Node != "" {
		return x.Node, nil
	}
	candidates := []string{x.disk.Writer}
	if x.history.Missing(x.disk) {
		candidates = (&move{server: x.server}).candidates(x.volume)
		for _, v := range x.colocated(x.volume) {
			allowed := (&move{server: x.server}).candidates(v)
			candidates = slices.DeleteFunc(candidates, func(id string) bool { return !slices.Contains(allowed, id) })
		}
	}
	if x.Node == "" && len(candidates) > 0 {
		return candidates[0], nil
	} else if x.Node == "" {
		return "", api.Conflictf("its services cannot run on any node").
			WithHint("join a node that satisfies the services' pin, constraints, platform and reservations")
	}
	n, err := x.Cluster.Node(x.Node)
	if err == nil && !slices.Contains(candidates, n.ID) {
		err = api.Conflictf("its services cannot use node %s", n.Name).
			WithHint("omit --node, and use `piccolo volume move` afterward")
	}
	return n.ID, err
}

// copyFiles restores files instead of an image: into a new volume, or from the backup of a volume that was deleted.
func (x *diskRestore) copyFiles(ctx context.Context, src history.Source, node string, done Restored) error {
	image, err := x.history.Open(ctx, x.disk, src, node)
	if err != nil {
		return err
	}
	defer image.Close()
	for _, v := range x.disk.Volumes {
		if src.Has(v.Name) && !src.Continues(x.disk, v) {
			x.replaced = append(x.replaced, v)
		}
	}
	stage := func(ctx context.Context, volume string, into transfer.Place) (*transfer.Staged, error) {
		return x.stageImage(ctx, image, volume, node, into, x.options(volume))
	}
	return x.installFiles(ctx, node, done, stage)
}

// copyArchives restores the archives that the volumes of the disk had as plain ones.
func (x *diskRestore) copyArchives(ctx context.Context, to topology.Node, done Restored) error {
	files := x.unpackOn(to)
	archives := map[string]*volumebackup.Source{}
	defer files.close()
	var need transfer.Space
	var leftOut []string
	for _, v := range x.disk.Volumes {
		b := x.archive
		if v.Key != x.volume.Key {
			other, err := x.places.Find(x.disk.App + "/" + v.Name)
			if err != nil || x.As != "" { // no service mounts it
				continue
			}
			b, err = x.backups.Find(ctx, other.Data, x.archive.Wanted)
			if err != nil && api.Classify(err).Kind == api.KindNotFound {
				continue
			} else if err != nil {
				return err
			}
			defer b.Close()
			if b.Disk == x.disk.ID { // it was on this disk at that time, so it has a state of its own
				continue
			}
		}
		if err := files.prepare(ctx, b); err != nil {
			return err
		}
		need = need.Plus(b.Needs)
		if x.As == "" && x.disks.Status(to.ID, x.disk.ID).Mounted {
			if err := files.checkRoom(ctx, placeOnDisk(x.disk, v), "on its disk", need, 0); err != nil {
				return api.Classify(err).WithHint("raise the volume's size, or restore into a new volume with --as")
			}
		}
		b.Options = x.options(v.Name)
		archives[v.Name] = b
		for _, name := range b.LeftOut { // the volumes of a disk share one outcome
			leftOut = append(leftOut, path.Join(v.Name, name))
		}
		x.replaced = append(x.replaced, v)
	}
	done.Time = x.archive.Time
	done.Damaged = describeDamaged(leftOut)
	stage := func(ctx context.Context, volume string, into transfer.Place) (*transfer.Staged, error) {
		return files.stage(ctx, archives[volume], into)
	}
	return x.installFiles(ctx, to.ID, done, stage)
}

// options lets the files fill a disk, which may be smaller than the reserve that a node needs.
func (x *diskRestore) options(volume string) transfer.Options {
	o := transfer.Options{SkipDevices: true, NoReserve: x.As == ""}
	for _, v := range x.disk.Volumes {
		if v.Name == volume && x.As == "" {
			return o.Restoring(x.targetRevision(x.disk.App), v.Path)
		}
	}
	return o
}

// installFiles puts what stage extracts into a new volume, or into those in x.replaced.
func (x *diskRestore) installFiles(ctx context.Context, node string, done Restored,
	stage func(ctx context.Context, volume string, into transfer.Place) (*transfer.Staged, error),
) (err error) {
	if x.As != "" {
		stageVolume := func(ctx context.Context, into transfer.Place) (*transfer.Staged, error) {
			return stage(ctx, x.volume.Name, into)
		}
		return x.newVolume(ctx, x.journal, node, x.disk.App, x.As, done, stageVolume)
	}
	return x.replaceFiles(ctx, x.journal, x.disk, x.replaced, "restore", done, stage)
}

// replaceFiles replaces volumes on a mounted disk with what stage extracts. It keeps the state before as a snapshot
// named after kind, and adds result to the journal for each volume.
func (s *server) replaceFiles(
	ctx context.Context, j *journal, d disk.Record, volumes []disk.Volume, kind string, result Restored,
	stage func(ctx context.Context, volume string, into transfer.Place) (*transfer.Staged, error),
) error {
	hold, err := s.history.Hold(ctx, "replacing its data", d)
	if err != nil {
		return err
	}
	defer hold.Release()
	ctx = hold.Context()
	result.Snapshot = s.history.SnapshotName(kind)
	if !s.disks.Status(d.Writer, d.ID).Mounted || s.history.Missing(d) {
		return api.Unavailablef("its disk is not mounted").WithHint("run `piccolo volume show` to see its state")
	}
	if err := s.history.Keep(ctx, d, result.Snapshot); err != nil {
		return err
	}

	// Extract all volumes before replacing any, so that a bad archive changes nothing.
	pending := &replacement{Node: d.Writer, Disk: d.ID}
	for _, v := range volumes {
		staged, err := stage(ctx, v.Name, placeOnDisk(d, v))
		if err != nil {
			_ = s.history.RemoveSnapshot(context.WithoutCancel(ctx), d, result.Snapshot) // nothing has changed
			return err
		}
		defer staged.Discard(ctx)
		result.Volume = d.App + "/" + v.Name
		pending.Parts = append(pending.Parts, replacementPart{Key: v.Key, Result: result, staged: staged})
	}
	return s.swapIn(hold, j, pending)
}

// placeOnDisk returns the place of a volume on its disk's writer.
func placeOnDisk(d disk.Record, v disk.Volume) transfer.Place {
	return transfer.Place{Path: path.Join(diskserver.MountDir(d.ID), v.Dir)}
}

// exportProtected exports a snapshot or the present state from a temporary image, or with Stop, the live files.
func (s *server) exportProtected(ctx context.Context, v place.Volume, r ExportRequest) error {
	d, err := s.settledDisk(v)
	if err != nil {
		return err
	}
	var src history.Source
	switch {
	case r.Snapshot != "":
		src, err = s.history.Named(ctx, d, r.Snapshot)
	case r.Stop:
		hold, err := s.places.Hold(ctx, "exporting its data", v.Data)
		if err != nil {
			return err
		}
		defer hold.Release()
		on, _ := d.Volume(v.Key)
		return transfer.On(s.Host, d.Writer).Export(hold.Context(), placeOnDisk(d, on), r.To)
	default:
		if src, err = s.history.Current(ctx, d); err != nil {
			err = api.Classify(volumebackup.Explain(err, "cannot export %s", v.Ref())).
				WithHint("use --stop to read its files directly")
		}
	}
	if err != nil {
		return err
	}
	image, err := s.history.Open(ctx, d, src, src.Node)
	if err != nil {
		return err
	}
	defer image.Close()
	if err := image.Export(ctx, v.Name, r.To); err != nil {
		return err
	}
	exported, _ := d.Volume(v.Key)
	_ = s.disks.MarkSaved(ctx, d, r.Snapshot, exported) // otherwise its alert stays
	return nil
}
