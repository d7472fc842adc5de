package mirror

import (
	"errors"
	"syscall"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/disk"
)

// resumeSpace is the free space that a writer needs for another try after it has failed on a full card, in bytes.
const resumeSpace = 16 << 20

// isFull reports whether err comes from a full card. Even an allocated image can fail that way, because the file system
// may need a block to record which parts have been written.
func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) }

// brokenByFullCard returns this node's writer if it has failed for lack of space, or else nil.
func (d *Disk) brokenByFullCard() *writer {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writer == nil || !isFull(d.writer.broken) {
		return nil
	}
	return d.writer
}

// nextSpaceCheck returns the time to call resume, or nil if there is no reason to. No event announces free space.
func (d *Disk) nextSpaceCheck() <-chan time.Time {
	if d.brokenByFullCard() == nil {
		return nil
	}
	return time.After(5 * d.second)
}

// resume replaces a writer that has failed on a full card, if the card has space again. The new writer replays the
// journal and starts a run, as after a power cut.
func (d *Disk) resume() {
	broken := d.brokenByFullCard()
	free, _, err := disk.Space(d.Dir)
	if broken == nil || err != nil || free < resumeSpace {
		return
	}
	d.detach()

	d.applying.Lock()
	if d.writer == broken { // otherwise the masters have failed over meanwhile
		d.Logger.Info("the node has free space again; resuming the disk")
		d.resign(ErrNotWriter)
		d.journaled = d.snapshot().Journal != 0
	}
	d.applying.Unlock()
	_ = d.Apply(state.Record{}) // Status reports the problem
}
