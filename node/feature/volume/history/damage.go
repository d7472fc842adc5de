package history

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// lossPrefix, followed by a time in Unix seconds, names an empty object beside a disk's backups. It records that the
// disk lost blocks then, and outlives the alert, the node and the cluster.
const lossPrefix = "damage-"

// lossesOf returns the times at which a disk's nodes report that they gave up blocks.
func (s *Service) lossesOf(r disk.Record) (times []int64) {
	for _, node := range r.HistoryNodes() {
		if at := s.disks.Status(node, r.ID).LostAt; at != 0 {
			times = append(times, at)
		}
	}
	return times
}

// recordedLosses returns the times of the losses that a target knows.
func recordedLosses(l volumebackup.Listing) (times []int64) {
	for _, f := range l.Complete {
		if text, ok := strings.CutPrefix(path.Base(f.Name), lossPrefix); ok {
			if at, err := strconv.ParseInt(text, 10, 64); err == nil {
				times = append(times, at)
			}
		}
	}
	return times
}

// recordLosses stores the reported losses that the target lacks, and returns all of them.
func (a *attempt) recordLosses(ctx context.Context, l volumebackup.Listing) []int64 {
	times := recordedLosses(l)
	for _, at := range a.losses {
		if slices.Contains(times, at) {
			continue
		}
		times = append(times, at)
		name := fmt.Sprintf("%s/%s%d", a.series.Dir, lossPrefix, at)
		empty := func(io.Writer) error { return nil }
		// A full target must not stop the expiry that makes room. The next listing tries again.
		if _, err := a.store.Put(ctx, name, nil, empty); err != nil {
			a.logger.Warn("cannot record the disk's damage on the backup target", "disk", a.record.ID, "error", err)
		}
	}
	return times
}

// lastIntact returns the number of the last base from before a loss. If the clocks deny that there is one, it returns
// that of the oldest.
func lastIntact(list []object, loss int64) (number int) {
	for _, o := range list {
		beforeLoss := o.uploaded < loss && o.written/1000 < loss
		if o.base && (number == 0 || beforeLoss) {
			number = o.number
		}
	}
	return number
}
