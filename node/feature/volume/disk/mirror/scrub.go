package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/machine"
)

const (
	// These times are in units of Options.minute.
	weekMinutes = 7 * 24 * 60
	// idleMinutes is how long changed sums stay in memory at most.
	idleMinutes = 10

	// Status reports damage for at least this long.
	repairedTime, lostTime = 6 * 24 * time.Hour, 30 * 24 * time.Hour
)

// recordDamage stores that this node's card has returned wrong bytes, together with change.
func (d *Disk) recordDamage(change func(*stored)) error {
	return d.update(func(s *stored) {
		// A block that fails again and again must not cost a write each time.
		s.LostAt = s.lostAt()
		s.DamagedAt = max(time.Now().Truncate(time.Hour).Unix(), 1)
		change(s)
	})
}

func (s stored) damage() state.Damage {
	switch {
	case s.DamagedAt == 0:
		return ""
	case s.Lost:
		return state.Lost
	case s.Suspect:
		return state.Repairing
	}
	return state.Repaired
}

// lostAt returns when blocks were given up, or 0. Format 3 stored only the time of the latest damage.
func (s stored) lostAt() int64 {
	if !s.Lost {
		return 0
	}
	return cmp.Or(s.LostAt, s.DamagedAt)
}

// keepIntact makes a snapshot of the last state before blocks were given up, because later bases have the wrong bytes.
// It reports whether that snapshot exists.
func (d *Disk) keepIntact(lostAt int64) bool {
	name := intactPrefix + time.Unix(lostAt, 0).UTC().Format(pinDate)
	until := (lostAt + 1) * 1000
	h := d.log.History()
	if slices.ContainsFunc(h.Pins, func(p chain.Pin) bool { return p.Name == name }) {
		return true
	}
	for _, c := range slices.Backward(h.Chains) {
		if c.Damaged || c.Start.Time > until {
			continue
		}
		var err error
		at := c.End
		if at.Time > until {
			at, err = d.log.At(c, until)
		}
		if err == nil {
			err = d.log.Pin(name, at)
		}
		if err == nil {
			return true
		}
		d.Logger.Warn("cannot keep the history from before the damage", "chain", c.ID, "error", err)
	}
	return false
}

// recoverLog draws the consequences from the state in which the log was found.
func (d *Disk) recoverLog() error {
	found := d.log.Found()
	copying := d.stored.Led == 0 && d.stored.Usable
	switch {
	case found == chain.Intact:
		return nil
	case found == chain.Repaired:
		return d.recordDamage(func(*stored) {})
	case found == chain.Broken:
		return d.abandonLog()
	case copying:
		d.Logger.Warn("the log ends with invalid data; the copy will be compared with the writer")
		return d.update(func(s *stored) { s.Torn = true })
	}
	return d.log.Break(chain.Stamp{})
}

// abandonLog continues without the frames that cannot be read. A copy then needs the writer to complete its image.
func (d *Disk) abandonLog() error {
	d.Logger.Error("this node's card has damaged the disk's log")
	err := d.recordDamage(func(s *stored) {
		if s.Led == 0 && s.Usable { // a copy's image depends on its log
			s.Suspect = true
		}
		s.Holds = 0
	})
	if err != nil {
		return err
	}
	return d.breakLog(chain.Stamp{})
}

// throttle returns a function that pauses so that its caller works a quarter of the time.
func throttle(ctx context.Context) func() error {
	start := time.Now()
	return func() error {
		if worked := time.Since(start); worked > 10*time.Millisecond {
			sleep(ctx, min(3*worked, time.Second))
			start = time.Now()
		}
		return context.Cause(ctx)
	}
}

// maintain checks the image and the log shortly after the node has taken its role, and then weekly. The schedule needs
// neither the clock nor a write. It also writes the backlog. check reads a chunk, and has it repaired if necessary.
func (d *Disk) maintain(ctx context.Context, im *image, check func(buf []byte, offset int64) error) {
	var group sync.WaitGroup
	defer group.Wait()
	backlog := backlogWriter{d: d, im: im, check: check}
	group.Go(func() { backlog.run(ctx) })

	var due time.Duration
	for wait := d.minute; ; wait = idleMinutes * d.minute {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		case <-d.scrubNow:
			due = 0
		}
		if machine.Uptime() >= due {
			due = machine.Uptime() + weekMinutes*d.minute
			if err := d.scrub(ctx, im, check); err != nil && ctx.Err() == nil {
				d.Logger.Warn("cannot check the disk", "error", err)
			}
		}
		_ = im.saveSums() // the next sync reports it
	}
}

// scrub reads the image, the history and the stored state, to find damage while an intact source still exists. It also
// clears reports of damage that have expired.
func (d *Disk) scrub(ctx context.Context, im *image, check func([]byte, int64) error) error {
	pause := throttle(ctx)
	buf := aligned(chunkSize)
	uncache(im.raw)
	var failure error
	size := d.Size()
	for offset := int64(0); offset < size && pause() == nil; offset += chunkSize {
		if err := check(buf, offset); err != nil {
			failure = err
		}
	}

	intact := failure == nil
	for _, c := range d.log.History().Chains {
		_, err := d.checkChain(c.ID, pause)
		failure = errors.Join(failure, err)
	}
	damaged, err := d.log.CheckIndex()
	if damaged || !d.stateIntact() {
		err = errors.Join(err, d.recordDamage(func(*stored) {}))
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	return errors.Join(failure, err, d.update(func(s *stored) {
		if s.Led != 0 && intact { // a copy is repaired by its catch-up instead
			s.Suspect = false
		}
		age := time.Since(time.Unix(s.DamagedAt, 0))
		expired := age > repairedTime && (!s.Lost || age > lostTime)
		switch {
		case s.DamagedAt == 0:
		case age.Abs() > 12*lostTime: // the clock was not set yet
			s.DamagedAt = max(time.Now().Unix(), 1)
		case !s.Suspect && expired:
			s.DamagedAt = 0
			s.Lost = false
		}
	}))
}

// checkChain reports whether a chain was found damaged. If it was the growing one, a new one starts.
func (d *Disk) checkChain(id string, pause func() error) (bool, error) {
	damaged, err := d.log.Check(id, pause)
	if !damaged {
		return false, err
	}
	d.Logger.Error("this node's card has damaged a part of the disk's history", "chain", id)
	err = errors.Join(err, d.recordDamage(func(*stored) {}))
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.replica
	if d.writer != nil && d.writer.links[d.Node] != nil {
		r = d.writer.links[d.Node].local
	}
	if r != nil && r.ctx.Err() == nil {
		r.group.Go(func() {
			if r.apply(true) == nil { // a power cut must not bring the damaged frames back
				r.extendHistory()
			}
		})
	}
	return true, err
}
