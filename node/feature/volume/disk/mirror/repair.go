package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
)

// read reads the image with one of its methods, and repairs the damage that it meets. A block that no source has is
// given up if spare accepts every copy that did not answer. Otherwise, or if spare is nil, the read fails.
func (w *writer) read(read func([]byte, int64) (int, error), p []byte, offset int64, spare func(*link) bool) error {
	_, err := read(p, offset)
	if !errors.Is(err, chain.ErrBadBlock) {
		return err
	}
	// Cards fail in whole erase blocks, and one pass through the history should repair them all.
	for region := offset / regionSize; region*regionSize < offset+int64(len(p)); region++ {
		if err := w.repair(region, spare); err != nil {
			return err
		}
	}
	_, err = read(p, offset)
	return err
}

// repair rewrites the damaged blocks of a region. The sums identify the right bytes, so any copy and this node's own
// history may supply them, however old they are.
func (w *writer) repair(region int64, spare func(*link) bool) error {
	w.repairing.Lock()
	defer w.repairing.Unlock()
	w.d.mu.Lock()
	links := slices.Collect(maps.Values(w.links))
	size := w.size
	err := w.err
	w.d.mu.Unlock()
	if err != nil {
		return err
	}
	r := repair{image: w.image, bad: w.image.badBlocks(region*regionSize, min((region+1)*regionSize, size))}
	found := len(r.bad)
	if found == 0 {
		return nil
	}

	giveUp := spare != nil
	for _, l := range links {
		if l.local == nil && !r.fromCopy(l) && giveUp {
			w.d.mu.Lock()
			giveUp = spare(l)
			w.d.mu.Unlock()
		}
	}
	if chains := w.d.log.History().Chains; len(r.bad) > 0 && len(chains) > 0 {
		if c := chains[len(chains)-1]; w.searched[region] != r.searchKey(c) {
			r.fromHistory(w.ctx, w.d.log, c)
			w.searched[region] = r.searchKey(c)
		}
	}

	missing := len(r.bad)
	if giveUp && missing > 0 && w.ctx.Err() == nil {
		// The loss is stored first, so that no read and no power cut finds the wrong bytes accepted without it.
		lostAt := cmp.Or(w.d.snapshot().lostAt(), max(time.Now().Unix(), 1))
		w.d.keepIntact(lostAt)
		markLost := func(s *stored) {
			s.Lost = true
			s.LostAt = lostAt
		}
		if err := w.d.recordDamage(markLost); err != nil {
			return err
		}
		r.accept()
	}

	w.d.Logger.Error("this node's card has returned wrong data",
		"offset", region*regionSize, "blocks", found, "repaired", found-missing)
	w.syncing.Lock()
	defer w.syncing.Unlock()
	// The journal alone would not do: its replay cannot distinguish the old damage from a later write that was damaged.
	if err := errors.Join(r.err, w.image.Sync(), w.image.saveSums()); err != nil {
		return w.fail(err)
	}
	return w.d.recordDamage(func(s *stored) { s.Suspect = s.Suspect || len(r.bad) > 0 })
}

// repair collects the right bytes for damaged blocks.
type repair struct {
	image *image
	// bad holds the expected sums of the blocks that are still damaged, by offset.
	bad map[int64]uint32
	err error
}

// canRepair reports whether a block may replace a damaged one with the given sum. An unreadable block without a sum
// needs a source that is in sync.
func canRepair(block []byte, sum uint32, inSync bool) bool {
	return sum == sumOf(block) || (sum == noSum && inSync)
}

// offer uses the blocks that can repair damaged ones.
func (r *repair) offer(p []byte, offset int64, inSync bool) {
	for block := range slices.Chunk(p, blockSize) {
		if sum, needed := r.bad[offset]; needed && r.err == nil && canRepair(block, sum, inSync) {
			r.err = r.image.replace(block, offset, sum)
			delete(r.bad, offset)
		}
		offset += blockSize
	}
}

// fromCopy asks a copy, and reports whether it has answered.
func (r *repair) fromCopy(l *link) bool {
	asked := int64(-1)
	for _, offset := range slices.Sorted(maps.Keys(r.bad)) {
		if chunk := offset - offset%chunkSize; chunk != asked {
			data, inSync, err := l.fetch(chunk)
			if err != nil {
				return false
			}
			r.offer(data, chunk, inSync)
			asked = chunk
		}
	}
	return true
}

// searchKey identifies the search of a chain for the remaining blocks.
func (r *repair) searchKey(c chain.Chain) uint32 { return sumOf(fmt.Append(nil, c.ID, r.bad)) }

// fromHistory replays a chain. Only the last version of a block counts: if the card has dropped the write of a
// sum, an earlier version would match it.
func (r *repair) fromHistory(ctx context.Context, log *chain.Log, c chain.Chain) {
	last := selection{ctx: ctx, blocks: map[int64][]byte{}}
	for offset := range r.bad {
		last.blocks[offset] = make([]byte, blockSize)
	}
	err := readChain(log, Query{Do: DoReadAll, Chain: c, To: c.End.Position}, func(_ int64, frames io.Reader) error {
		_, err := chain.Replay(frames, last, maxSize)
		return err
	})
	for offset, block := range last.blocks {
		if err == nil {
			r.offer(block, offset, false)
		}
	}
}

// selection is an image that has only some blocks.
type selection struct {
	ctx    context.Context
	blocks map[int64][]byte
}

func (s selection) WriteAt(p []byte, offset int64) (int, error) {
	for i := 0; i < len(p); i += blockSize {
		copy(s.blocks[offset+int64(i)], p[i:])
	}
	return len(p), s.ctx.Err()
}

// accept takes the remaining blocks as they are. Otherwise one bad block, even a free one, would prevent copies and
// backups of all the others.
func (r *repair) accept() {
	block := aligned(blockSize)
	for offset := range r.bad {
		if _, err := r.image.file.ReadAt(block, offset); err != nil {
			clear(block)
		}
		r.err = errors.Join(r.err, r.image.replace(block, offset, r.bad[offset]))
	}
	clear(r.bad)
}

// awaitCopies returns when no copy is just reconnecting.
func (w *writer) awaitCopies() {
	w.d.mu.Lock()
	defer w.d.mu.Unlock()
	for _, l := range slices.Collect(maps.Values(w.links)) {
		for l.reconnecting() && w.err == nil && l.ctx.Err() == nil {
			w.d.news.Wait()
		}
	}
}

// reconnecting reports whether the copy has yet to send its position, and still has time to. The caller holds mu.
func (l *link) reconnecting() bool {
	greeted := l.session != nil && l.session.greeted
	return !greeted && !l.silent
}

// fetch returns a chunk of the copy's image, unchecked, and whether it has every earlier write.
func (l *link) fetch(offset int64) ([]byte, bool, error) {
	l.fetching.Lock()
	defer l.fetching.Unlock()
	l.d.mu.Lock()
	s := l.session
	inSync := l.behind == 0
	if s == nil || !s.greeted || l.local != nil {
		l.d.mu.Unlock()
		return nil, false, errors.New("the copy cannot send a chunk")
	}
	l.put(message{kind: kindFetch, offset: offset})
	l.d.mu.Unlock()
	select {
	case m := <-s.chunks:
		return m.data, inSync, nil
	case <-s.ctx.Done():
	case <-time.After(busySeconds * l.d.second):
		s.cancel(errors.New("the copy does not respond"))
	}
	return nil, false, context.Cause(s.ctx)
}
