package mirror

import (
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/machine"
)

// aloneMinutes is how long a writer has no current copy before it keeps the history itself. That costs a base, which a
// reboot of the copy does not justify.
const aloneMinutes = 3

// keepsLog reports whether the writer must keep its own log. The caller holds applying.
func (w *writer) keepsLog(r state.Record) bool {
	needed := len(r.Copies) == 0 || w.d.queries > 0
	hasCurrentCopy := slices.ContainsFunc(r.Copies, func(c state.Copy) bool { return c.Current })
	if r.Phase == state.Creating || hasCurrentCopy {
		w.logAt = 0
		return needed
	}
	if w.logAt == 0 {
		w.logAt = machine.Uptime() + aloneMinutes*w.d.minute
		time.AfterFunc(aloneMinutes*w.d.minute+time.Millisecond, func() { w.d.countQuery(0) })
	}
	_, growing := w.d.log.History().Growing()
	started := growing || w.links[w.d.Node] != nil
	return needed || started || machine.Uptime() >= w.logAt
}

// closeLog ends the growing chain, to which no more frames will be added.
func (d *Disk) closeLog() error {
	if _, growing := d.log.History().Growing(); !growing && d.log.End().Run == 0 {
		return nil
	}
	return d.breakLog(chain.Stamp{})
}

// breakLog ends the newest chain. On a copy, it ends at the last mark, because the writer may have continued alone.
func (d *Disk) breakLog(stamp chain.Stamp) error {
	d.mu.Lock()
	until := d.markedAt
	if d.stored.Led != 0 {
		until = time.Now().UnixMilli()
	}
	d.mu.Unlock()
	return d.log.BreakAt(stamp, until)
}

// countQuery changes the number of queries that wait for this node's log. While there are any, a writer keeps one.
func (d *Disk) countQuery(change int) {
	d.applying.Lock()
	defer d.applying.Unlock()
	d.queries += change
	if d.writer != nil {
		_ = d.writer.configure(d.Record()) // Apply reports the same errors
	}
}
