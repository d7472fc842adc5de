package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/disk"
)

const (
	journalName = "journal"
	// defaultJournalSize holds some hundred commits, so that the three syncs of a checkpoint add little to theirs.
	defaultJournalSize = 4 << 20
	// headSize is the room for a record's head. A record starts and ends with it, so that one bad block cannot hide it.
	headSize = blockSize / 2
	// maxListed is the number of blocks that a head can list. A bulk write fills several records for one sync.
	maxListed  = 248
	maxRecords = 4
	maxHeld    = maxRecords * maxListed
	// bareRecord is the size of a record without blocks.
	bareRecord = 2 * blockSize
	// maxInline is the number of blocks that a card writes in about the time of a sync.
	maxInline = 16
	maxRecord = (maxInline + 1) * blockSize
	// maxUnsettled limits the blocks that a replay must read.
	maxUnsettled = 4096

	// The held writes lie in Options.Memory, behind the largest table, in one bank for each record. A bank has a word, the
	// offsets of its blocks, and from its second block on their data. The first bank's word is the number of all blocks.
	bankSize         = (1 + maxListed) * blockSize
	heldAt, heldSize = 1 << 28, maxRecords * bankSize
)

// journal lets a writer distinguish damage from an interrupted write after a power cut. A block reaches the image only
// after a record with its sum is synced, and is held in memory until then. The record of a small flush also has the
// blocks, so that the image needs no sync.
type journal struct {
	// id is random, so that neither older records nor the disk's own data can pass for a record.
	id, generation uint64
	end, size      int64
	buf            []byte

	// held outlives the process. slots has the index of each held block's last version, by offset.
	held  []byte
	slots map[int64]int
	// spread means that the banks after the first may take memory.
	spread bool

	// inlined and bare count the blocks since the image's last sync whose records have and lack their data.
	inlined, bare int
	// taken counts all blocks that were ever held, and synced is how many of them the image's last sync covered.
	taken, synced uint64
	// err is final, because the content of the files is unknown after it.
	err error
}

func (j *journal) count() int              { return int(le.Uint64(j.held)) }
func (j *journal) bank(slot int) []byte    { return j.held[slot/maxListed*bankSize:][:bankSize] }
func (j *journal) entry(slot int) []byte   { return j.bank(slot)[8+slot%maxListed*8:] }
func (j *journal) offset(slot int) int64   { return int64(le.Uint64(j.entry(slot))) }
func (j *journal) block(slot int) []byte   { return j.data(slot, slot+1) }
func (j *journal) full() bool              { return j.end+(maxRecords-1)*bareRecord+maxRecord > j.size }
func (j *journal) fits(blocks []byte) bool { return j.count()+len(blocks)/blockSize <= maxHeld }

// data returns held blocks of one bank.
func (j *journal) data(from, to int) []byte {
	return j.bank(from)[(1+from%maxListed)*blockSize:][:(to-from)*blockSize]
}

// hold adds a write. A killed process leaves all of it or nothing.
func (j *journal) hold(p []byte, offset int64) {
	n := j.count()
	for block := range slices.Chunk(p, blockSize) {
		copy(j.block(n), block)
		le.PutUint64(j.entry(n), uint64(offset))
		j.slots[offset] = n
		offset += blockSize
		n++
	}
	le.PutUint64(j.held, uint64(n))
	j.taken += uint64(len(p) / blockSize)
	j.spread = j.spread || n > maxListed
}

// shrink frees the memory that only a bulk write needs. No write may be held.
func (j *journal) shrink() {
	if j.spread {
		freeMemory(j.held[j.firstBankEnd():])
		j.spread = false
	}
}

// firstBankEnd returns the end of the first bank's last page of memory.
func (j *journal) firstBankEnd() int {
	page := os.Getpagesize()
	return (bankSize + page - 1) / page * page
}

// record is the head of one record.
type record struct {
	generation uint64
	start      int64
	// inline means that the blocks follow the head. settled means that the synced image has all earlier records.
	inline, settled bool
	entries         []entry
}

type entry struct {
	offset int64
	sum    uint32
}

const (
	flagInline = 1 << iota
	flagSettled
)

func (r record) encode(id uint64) []byte {
	var flags uint32
	if r.inline {
		flags |= flagInline
	}
	if r.settled {
		flags |= flagSettled
	}
	b := le.AppendUint64(le.AppendUint64(make([]byte, 0, 24+8*len(r.entries)), id), r.generation)
	b = le.AppendUint32(le.AppendUint32(b, uint32(r.start)), flags)
	for _, e := range r.entries {
		b = le.AppendUint32(le.AppendUint32(b, uint32(e.offset/blockSize)), e.sum)
	}
	return seal(b)
}

func decodeRecord(head []byte, id uint64) (r record, ok bool) {
	b, ok := unseal(head)
	if !ok || len(b) < 24 || len(b)%8 != 0 || le.Uint64(b) != id {
		return r, false
	}
	flags := le.Uint32(b[20:])
	r = record{
		generation: le.Uint64(b[8:]),
		start:      int64(le.Uint32(b[16:])),
		inline:     flags&flagInline != 0,
		settled:    flags&flagSettled != 0,
	}
	for e := range slices.Chunk(b[24:], 8) {
		r.entries = append(r.entries, entry{offset: int64(le.Uint32(e)) * blockSize, sum: le.Uint32(e[4:])})
	}
	return r, !r.inline || len(r.entries) <= maxInline
}

// reserveJournal extends the journal's file to size with zeros. If they were only allocated, the first sync of each
// record would also commit the file system's journal.
func reserveJournal(f *os.File, size int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	zeros := aligned(chunkSize)
	for at := info.Size(); at < size && err == nil; at += chunkSize {
		_, err = f.WriteAt(zeros[:min(chunkSize, size-at)], at)
	}
	return err
}

// startJournal makes the image a writer's, and adopts the writes that a killed process has left in memory. On a full
// card, the writer works without a journal, and a crash discards all sums.
func (d *Disk) startJournal(im *image) error {
	j := &journal{slots: map[int64]int{}, size: d.journalSize}
	if allocate(im.records.raw, j.size) == nil {
		j.id = rand.Uint64() | 1
	}
	err := errors.Join(im.file.Sync(), im.records.raw.Sync(), disk.SyncDir(d.Dir))
	if err == nil {
		err = d.update(func(s *stored) {
			s.Summed = false
			s.Journal = j.id
		})
	}
	if err != nil || j.id == 0 {
		return err
	}
	if j.held, err = mapMemory(d.Memory, heldAt, heldSize); err != nil {
		return err
	}
	lockMemory(j.held[:bankSize])
	j.taken = uint64(j.count())
	j.spread = j.count() > maxListed
	im.journal = j
	j.buf = aligned(maxRecord)
	for slot := range j.count() {
		j.slots[j.offset(slot)] = slot
		im.setSums(j.block(slot), j.offset(slot))
	}
	return nil
}

// endJournal stores all sums, so that the image needs no journal and every release can check it.
func (d *Disk) endJournal(im *image) error {
	if err := im.saveSums(); err != nil {
		return err
	}
	return d.update(func(s *stored) {
		s.Summed = true
		s.Journal = 0
	})
}

// watchWrites returns a function that reports whether a later sync of the image has covered the writes so far. A bulk
// write syncs by itself, and another sync would make its card wait for the next blocks.
func (im *image) watchWrites() (synced func() bool) {
	im.mu.Lock()
	defer im.mu.Unlock()
	j := im.journal
	if j == nil {
		return func() bool { return false }
	}
	taken := j.taken
	return func() bool {
		im.mu.Lock()
		defer im.mu.Unlock()
		return j.err == nil && j.synced > taken
	}
}

// The caller of the following methods holds mu.

// commit moves the held writes to the image. With durable, they and all earlier ones then survive a power cut.
func (im *image) commit(durable bool) error {
	j := im.journal
	if j.err == nil && !durable && j.bare+j.count() > maxUnsettled {
		j.err = im.syncWritten()
	}
	if j.err == nil && j.count() > 0 {
		j.err = im.writeHeld(durable)
	}
	if j.err == nil && durable && j.bare > 0 {
		j.err = im.syncWritten()
	}
	if j.err == nil && durable {
		j.shrink()
	}
	return j.err
}

// syncWritten syncs the blocks that have left the memory.
func (im *image) syncWritten() error {
	j := im.journal
	j.inlined = 0
	j.bare = 0
	j.synced = j.taken - uint64(j.count())
	return im.file.Sync()
}

func (im *image) writeHeld(durable bool) error {
	j := im.journal
	n := j.count()
	inline := durable && n <= maxInline && j.bare == 0

	// The card writes one batch of a bulk write while the next one arrives and goes to the copies.
	target := im.file
	if bulk := !durable && n > maxListed; bulk {
		if err := im.cached.finishWriting(); err != nil {
			return err
		}
		target = im.cached
		defer chain.StartWriting(target.raw)
	}

	if err := im.appendRecords(j.records(inline)...); err != nil {
		return err
	}
	from := 0 // the start of a run of adjacent blocks
	for to := 1; to <= n; to++ {
		endsRun := to == n || to%maxListed == 0 || j.offset(to) != j.offset(to-1)+blockSize
		if !endsRun {
			continue
		}
		if _, err := target.WriteAt(j.data(from, to), j.offset(from)); err != nil {
			return err
		}
		from = to
	}
	if inline {
		j.inlined += n
	} else {
		j.bare += n
	}
	le.PutUint64(j.held, 0)
	clear(j.slots)
	return nil
}

// records returns the records of the held writes.
func (j *journal) records(inline bool) []record {
	entries := make([]entry, j.count())
	for slot := range entries {
		entries[slot] = entry{offset: j.offset(slot), sum: sumOf(j.block(slot))}
	}
	var list []record
	for listed := range slices.Chunk(entries, maxListed) {
		settled := j.inlined+j.bare == 0 && len(list) == 0
		list = append(list, record{inline: inline, settled: settled, entries: listed})
	}
	return list
}

// appendRecords writes and syncs one inline record, or up to maxRecords others.
func (im *image) appendRecords(list ...record) error {
	j := im.journal
	length := 0
	for _, r := range list {
		r.generation = j.generation
		r.start = j.end + int64(length)
		out := j.buf[length:][:bareRecord]
		if r.inline {
			out = j.buf[:(len(r.entries)+1)*blockSize]
			copy(out[headSize:], j.data(0, len(r.entries)))
		} else {
			clear(out) // the buffer has earlier heads
		}
		head := r.encode(j.id)
		copy(out, head)
		copy(out[len(out)-headSize:], head)
		length += len(out)
	}
	if _, err := im.records.WriteAt(j.buf[:length], j.end); err != nil {
		return err
	}
	j.end += int64(length)
	return im.records.Sync()
}

// restartJournal makes the records obsolete, once the image and its sums are synced. The empty record keeps a power cut
// from leaving only some of them, which would undo later writes.
func (im *image) restartJournal() error {
	j := im.journal
	if j.err == nil && j.end > 0 {
		j.generation++
		j.end = 0
		j.inlined = 0
		j.bare = 0
		j.err = im.appendRecords(record{})
	}
	return j.err
}

// readJournal returns the file's content, and the records of its last generation in order.
func (im *image) readJournal(id uint64, size int64) (content []byte, list []record, err error) {
	content = aligned(int(size))
	n, _ := im.records.ReadAt(content, 0) // the rest is read block by block
	for at := int64(n - n%blockSize); at < size; at += blockSize {
		// An unreadable block is like one with wrong bytes.
		_, err := im.records.ReadAt(content[at:][:blockSize], at)
		if err != nil && !errors.Is(err, io.EOF) && !unreadable(err) {
			return nil, nil, err
		}
	}
	for head := range slices.Chunk(content, headSize) {
		switch r, ok := decodeRecord(head, id); {
		case !ok || r.start+maxRecord > size:
		case len(list) == 0 || r.generation > list[0].generation:
			list = []record{r}
		case r.generation == list[0].generation && r.start > list[len(list)-1].start:
			list = append(list, r)
		}
	}
	return content, list, nil
}

// unsettled is what the journal knows about a block that may not have reached the image.
type unsettled struct {
	// sums has the block's versions in order. Those before floor are outdated by a flush, and data is the one at floor.
	sums  []uint32
	floor int
	data  []byte
}

// replay completes the image and its sums after a crash. A block that is none of its possible versions keeps the sum of
// the last one, so that reading it starts a repair.
func (im *image) replay(id uint64, size int64) error {
	content, list, err := im.readJournal(id, size)
	if err = cmp.Or(err, im.records.Sync()); err != nil { // a killed process may have left a record unsynced
		return err
	}
	blocks := map[int64]unsettled{}
	for n, r := range list {
		if r.settled {
			clear(blocks)
		}
		for i, e := range r.entries {
			b, ok := blocks[e.offset]
			if !ok {
				b.sums = []uint32{im.page(e.offset).sum(e.offset)}
			}
			b.sums = append(b.sums, e.sum)
			if r.inline {
				if data := content[r.start+headSize:][i*blockSize:][:blockSize]; sumOf(data) == e.sum {
					b.floor = len(b.sums) - 1
					b.data = data
				} else if n < len(list)-1 { // only the last record can be incomplete
					b.floor = len(b.sums) - 1
					b.data = nil
				}
			}
			blocks[e.offset] = b
			im.setSum(e.offset, e.sum)
		}
	}
	buf := aligned(blockSize)
	for _, offset := range slices.Sorted(maps.Keys(blocks)) {
		b := blocks[offset]
		found := uint32(noSum)
		if _, err := im.file.ReadAt(buf, offset); err == nil {
			found = sumOf(buf)
		} else if !unreadable(err) {
			return err
		}
		floorIsNewest := b.floor == len(b.sums)-1
		outdated := slices.Contains(b.sums, found) || b.sums[0] == noSum
		switch {
		case slices.Contains(b.sums[b.floor:], found):
			im.setSum(offset, found)
		case b.data != nil && (outdated || floorIsNewest):
			if _, err := im.file.WriteAt(append(buf[:0], b.data...), offset); err != nil {
				return err
			}
			im.setSum(offset, b.sums[b.floor])
		case b.sums[b.floor] == noSum:
			im.setSum(offset, noSum)
		}
	}
	return nil
}

// recoverJournal replays the journal of a writer that did not stop cleanly.
func (d *Disk) recoverJournal(im *image) error {
	s := d.snapshot()
	if s.Journal == 0 {
		return nil
	}
	info, err := im.raw.Stat()
	if err == nil && info.Size() >= s.Size { // otherwise the image is lost
		err = im.replay(s.Journal, d.journalSize)
	}
	if err != nil {
		return fmt.Errorf("cannot replay the journal: %w", err)
	}
	return d.endJournal(im)
}
