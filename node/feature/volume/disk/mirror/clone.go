package mirror

import (
	"cmp"
	"encoding/json"
	"errors"
	"syscall"
)

// maxAhead is the number of writes after which the writer stores its progress at the latest.
const maxAhead = 256

var errOutdated = errors.New("this node lacks writes that it has made before, so its SD card may be an earlier clone")

// progress is roughly how far a run got. After a power cut, it shows whether the writer's card or a copy's is a clone
// that was made during that run.
type progress struct {
	Epoch uint64 `json:"epoch"`
	Run   uint64 `json:"run"`
	// No copy can be far beyond Written, and every copy with a ticket has Flushed.
	Written uint64 `json:"written"`
	Flushed uint64 `json:"flushed"`
}

// loadProgress returns the stored progress, or zero if there is none for this epoch.
func (w *writer) loadProgress() (p progress) {
	buf := make([]byte, blockSize)
	_, err := w.image.sums.ReadAt(buf, 0)
	if data, ok := unseal(buf); err != nil || !ok || json.Unmarshal(data, &p) != nil || p.Epoch != w.epoch {
		return progress{}
	}
	return p
}

func (w *writer) saveProgress() error {
	w.saving.Lock()
	defer w.saving.Unlock()
	w.d.mu.Lock()
	p := progress{Epoch: w.epoch, Run: w.run, Written: w.seq, Flushed: w.flushed}
	w.d.mu.Unlock()
	data, _ := json.Marshal(p) // only numbers
	w.image.syncing.Lock()
	_, err := w.image.sums.WriteAt(seal(data), 0)
	err = cmp.Or(err, w.image.sums.Sync())
	w.image.syncing.Unlock()
	if err != nil && !errors.Is(err, syscall.ENOSPC) { // without room, none was stored before either
		return w.fail(err)
	}
	w.saveAt.Store(p.Written + maxAhead)
	return nil
}

// track runs every second while the disk is written to. It stores the progress of flushes, and writes that no flush
// has followed.
func (w *writer) track() {
	for saved := uint64(0); ; {
		select {
		case <-w.active:
		case <-w.ctx.Done():
		}
		w.d.mu.Lock()
		due := w.done
		w.d.mu.Unlock()
		synced := w.image.watchWrites()
		if !sleep(w.ctx, w.d.second) {
			return
		}
		w.d.mu.Lock()
		flushed := w.flushed
		w.d.mu.Unlock()
		if !synced() && w.sync(due) != nil {
			return
		}
		if flushed != saved && w.saveProgress() != nil {
			return
		}
		saved = flushed
	}
}

// outdated reports whether a copy has writes of this epoch that the image has never had.
func (w *writer) outdated(node string, at position, seq uint64) bool {
	switch {
	case at.Run == w.run:
		return at.Seq > seq
	case at.Epoch != w.epoch:
		return false
	case at.Holds > w.d.snapshot().Tickets[node]:
		return true
	case w.resumed && at.Run == w.parent.Run:
		return at.Seq > w.parent.Seq
	case at.Run == w.before.Run:
		return at.Seq > w.before.Written+2*maxAhead // restarts use write numbers too
	}
	return w.d.snapshot().Missed(at.Run)
}

// withdraw makes all requests fail for the rest of the epoch, so that no copy follows an outdated image.
func (w *writer) withdraw() error {
	err := w.d.update(func(s *stored) { s.Outdated = w.epoch })
	w.d.set(func() {
		w.err = cmp.Or(w.err, errOutdated)
		w.broken = cmp.Or(w.broken, errOutdated)
	})
	w.cancel()
	return errors.Join(errOutdated, err)
}

// authoritative reports whether the writer should take the copy's data wherever the two differ.
func (l *link) authoritative(at position) bool {
	l.d.mu.Lock()
	defer l.d.mu.Unlock()
	facts := recoveryFacts{
		crashed:      l.w.crashed,
		before:       l.w.before,
		acknowledged: l.acked != 0,
		alone:        l.d.stored.Alone,
		lossy:        l.d.stored.Record.Lossy,
		ticket:       l.d.stored.Ticket(l.node),
		copyAt:       at,
	}
	return facts.copyWins()
}
