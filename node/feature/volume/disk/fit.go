package disk

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/transfer"
)

// filesPercent is the share of a disk's inodes that existing data may take. ext4 reserves a few, and
// rounds their number.
const filesPercent = 95

// diskShare returns how much of a disk's size some data uses up, by its blocks or by its inodes.
func diskShare(data transfer.Space) int64 {
	return max(data.Bytes, data.Files*server.BytesPerFile)
}

// sizeToHold returns the smallest size with which a disk can take data. The disk now has the given size and free space.
// Both are zero for a new one.
func sizeToHold(data transfer.Space, size int64, free transfer.Space) int64 {
	if size == 0 {
		data.Bytes += overhead
	}
	forBytes := (data.Bytes - free.Bytes) * 100 / fillPercent
	forFiles := (data.Files - free.Files) * server.BytesPerFile * 100 / filesPercent
	return size + max(forBytes, forFiles, 0)
}

// checkFit refuses data for which the disk r lacks the blocks or the inodes, once it has the given size.
func (s *Service) checkFit(ctx context.Context, g group, r Record, size int64, data transfer.Space) error {
	if data == (transfer.Space{}) {
		return nil
	}
	need := sizeToHold(data, 0, transfer.Space{})
	if s.Status(r.Writer, r.ID).Mounted {
		// No volume has this name, so the node reads no directories.
		u, err := transfer.On(s.h, r.Writer).Stat(ctx, transfer.Place{Path: r.Path(Volume{Dir: ".unused"})})
		if err != nil {
			return s.temporaryIfReattaching(r.Writer, err)
		}
		free := transfer.Space{Bytes: u.Free}
		if u.FreeFiles != nil { // otherwise the node has not counted the data's files either
			free.Files = *u.FreeFiles
		}
		need = sizeToHold(data, r.Size, free)
	}
	if need <= size {
		return nil
	}
	advised := need * 3 / 2 // so that the volume does not begin nearly full
	return api.Invalidf("volume %s/%s has %s, which does not fit a size of %s",
		g.app.Name, g.newData()[0].Name, data, op.Bytes(size)).
		WithHint("a disk holds one file for each 16 KiB of its size; set `size: %dMiB`, or remove size", advised>>20)
}
