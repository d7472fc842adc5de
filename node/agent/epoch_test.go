package agent

import (
	"testing"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
)

// TestEpochOnAFullDisk: the masters reach a node that cannot write down that a newer
// epoch has begun, and it does so when it can.
func TestEpochOnAFullDisk(t *testing.T) {
	t.Parallel()
	var b *board
	var kept workload.Epoch
	full := unix.ENOSPC
	b = newBoard(t, func(o *Options) {
		o.Node.(*testNode).saveEpoch = func(e workload.Epoch) (err error) {
			b.edit(func() {
				if full != 0 {
					err = full
				} else {
					kept = e
				}
			})
			return err
		}
	})
	b.master.view.Epoch = restored()
	b.online()
	if e := b.Epoch(); e.Number != 2 {
		t.Errorf("epoch = %s", e)
	}
	b.edit(func() { full = 0 })
	b.SendHeartbeat()
	eventually(t, "the epoch to be written down", func() (problem string) {
		b.edit(func() {
			if kept.Number != 2 {
				problem = "it is " + kept.String()
			}
		})
		return problem
	})
}
