package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/disk"
)

// RestorePrefix, followed by a record's Restore, is the name of the image that replaces the writer's.
const RestorePrefix = "restore-"

// Query is a request about the disk's history on this node.
type Query struct {
	Do string `json:"do"`
	// Name is the name of a snapshot.
	Name string      `json:"name,omitempty"`
	Mark chain.Stamp `json:"mark,omitzero"`
	// Chain, From and To select frames. Until is in Unix milliseconds.
	Chain chain.Chain    `json:"chain,omitzero"`
	From  chain.Position `json:"from,omitempty"`
	To    chain.Position `json:"to,omitempty"`
	Until int64          `json:"until,omitempty"`
}

// The values of Query.Do.
const (
	// DoList returns only the history. DoMark also returns the writer's Mark.
	DoList = "list"
	DoMark = "mark"
	// DoReach waits until the newest chain has Mark, returns that point, and pins it if Name is set.
	DoReach = "reach"
	// DoKeep is DoMark and DoReach on the writer. Unless that keeps a log already, it reads the whole image.
	DoKeep  = "keep"
	DoUnpin = "unpin"
	// DoFind returns the last point of Chain that is not later than Until.
	DoFind = "find"
	// DoRead sends the frames from From to To. DoReadAll sends the base, and then all frames up to To.
	DoRead    = "read"
	DoReadAll = "read-all"
)

// Reply is the response to a Query.
type Reply struct {
	chain.History
	Point chain.Point `json:"point,omitzero"`
	// Length is the number of bytes that follow the reply.
	Length int64 `json:"length,omitempty"`
}

// Answer executes a query. It calls send once, unless it fails before.
func (d *Disk) Answer(ctx context.Context, q Query, send func(Reply, ...io.Reader) error) (err error) {
	var r Reply
	switch q.Do {
	case DoList:
	case DoMark:
		r.Point.Stamp = d.Mark()
		if r.Point.Run == 0 {
			err = ErrNotWriter
		}
	case DoReach, DoKeep:
		d.countQuery(1)
		defer d.countQuery(-1)
		if q.Do == DoKeep {
			if q.Mark = d.Mark(); q.Mark.Run == 0 {
				return ErrNotWriter
			}
		}
		if r.Point, err = d.restorable(ctx, q.Mark, q.Name != ""); err == nil && q.Name != "" {
			err = d.log.Pin(q.Name, r.Point)
		}
	case DoUnpin:
		err = d.log.Unpin(q.Name)
	case DoFind:
		if r.Point, err = d.log.At(q.Chain, q.Until); errors.Is(err, chain.ErrDamaged) {
			kick(d.scrubNow)
		}
	case DoRead, DoReadAll:
		return readChain(d.log, q, func(length int64, frames io.Reader) error {
			onDamage := func() { _, _ = d.checkChain(q.Chain.ID, ctx.Err) }
			return send(Reply{Length: length}, watched{Reader: frames, damaged: onDamage})
		})
	default:
		err = fmt.Errorf("unknown query %.40q", q.Do)
	}
	kick(d.changed) // Status.Keeps depends on the pins
	if err != nil {
		return err
	}
	r.History = d.log.History()
	return send(r)
}

// beginHistory removes the states of a disk's creation from its history. They lack the file system or the volumes, so a
// restore could not use them. A current copy's log has the last of them already, because MaxLoss does not apply to the
// creation. The caller holds applying.
func (d *Disk) beginHistory() {
	var err error
	if keepsOwnLog := d.writer != nil && d.writer.links[d.Node] != nil; keepsOwnLog {
		ctx, cancel := context.WithTimeout(d.writer.ctx, deadSeconds*d.second)
		defer cancel()
		_, err = d.Reach(ctx, d.Mark())
	}
	if err = errors.Join(err, d.log.StartAtEnd()); err != nil {
		d.Logger.Warn("cannot remove the creation of the disk from its history", "error", err)
	}
}

// restorable is like Reach, but also waits for the base of the newest chain. With check, it replaces a damaged chain.
func (d *Disk) restorable(ctx context.Context, mark chain.Stamp, check bool) (chain.Point, error) {
	if _, err := d.Reach(ctx, mark); err != nil {
		return chain.Point{}, err
	}
	for {
		changed := d.log.Changed()
		c, growing := d.log.History().Growing()
		damaged := growing && check && d.checkBriefly(ctx, c.ID)
		if growing && !damaged {
			return c.End, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return chain.Point{}, context.Cause(ctx)
		}
	}
}

// checkBriefly reports whether a chain was found damaged. It leaves a long one to the scrub, because services may be
// waiting.
func (d *Disk) checkBriefly(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	damaged, err := d.checkChain(id, ctx.Err)
	if err != nil {
		kick(d.scrubNow)
	}
	return damaged
}

// watched calls damaged before it returns [chain.ErrDamaged], so that a second attempt finds another chain.
type watched struct {
	io.Reader
	damaged func()
}

func (w watched) Read(p []byte) (int, error) {
	n, err := w.Reader.Read(p)
	if errors.Is(err, chain.ErrDamaged) {
		w.damaged()
	}
	return n, err
}

// readChain calls use with the frames that a query selects.
func readChain(log *chain.Log, q Query, use func(length int64, frames io.Reader) error) error {
	var parts []io.Reader
	var length int64
	if q.Do == DoReadAll {
		base, err := log.ReadBase(q.Chain.ID)
		if err != nil {
			return err
		}
		defer base.Close()
		parts = append(parts, base)
		length = q.Chain.Bytes
		q.From = q.Chain.From
	}
	frames, size, err := log.Read(q.Chain.ID, q.From, q.To)
	if err != nil {
		return err
	}
	defer frames.Close()
	return use(length+size, io.MultiReader(append(parts, frames)...))
}

// restore replaces the image with the one that the record names, if this node has not led its epoch yet. It can be
// repeated after a power cut.
func (d *Disk) restore() error {
	s := d.snapshot()
	name := s.Record.Restore
	if name == "" || !s.Writes() || s.Led == s.Record.Epoch {
		return nil
	}
	staged := filepath.Join(d.Dir, RestorePrefix+filepath.Base(name))
	_, err := os.Stat(staged)
	d.left = chain.Stamp{}
	if err == nil {
		if err = d.breakLog(chain.Stamp{}); err == nil {
			err = d.update(func(s *stored) {
				s.Restored = name
				s.Summed = false
				s.Journal = 0
			})
		}
		if err == nil {
			err = os.Rename(staged, filepath.Join(d.Dir, imageName))
		}
	} else if errors.Is(err, fs.ErrNotExist) && s.Restored == name {
		err = nil
	}
	if err == nil {
		err = d.log.Backlog().Forget()
	}
	if err != nil {
		return fmt.Errorf("cannot use the restored image: %w", err)
	}
	image, err := d.open(imageName, 0)
	if err != nil {
		return err
	}
	defer image.raw.Close()
	info, err := image.raw.Stat()
	if err != nil {
		return err
	}
	if err := errors.Join(allocate(image.raw, info.Size()), image.raw.Sync(), disk.SyncDir(d.Dir)); err != nil {
		return fmt.Errorf("cannot reserve room for the restored image: %w", err)
	}
	return d.update(func(s *stored) {
		s.Led = s.Record.Epoch
		s.Size = info.Size()
		s.Usable = true
		s.Suspect = false
		s.Torn = false
		s.Lost = false
	})
}
