package volumebackup

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// errNotUnchanged means that a volume which was left out of a backup has changed during it.
var errNotUnchanged = errors.New("another volume has changed")

// stops reports whether the backup of a group stops services.
func stops(group []task) bool { return slices.ContainsFunc(group, func(t task) bool { return t.Stop }) }

// putVolumes uploads one state of several volumes on a node.
func (s *Service) putVolumes(ctx context.Context, st *Store, uploads, unchanged []*upload) error {
	node := uploads[0].node
	read := s.capture
	if node.Format < transfer.CaptureFormat {
		read = s.exportUnpaused
	}
	defer closeWriters(uploads)
	if err := s.beginPacks(ctx, st, uploads); err != nil {
		return err
	}
	err := storeArchives(ctx, st, uploads, nil, func(archives []io.Writer) error { return read(ctx, uploads, archives) })
	if err != nil {
		return err
	}

	for _, u := range uploads {
		// After a move, the files that were read are an old copy, which may be half deleted.
		if n, err := s.places.Where(u.data); err != nil || n.ID != node.ID {
			return api.Interruptedf("volume %s was moved or removed while it was read", u.name).WithHint("try again")
		}
	}
	for _, u := range unchanged {
		if after, err := u.measure(ctx); err != nil {
			return err
		} else if after.Fingerprint != u.fingerprint {
			return errNotUnchanged
		}
	}
	return publish(ctx, st, uploads)
}

// capture writes the archives of one state of the volumes, and adds its description to their metadata.
func (s *Service) capture(ctx context.Context, uploads []*upload, archives []io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o := transfer.CaptureOptions{Archives: archives, Record: true, App: uploads[0].data.App}
	for _, u := range uploads {
		o.Places = append(o.Places, u.place)
		o.Known = append(o.Known, u.writer.Stamps())
	}
	if len(dataToStop(uploads)) > 0 {
		o.Stop = func() (start func(), err error) {
			hold, err := s.stopServices(ctx, uploads)
			if err != nil {
				return nil, err
			}
			// The services start again if the hold expires.
			detach := context.AfterFunc(hold.Context(), func() { cancel(context.Cause(hold.Context())) })
			return func() { detach(); hold.Release() }, nil
		}
	}
	c, err := transfer.Capture(ctx, s.h, uploads[0].node, o)
	if err != nil {
		return err
	}

	for _, u := range uploads {
		u.meta[metaTaken] = c.Time.UTC().Format(timeLayout)
		if c.Pause > 0 {
			u.meta[metaPause] = time.Duration(c.Pause).String()
		}
		if c.Inconsistent {
			u.meta[metaChanged] = changedOutside
		}
	}
	return nil
}

// exportUnpaused is capture for a node that can neither omit files nor pause its containers. It stops them for the whole
// upload if the policy asks for that, and marks all archives if a volume has changed.
func (s *Service) exportUnpaused(ctx context.Context, uploads []*upload, archives []io.Writer) error {
	if len(dataToStop(uploads)) > 0 {
		hold, err := s.stopServices(ctx, uploads)
		if err != nil {
			return err
		}
		defer hold.Release()
		ctx = hold.Context()
	}
	for i, u := range uploads {
		if err := u.files.ExportWithRecord(ctx, u.place, archives[i]); err != nil {
			return err
		}
	}
	changed := slices.ContainsFunc(uploads, func(u *upload) bool {
		after, _ := u.measure(ctx) // an error counts as a change, because one cannot be ruled out
		return after.Fingerprint != u.fingerprint
	})
	for _, u := range uploads {
		if changed {
			u.meta[metaChanged] = "true"
		}
	}
	return nil
}

// dataToStop returns the volumes whose policy stops their services.
func dataToStop(uploads []*upload) (data []workload.Data) {
	for _, u := range uploads {
		if u.Stop {
			data = append(data, u.data)
		}
	}
	return data
}

// stopServices stops the services of dataToStop. It describes the volumes again, because stopping changes them.
func (s *Service) stopServices(ctx context.Context, uploads []*upload) (*place.Hold, error) {
	hold, err := s.places.Hold(ctx, "stopped for a backup", dataToStop(uploads)...)
	if err != nil {
		return nil, err
	}
	for _, u := range uploads {
		if err := s.describeData(hold.Context(), u); err != nil {
			hold.Release()
			return nil, err
		}
	}
	return hold, nil
}
