package volumebackup

import (
	"context"
	"errors"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// ErrNotReady means that a disk's backup must wait, which is no failure. If that lasts, the backup becomes stale.
var ErrNotReady = errors.New("its history is not ready")

// Disks knows the content of the backups of protected volumes, which this package schedules like any other.
type Disks interface {
	// Dir returns the directory for the backups of the disk that has d, or "" if there is no such disk yet.
	Dir(d workload.Data) string
	// Uploader returns a function that backs up one disk to one target. It is not called concurrently.
	Uploader() func(context.Context, Job) error
	// Uploaded returns the times of the last upload and of the last write in it, or zero.
	Uploaded(Listing) (at, written time.Time)
	// Expired returns the objects that are no longer needed, in the order in which to delete them.
	// Unless deleted is set, the last backup of each volume that has left the disk stays.
	Expired(ctx context.Context, st *Store, r *Series, l Listing, now time.Time, deleted bool) ([]string, error)
	// Spans returns the backups of all disks that have had a volume with the name of d. It sets Present only for the
	// directory that d has now.
	Spans(ctx context.Context, st *Store, d workload.Data) ([]Span, error)
	// Created returns the identity that d had as a plain volume, or 0.
	Created(d workload.Data) int64
}

// Job is one attempt to back up a disk.
type Job struct {
	// Data is one of the disk's volumes. If their policies differ, Keep and Continuous are the more demanding ones.
	Data       workload.Data
	Keep       time.Duration
	Continuous bool
	// Force asks for all writes so far, and for a check of the earlier uploads that they depend on.
	Force bool
	List  func(context.Context, *Store) (*Series, Listing, error)
	// Describe reports Status.DiskBytes, and the time of the last write in the backup.
	Describe func(bytes int64, written time.Time)
}

// Label returns the job's name in messages.
func (j Job) Label() string { return j.Data.App + "/" + j.Data.Name }

// attemptDisk backs up the disk that a group's volumes share. The first task keeps the uploader, which remembers where
// to continue.
func (s *Service) attemptDisk(ctx context.Context, group []task, force bool) error {
	t := group[0]
	if t.disk == "" {
		return ErrNotReady
	}
	j := Job{Data: t.data, Keep: t.keep(), Force: force}
	j.List = func(ctx context.Context, st *Store) (*Series, Listing, error) { return s.listSeries(ctx, st, t) }
	j.Describe = func(bytes int64, written time.Time) {
		for _, o := range group {
			s.withState(o, func(st *state) {
				st.DiskBytes = bytes
				st.diskWritten = written
			})
		}
	}
	for _, o := range group {
		j.Continuous = j.Continuous || o.data.Protection.Backup.Every == 0
	}

	var upload func(context.Context, Job) error
	for _, o := range group[1:] { // it may have been the first before a deploy
		s.withState(o, func(st *state) { st.upload = nil })
	}
	s.withState(t, func(st *state) {
		if st.upload == nil {
			st.upload = s.Disks.Uploader()
		}
		upload = st.upload
	})
	return upload(ctx, j)
}
