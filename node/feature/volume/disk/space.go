package disk

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/topology/lean"
)

// footprint returns the space that a disk is promised on each of its nodes: the image, its checksums and the history.
func (r Record) footprint() int64 { return r.Size + r.Size/100 + r.History }

// occupies reports whether a node has the disk, or is about to get it.
func (r Record) occupies(node string) bool {
	return r.Target == node || slices.Contains(r.Nodes(), node)
}

// disksWithPending returns the disks as they will be once the pending records are stored.
func (s *Service) disksWithPending(pending []Record) []Record {
	replaced := func(r Record) bool { // by volume, because a new disk that was stored meanwhile has another ID
		return slices.ContainsFunc(pending, func(p Record) bool {
			_, ok := p.Volume(r.Volumes[0].Key)
			return ok
		})
	}
	return append(slices.DeleteFunc(s.All(), replaced), pending...)
}

// checkRoom returns an error unless a node supports disks, and has that many bytes free beyond its reserve and what its
// disks may still take.
func (s *Service) checkRoom(ctx context.Context, node string, bytes int64, pending ...Record) error {
	a, err := s.ask(ctx, node, question{})
	if err != nil {
		return s.temporaryIfReattaching(node, err)
	} else if a.Unsupported != "" {
		return api.Conflictf("node %s cannot hold protected volumes: %s", s.nameOf(node), a.Unsupported)
	}

	// The disks' files do not take all their space at once, so part of what is free is already promised.
	var owed int64
	for _, r := range s.disksWithPending(pending) {
		if !r.occupies(node) {
			continue
		}
		owed += max(r.footprint()-a.Allocated[r.ID], 0)
	}
	if bytes <= a.Free-owed-chain.Reserve {
		return nil
	}

	taken := fmt.Sprintf("the node keeps %s for itself", op.Bytes(chain.Reserve))
	if owed > 0 {
		taken += fmt.Sprintf(" and %s for protected volumes and their history", op.Bytes(owed))
	}
	return api.Conflictf("not enough disk space on node %s: %s needed, %s free, and %s",
		s.nameOf(node), op.Bytes(bytes), op.Bytes(a.Free), taken).
		WithHint("free up space, or lower size or history: each node needs room for both")
}

// checkRoomToGrow returns an error unless every reachable node of a disk has room for the change from r to next.
func (s *Service) checkRoomToGrow(ctx context.Context, r, next Record, pending ...Record) error {
	more := next.footprint() - r.footprint()
	for _, id := range r.Nodes() {
		if n, err := s.h.Cluster.Node(id); more > 0 && err == nil && !n.Lost() {
			if err := s.checkRoom(ctx, id, more, pending...); err != nil {
				return err
			}
		}
	}
	return nil
}

// orderByLoad orders nodes by the number of disks that they write, and then by the number that they hold.
func orderByLoad(nodes []string, disks []Record) []string {
	writes := map[string]int{}
	holds := map[string]int{}
	for _, r := range disks {
		writes[cmp.Or(r.Target, r.Writer)]++
		for _, id := range r.Nodes() {
			holds[id]++
		}
	}
	byLoad := func(a, b string) int { return cmp.Or(writes[a]-writes[b], holds[a]-holds[b]) }
	return lean.SortedStableFunc(slices.Values(nodes), byLoad)
}

// allocated returns the space that each disk takes on this node, by ID. It skips unreadable files, so that the masters
// assume too little free space rather than too much.
func allocated(dataDir string) map[string]int64 {
	bytes := map[string]int64{}
	_ = fs.WalkDir(os.DirFS(server.DiskDir(dataDir, "")), ".", func(path string, entry fs.DirEntry, err error) error {
		if id, _, inside := strings.Cut(path, "/"); err == nil && inside {
			if info, err := entry.Info(); err == nil {
				bytes[id] += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
		}
		return nil
	})
	return bytes
}
