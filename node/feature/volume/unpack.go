package volume

import (
	"context"
	"fmt"
	"io"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/topology"
)

// unpacker extracts the files of backups on a node, whether a plain or a protected volume made them. It must be closed.
type unpacker struct {
	s  *server
	to topology.Node
	// images has the rebuilt disks, by the name of their last object. Several volumes may be on one.
	images map[string]*history.Image
}

func (s *server) unpackOn(to topology.Node) *unpacker {
	return &unpacker{s: s, to: to, images: map[string]*history.Image{}}
}

func (u *unpacker) close() {
	for _, image := range u.images {
		image.Close()
	}
}

// prepare does what can fail before anything stops: it verifies an archive, or rebuilds a disk.
func (u *unpacker) prepare(ctx context.Context, b *volumebackup.Source) error {
	if b.Disk == "" {
		return b.Verify(ctx)
	} else if u.images[b.Name] != nil {
		return nil
	}
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	src, err := u.s.history.InBackup(reading, b)
	if err != nil {
		return err
	}
	var r disk.Record
	r.ID = b.Disk
	image, err := u.s.history.Open(ctx, r, src, u.to.ID)
	if err == nil {
		u.images[b.Name] = image
	}
	return err
}

// time returns the time of the state that stage extracts.
func (u *unpacker) time(b *volumebackup.Source) time.Time {
	if image := u.images[b.Name]; image != nil {
		return image.Time
	}
	return b.Time
}

// stage extracts a backup beside a place. That of a disk must have been prepared.
func (u *unpacker) stage(
	ctx context.Context, b *volumebackup.Source, into transfer.Place,
) (staged *transfer.Staged, err error) {
	if b.Disk != "" {
		return u.s.stageImage(ctx, u.images[b.Name], b.Volume.Name, u.to.ID, into, b.Options)
	}
	err = b.Read(ctx, func(r io.Reader) (err error) {
		text := fmt.Sprintf("restoring %s/%s on %s", b.Volume.App, b.Volume.Name, u.to.Name)
		r = io.TeeReader(r, op.Counting(ctx, text, b.ReadSize(), io.Discard))
		staged, err = transfer.On(u.s.Host, u.to.ID).Stage(ctx, into, r, b.Options)
		return err
	})
	return staged, err
}

// stageImage extracts a volume of an image on the same node.
func (s *server) stageImage(
	ctx context.Context, image *history.Image, volume, node string, into transfer.Place, o transfer.Options,
) (*transfer.Staged, error) {
	r, w := io.Pipe()
	defer r.Close()
	go func() { _ = w.CloseWithError(transfer.On(s.Host, node).ExportWithRecord(ctx, image.Place(volume), w)) }()
	return transfer.On(s.Host, node).Stage(ctx, into, r, o)
}

// checkRoom returns an error if the disk of a place is known to lack the space. A place that cannot be measured in time
// passes, because damage may be the reason for its restore.
func (u *unpacker) checkRoom(
	ctx context.Context, p transfer.Place, where string, need transfer.Space, reserve int64,
) error {
	ctx, cancel := context.WithTimeout(ctx, measureTime)
	defer cancel()
	there, err := transfer.On(u.s.Host, u.to.ID).Stat(ctx, p)
	if err != nil {
		return nil
	}
	return there.CheckRoom(where, need, reserve)
}

// measureTime limits a measurement that is worth a longer wait than a listing.
const measureTime = time.Minute
