package history

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
)

// Source is a state of a disk, in a node's log or on a target.
type Source struct {
	// Time is that of the last write.
	Time time.Time
	// Disk is the disk's ID. A backup may be of an earlier disk of the same volume.
	Disk string
	// Node is the ID of the node that has the state, if it is not on a target.
	Node string

	// dirs has the directory of each volume by name. size is that of the image, and bytes estimates what read writes.
	dirs        map[string]string
	size, bytes int64
	// read writes a base and its frames.
	read func(context.Context, io.Writer) error
}

// Has reports whether a volume was on the disk.
func (s Source) Has(volume string) bool { return s.dirs[volume] != "" }

// Continues reports whether v, which is on the disk r, is the same volume as the one of its name in this state.
func (s Source) Continues(r disk.Record, v disk.Volume) bool {
	return s.Disk == r.ID && s.dirs[v.Name] == v.Dir
}

func dirsOf(r disk.Record) map[string]string {
	dirs := map[string]string{}
	for _, v := range r.Volumes {
		dirs[v.Name] = v.Dir
	}
	return dirs
}

// sourceInLog returns the state at a point of a chain on a node.
func (s *Service) sourceInLog(r disk.Record, node string, c chain.Chain, at chain.Point) Source {
	return Source{
		Time: timeOf(cmp.Or(at.Time, c.Start.Time)),
		Disk: r.ID,
		Node: node,
		dirs: dirsOf(r),
		size: max(r.Size, c.Size),
		read: func(ctx context.Context, w io.Writer) error {
			_, err := s.ask(ctx, node, r.ID, mirror.Query{Do: mirror.DoReadAll, Chain: c, To: at.Position}, w)
			return err
		},
	}
}

// Current returns the present state of a disk.
func (s *Service) Current(ctx context.Context, r disk.Record) (Source, error) {
	parts, err := s.syncLogs(ctx, r, "")
	if err != nil {
		return Source{}, err
	}
	c, ok := parts[0].Growing()
	if !ok {
		return Source{}, chain.ErrGone
	}
	return s.sourceInLog(r, parts[0].node, c, c.End), nil
}

// Named returns a snapshot.
func (s *Service) Named(ctx context.Context, r disk.Record, name string) (src Source, err error) {
	parts := s.listHistories(ctx, r)
	newest := int64(0)
	for _, p := range parts {
		for _, pin := range p.Pins {
			for _, c := range p.Chains {
				if pin.Name == name && pin.Created >= newest && c.Contains(pin.Position) {
					src = s.sourceInLog(r, p.node, c, pin.Point)
					newest = pin.Created
				}
			}
		}
	}
	if src.read == nil {
		text := fmt.Sprintf("snapshot %.80q not found", name)
		return src, cmp.Or[error](interruption(parts), s.describe(r, parts).notFound(text))
	}
	return src, nil
}

// At returns the last state from before a time. If several chains cover that time, the most advanced state wins: the
// others are on a copy that was behind, or on a deposed writer.
func (s *Service) At(ctx context.Context, r disk.Record, at time.Time) (src Source, err error) {
	parts := s.listHistories(ctx, r)
	if err := interruption(parts); err != nil { // that node may have the most advanced state
		return src, err
	}
	coversTime := func(t TimeRange) bool { return !at.Before(t.From) && !at.After(t.To) }
	var best chain.Point
	for _, p := range parts {
		for _, c := range p.Chains {
			if !slices.ContainsFunc(s.rangesOf(r, p, c), coversTime) {
				continue
			}
			find := mirror.Query{Do: mirror.DoFind, Chain: c, Until: at.UnixMilli()}
			found, failed := s.ask(ctx, p.node, r.ID, find, nil)
			if failed != nil {
				err = cmp.Or(err, failed)
				continue
			}
			order := cmp.Or(cmp.Compare(found.Point.Epoch, best.Epoch), cmp.Compare(found.Point.Time, best.Time))
			if src.read == nil || order >= 0 {
				src = s.sourceInLog(r, p.node, c, found.Point)
				best = found.Point
			}
		}
	}
	if src.read == nil && err == nil {
		err = s.describe(r, parts).timeNotFound(at)
	}
	return src, err
}
