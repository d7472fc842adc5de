package history

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

const (
	// mountTimeout is how long a restore waits for the new image to be mounted, and mountPoll how often it checks.
	mountTimeout, mountPoll = 2 * time.Minute, 100 * time.Millisecond
	// sizeUnit is a multiple of the mirror's chunk size.
	sizeUnit = 1 << 20
)

func imageSize(size int64) int64 { return (size + sizeUnit - 1) / sizeUnit * sizeUnit }

// Image is a state of a disk that has been written to a file on a node. It must be closed.
type Image struct {
	Source
	s       *Service
	record  disk.Record
	node    string
	request request
	path    string
	lock    *place.Hold
	// missing is the result of Service.Missing when the work began.
	missing bool
}

// Open writes a state to a node, for Export.
func (s *Service) Open(ctx context.Context, r disk.Record, src Source, node string) (*Image, error) {
	return s.stage(ctx, r, src, node, 0)
}

// Prepare writes a state to a node, for Activate. It fails unless the state has every volume of the disk.
func (s *Service) Prepare(ctx context.Context, r disk.Record, src Source, node string) (*Image, error) {
	src.size = max(src.size, r.Size)
	i, err := s.stage(ctx, r, src, node, src.size)
	if err != nil {
		return nil, err
	}
	for _, v := range r.Volumes {
		exists, err := transfer.On(s.h, node).Exists(ctx, transfer.Place{Image: i.path, Path: v.Dir})
		if err == nil && !exists {
			err = api.Conflictf("volume %s/%s, which shares the disk, was not on it at that time", r.App, v.Name).
				WithHint("choose a later time, use --as, or restore its backup with --from")
		}
		if err != nil {
			i.Close()
			return nil, err
		}
	}
	return i, nil
}

// stage rebuilds a state as an image on a node that has reserve bytes free. The Image holds a lock until it is closed,
// because staging deletes any other staged image of the disk.
func (s *Service) stage(ctx context.Context, r disk.Record, src Source, node string, reserve int64) (*Image, error) {
	lock, err := s.places.Lock(ctx, "history:"+r.ID)
	if err != nil {
		return nil, err
	}
	i := &Image{Source: src, s: s, record: r, node: node, lock: lock, missing: s.Missing(r)}
	i.request = request{Disk: r.ID, Image: rand.Text()[:10], Size: imageSize(src.size), Reserve: reserve}
	err = i.callNode(lock.Context(), doStage, func(w io.Writer) error {
		return src.read(lock.Context(), op.Counting(ctx, "rebuilding the disk on "+s.nameOf(node), src.bytes, w))
	})
	if err != nil {
		i.Close()
		return nil, err
	}
	return i, nil
}

// callNode sends a request about the image. send may be nil. The node sees the end of its data only if send succeeds.
func (i *Image) callNode(ctx context.Context, do string, send func(io.Writer) error) error {
	r := i.request
	r.Do = do
	stream, err := i.s.h.Open(ctx, i.node, streamName, r)
	if err != nil {
		return err
	}
	defer stream.Close()
	if send != nil {
		if err := send(stream); err != nil {
			return err
		}
		_ = stream.CloseWrite() // the read fails too
	}
	answer, err := io.ReadAll(io.LimitReader(stream, maxReply))
	if err == nil && send != nil {
		err = json.Unmarshal(answer, &i.path)
	}
	return volumebackup.Explain(err, "node %s", i.s.nameOf(i.node))
}

// Close deletes the image, unless it has been activated.
func (i *Image) Close() {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(i.lock.Context()), listTimeout)
	defer cancel()
	_ = i.callNode(ctx, doDiscard, nil) // otherwise the next restore or the daemon's next start deletes it
	i.lock.Release()
}

// ID returns what disk.Record.Restore is once the image has been activated.
func (i *Image) ID() string { return i.request.Image }

// Export writes the files of one volume as a tar archive.
func (i *Image) Export(ctx context.Context, volume string, w io.Writer) error {
	return transfer.On(i.s.h, i.node).Export(ctx, i.Place(volume), w)
}

// Place returns the place of one volume on the image's node.
func (i *Image) Place(volume string) transfer.Place {
	return transfer.Place{Image: i.path, Path: i.dirs[volume]}
}

// KeepProjectFiles makes the project paths in the image count as the app's deliveries. Otherwise the node would deliver
// those again, over the restored files.
func (i *Image) KeepProjectFiles(ctx context.Context, app workload.App) error {
	for _, v := range i.record.Volumes {
		o := transfer.Options{}.Restoring(app, v.Path)
		if !o.Record {
			continue
		}
		inImage := transfer.Place{Image: i.path, Path: v.Dir}
		d := transfer.Delivery{ID: o.Delivery, Plain: v.Path}
		if err := transfer.On(i.s.h, i.node).KeepRestored(ctx, inImage, d); err != nil {
			return err
		}
	}
	return nil
}

// Hold stops the services that use the disks. Those on a lost node cannot be stopped, but a new epoch fences them.
func (s *Service) Hold(ctx context.Context, reason string, disks ...disk.Record) (*place.Hold, error) {
	var data []workload.Data
	for _, r := range disks {
		for _, v := range r.Volumes {
			data = append(data, workload.Data{
				Key:        v.Key,
				App:        r.App,
				Name:       v.Name,
				Protection: workload.Protection{Copies: &r.Settings.Copies},
			})
		}
	}
	return s.places.Hold(ctx, reason, data...)
}

// SnapshotName returns the name of an automatic snapshot.
func (s *Service) SnapshotName(kind string) string {
	return fmt.Sprintf("%s-%s-%.2x", kind, s.h.Now().UTC().Format("20060102-150405"), rand.Text())
}

// Keep makes a snapshot of a held disk, even if it has no current copy.
func (s *Service) Keep(ctx context.Context, r disk.Record, name string) error {
	op.Report(ctx, op.Progress{Text: "keeping the current state as snapshot " + name})
	_, err := s.syncLogs(ctx, r, name)
	if err != nil && len(r.Copies) > 0 {
		// The error is ignored, because the disk may not be mounted.
		_ = s.askAll(ctx, []string{r.Writer}, r.ID, mirror.Query{Do: mirror.DoMark}, markTimeout)
		_, err = s.ask(ctx, r.Writer, r.ID, mirror.Query{Do: mirror.DoKeep, Name: name}, nil)
	}
	return volumebackup.Explain(err, "cannot keep its current state")
}

// Missing reports whether a disk's writer is lost, or has no working image.
func (s *Service) Missing(r disk.Record) bool {
	return !s.reachable(r.Writer) || s.disks.Status(r.Writer, r.ID).Failed
}

// replaceable reports whether an image that was prepared for one record may replace the disk as it is now: the disk
// serves in the same epoch, is not moving, and has the same volumes, all settled.
func replaceable(prepared, now disk.Record) bool {
	if now.Epoch != prepared.Epoch || now.Successor != "" || now.Phase != state.Serving {
		return false
	}
	return slices.EqualFunc(now.Volumes, prepared.Volumes, func(is, was disk.Volume) bool {
		return is.Dir == was.Dir && is.Stage == disk.Settled
	})
}

// Activate makes the image the disk's writer, and waits until it is mounted. The caller must hold the disk. It returns
// name if the previous state was kept as a snapshot of that name, which is certain unless the writer was missing.
func (i *Image) Activate(ctx context.Context, w records.Writer, name string) (kept string, err error) {
	s := i.s
	errChanged := api.Conflictf("the volume has moved or changed meanwhile").WithHint("try again")
	r, _ := s.disks.Of(i.record.Volumes[0].Key) // zero if it was removed
	missing := s.Missing(r)

	// Keep the present state before anything replaces it.
	switch {
	case r.Epoch != i.record.Epoch || missing != i.missing:
		return "", errChanged
	case missing:
		kept = s.pinLastStates(ctx, r, name)
	case !replaceable(i.record, r) || i.node != r.Writer:
		return "", errChanged
	default:
		kept = name
		err = s.Keep(ctx, r, name)
	}
	if err == nil {
		err = i.callNode(ctx, doOffer, nil)
	}
	if err != nil {
		return "", err
	}

	// The node swaps the images when it applies the record of the new epoch.
	restore := func(r *disk.Record) {
		r.Restore = i.request.Image
		r.Size = max(r.Size, i.request.Size)
	}
	if missing {
		err = s.disks.Replace(ctx, w, r.ID, i.node, restore)
	} else {
		err = s.disks.Edit(ctx, w, r.ID, func(r *disk.Record) error {
			if !replaceable(i.record, *r) {
				return errChanged
			}
			r.Promote(i.node, false)
			restore(r)
			return nil
		})
	}
	if err != nil {
		return "", err
	}

	s.h.Event(workload.Event{
		Kind: "VolumeRestored", Node: s.nameOf(i.node), App: r.App,
		Message: fmt.Sprintf("app %s: restored volume %s to its state of %s",
			r.App, r.Volumes[0].Name, i.Time.Format(time.RFC3339)),
	})
	return kept, i.awaitMount(ctx, r.Epoch)
}

// pinLastStates pins the last state in every log that responds, and returns name if there was one.
func (s *Service) pinLastStates(ctx context.Context, r disk.Record, name string) (kept string) {
	for _, p := range s.listHistories(ctx, r) {
		if c, ok := p.Growing(); ok && c.End.Run != 0 {
			q := mirror.Query{Do: mirror.DoReach, Mark: c.End.Stamp, Name: name}
			if s.askAll(ctx, []string{p.node}, r.ID, q, markTimeout)[0].err == nil {
				kept = name
			}
		}
	}
	return kept
}

func (i *Image) awaitMount(ctx context.Context, replaced uint64) error {
	op.Report(ctx, op.Progress{Text: "mounting the restored disk"})
	for deadline := time.Now().Add(mountTimeout); ; {
		status := i.s.disks.Status(i.node, i.record.ID)
		if status.Epoch > replaced && status.Mounted {
			return nil
		}
		if time.Now().After(deadline) || !wake.Sleep(ctx, mountPoll) {
			return api.Unavailablef("the restore is recorded, but node %s has not mounted the disk yet: %s",
				i.s.nameOf(i.node), cmp.Or(status.Problem, "no response")).
				WithHint("run `piccolo volume show` to see its state")
		}
	}
}
