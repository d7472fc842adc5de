package history

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

// diskBackups implements volumebackup.Disks.
type diskBackups struct{ *Service }

func (s diskBackups) Dir(d workload.Data) string {
	if r, ok := s.disks.Of(d.Key); ok {
		return path.Join(appDir(r.App), r.ID)
	}
	return ""
}

func (diskBackups) Uploaded(l volumebackup.Listing) (at, written time.Time) {
	list := parseObjects(l.Complete)
	if len(list) == 0 {
		return at, written
	}
	last := list[len(list)-1]
	return time.Unix(last.uploaded, 0).UTC(), timeOf(last.written)
}

func (diskBackups) Expired(
	ctx context.Context, st *volumebackup.Store, r *volumebackup.Series, l volumebackup.Listing, now time.Time, deleted bool,
) (_ []string, err error) {
	list, _ := splitMerged(parseObjects(l.Complete))
	_, old := splitExpired(list, now, r.KeepOf, recordedLosses(l)...)
	if !deleted {
		old, err = withoutLastBackups(ctx, st, list, old)
	}
	return newestFirst(old), err
}

func (s diskBackups) Uploader() func(context.Context, volumebackup.Job) error {
	u := &uploader{readers: &s.readers, logger: s.h.Logger}
	return func(ctx context.Context, j volumebackup.Job) error {
		r, ok := s.disks.Of(j.Data.Key)
		if !ok {
			return volumebackup.ErrNotReady
		}
		p, err := s.logToUpload(ctx, r, j.Force)
		if err != nil {
			return err
		}
		if err = s.upload(ctx, u, j, r, p); err == nil || ctx.Err() != nil {
			return err
		}
		// A node that finds its log damaged ends the chain, and starts another from its image.
		next, failed := s.logToUpload(ctx, r, j.Force)
		was, _ := p.Growing()
		if now, _ := next.Growing(); failed != nil || now.ID == was.ID {
			return err
		}
		return s.upload(ctx, u, j, r, next)
	}
}

func (s *Service) upload(ctx context.Context, u *uploader, j volumebackup.Job, r disk.Record, p nodeHistory) error {
	to := j.Data.Protection.Backup.To
	a := &attempt{uploader: u, Job: j, record: r, history: p.History, losses: s.lossesOf(r), now: s.h.Now()}
	a.read = func(q mirror.Query, w io.Writer) error {
		_, err := s.ask(ctx, p.node, r.ID, q, op.Counting(ctx, "backing up "+j.Label()+" to "+to, 0, w))
		return err
	}
	err := a.run(ctx, func() (*volumebackup.Store, error) { return s.backups.Open(ctx, to) })
	if err == nil {
		j.Describe(u.bytes, timeOf(u.last.written))
	}
	return err
}

// logToUpload returns the history of a node that receives the disk's writes. With sync, it has all of them.
func (s *Service) logToUpload(ctx context.Context, r disk.Record, sync bool) (nodeHistory, error) {
	unsettled := func(v disk.Volume) bool { return v.Stage == disk.Filling }
	if r.Phase == state.Creating || slices.ContainsFunc(r.Volumes, unsettled) {
		return nodeHistory{}, volumebackup.ErrNotReady
	}
	if sync {
		parts, err := s.syncLogs(ctx, r, "")
		if err != nil {
			return nodeHistory{}, err
		}
		return parts[0], nil
	}
	nodes := s.loggingNodes(r)
	p := s.askAll(ctx, nodes[:1], r.ID, mirror.Query{Do: mirror.DoList}, listTimeout)[0]
	_, recording := p.Growing()
	noCurrentCopy := len(r.Copies) > 0 && nodes[0] == r.Writer
	if p.err == nil && !recording && noCurrentCopy {
		return p, fmt.Errorf("%w, because no copy is current", volumebackup.ErrNotReady)
	}
	return p, p.err
}
