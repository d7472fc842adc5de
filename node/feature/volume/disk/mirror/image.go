package mirror

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/disk"
)

// image is the disk's content on this node. Every read is checked against the sums of its blocks.
type image struct {
	*file
	// cached is the same file without direct I/O, and with its own report of write errors. Large writes go through it, so
	// that the card can work while the next ones are prepared.
	cached        *file
	sums, records *file
	backlog       *chain.Backlog
	// deferred announces new blocks in the backlog.
	deferred chan struct{}
	// logged means that every write comes from the log, which repeats it after a power cut and so corrects its sum.
	logged bool

	// mu makes a block and its sum change together. It is taken before syncing.
	mu sync.Mutex
	// changed holds the pages of sums that are yet to be saved, and last the one that was read last.
	changed map[int64]*page
	last    *page
	// journal is set while the image is a writer's.
	journal *journal
	burst   burst
	// requests counts the reads and writes since the last step of the backlogWriter.
	requests int

	syncing sync.Mutex
	// failed is an error of a sync that Sync has yet to return. The kernel reports it only once.
	failed error
}

// openImage opens the image and its sums. Only a writer uses directIO.
func (d *Disk) openImage(flags int, logged bool) (*image, error) {
	data, err := d.open(imageName, flags)
	if err != nil {
		return nil, err
	}
	if s := d.snapshot(); !s.Summed && s.Journal == 0 {
		if err = errors.Join(os.RemoveAll(filepath.Join(d.Dir, sumsName)), disk.SyncDir(d.Dir)); err == nil {
			err = d.update(func(s *stored) { s.Summed = true })
		}
	}
	im := &image{
		file:     data,
		backlog:  d.log.Backlog(),
		deferred: make(chan struct{}, 1),
		logged:   logged,
		changed:  map[int64]*page{},
		burst:    burst{second: d.second, delay: d.backlogDelay, size: d.burstSize},
	}
	data.storage = overlaid{storage: data.storage, backlog: im.backlog}
	if err == nil {
		im.cached, err = d.open(imageName, 0)
	}
	if err == nil {
		im.sums, err = d.open(sumsName, os.O_CREATE)
	}
	if err == nil {
		im.records, err = d.open(journalName, os.O_CREATE|flags&directIO)
	}
	if err != nil {
		return nil, errors.Join(err, im.Close())
	}
	_ = allocate(im.sums.raw, sumsSize(d.snapshot().Size)) // on a full card, blocks stay without a sum
	_ = reserveJournal(im.records.raw, d.journalSize)      // a copy may have to take over when its card is full
	if err := d.recoverJournal(im); err != nil {
		return nil, errors.Join(err, im.Close())
	}
	return im, nil
}

// Close closes the files without syncing them.
func (im *image) Close() (err error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if j := im.journal; j != nil && j.held != nil {
		_ = unix.Munmap(j.held) // fails only for a wrong address
		j.held = nil
		j.slots = nil
		j.err = os.ErrClosed
	}
	for _, f := range []*file{im.file, im.cached, im.sums, im.records} {
		if f != nil {
			err = errors.Join(err, f.raw.Close())
		}
	}
	return err
}

func unreadable(err error) bool { return errors.Is(err, unix.EIO) }

// ReadAt returns [chain.ErrBadBlock] if a block is unreadable or differs from its sum. A block without a sum gets one.
func (im *image) ReadAt(p []byte, offset int64) (int, error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.requests++
	return len(p), im.read(p, offset)
}

func (im *image) read(p []byte, offset int64) error {
	_, err := im.file.ReadAt(p, offset)
	if j := im.journal; unreadable(err) && j != nil && len(j.slots) > 0 && im.commit(false) == nil {
		_, err = im.file.ReadAt(p, offset) // a held write may have replaced the bad sector
	}
	if unreadable(err) {
		return fmt.Errorf("%w: %w", chain.ErrBadBlock, err)
	} else if err != nil {
		return err
	}
	return im.verify(p, offset)
}

// WriteAt writes blocks that do not come from the log, and updates their sums.
func (im *image) WriteAt(p []byte, offset int64) (int, error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	if err := im.write(p, offset); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (im *image) write(p []byte, offset int64) (err error) {
	im.requests++
	if err := im.settleRange(offset, len(p)); err != nil {
		return err
	}
	j := im.journal
	if j != nil && (j.err != nil || !j.fits(p)) {
		err = im.commit(false)
	}
	if err = cmp.Or(err, im.makeRoom()); err != nil {
		return err
	}
	im.setSums(p, offset)
	if j != nil {
		j.hold(p, offset)
		return nil
	}
	_, err = im.file.WriteAt(p, offset)
	return err
}

// Sync makes the writes durable, and with them the sums of a logged image.
func (im *image) Sync() error {
	if im.journal != nil {
		im.mu.Lock()
		defer im.mu.Unlock()
		return im.commit(true)
	}
	var err error
	if im.logged {
		err = im.saveSums()
	}
	im.syncing.Lock()
	defer im.syncing.Unlock()
	err = cmp.Or(im.failed, im.file.Sync(), err)
	im.failed = nil
	return err
}

// grow durably extends the image to size, and stores that size. A failure changes nothing.
func (d *Disk) grow(image *image, size int64) error {
	old := d.snapshot().Size
	if size = (size + chunkSize - 1) / chunkSize * chunkSize; size <= old {
		return nil
	}
	if err := errors.Join(image.raw.Truncate(old), d.claim(image.raw, size)); err != nil {
		failure := fmt.Errorf("cannot reserve %d MiB in %s: %w", (size-old)>>20, d.Dir, err)
		return errors.Join(failure, image.raw.Truncate(old))
	}
	if err := errors.Join(image.extendSums(old, size), image.raw.Sync(), disk.SyncDir(d.Dir)); err != nil {
		return err
	}
	return d.update(func(s *stored) { s.Size = size })
}

// digest is the SHA-256 of a chunk or of its sums. That of a chunk of zeros is zero.
type digest [sha256.Size]byte

// damagedDigest stands for a chunk that cannot be read. It matches nothing.
var damagedDigest = digest{1}

// digestOf returns the digest that a kind of comparison asks for.
func digestOf(by kind, chunk []byte) digest {
	if by == kindCompareSums {
		var sums []byte
		for block := range slices.Chunk(chunk, blockSize) {
			sums = le.AppendUint32(sums, sumOf(block))
		}
		return sha256.Sum256(sums)
	}
	if chunk[0] == 0 && bytes.Equal(chunk[1:], chunk[:len(chunk)-1]) {
		return digest{}
	}
	return sha256.Sum256(chunk)
}

// quickDigest returns the digest of a chunk's sums, without reading the chunk. It fails if a block has no sum.
func (im *image) quickDigest(offset int64) (digest, bool) {
	im.mu.Lock()
	defer im.mu.Unlock()
	p := im.page(offset)
	sums := make([]byte, 0, chunkSize/blockSize*4)
	for at := offset; at < offset+chunkSize; at += blockSize {
		if p.sum(at) == noSum {
			return digest{}, false
		}
		sums = le.AppendUint32(sums, p.sum(at))
	}
	return sha256.Sum256(sums), true
}

// readChunk is like ReadAt, but does not read a hole.
func (im *image) readChunk(buf []byte, offset int64) (int, error) {
	im.mu.Lock()
	defer im.mu.Unlock()
	next, err := im.raw.Seek(offset, unix.SEEK_DATA)
	isHole := errors.Is(err, unix.ENXIO) || err == nil && next >= offset+int64(len(buf))
	if isHole && !im.backlog.Has(offset, len(buf)) {
		clear(buf)
		return len(buf), im.verify(buf, offset)
	}
	return len(buf), im.read(buf, offset)
}

// badBlocks returns the expected sums of the damaged blocks in a range, by offset.
func (im *image) badBlocks(from, to int64) map[int64]uint32 {
	bad := map[int64]uint32{}
	buf := aligned(chunkSize)
	for chunk := from; chunk < to; chunk += chunkSize {
		if _, err := im.readChunk(buf, chunk); !errors.Is(err, chain.ErrBadBlock) {
			continue
		}
		im.mu.Lock()
		for at := chunk; at < chunk+chunkSize; at += blockSize {
			if errors.Is(im.read(buf[:blockSize], at), chain.ErrBadBlock) {
				bad[at] = im.page(at).sum(at)
			}
		}
		im.mu.Unlock()
	}
	return bad
}

// replace writes a damaged block, unless its sum has changed since badBlocks.
func (im *image) replace(block []byte, offset int64, sum uint32) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	if im.page(offset).sum(offset) != sum {
		return nil
	}
	return im.write(append(aligned(blockSize)[:0], block...), offset)
}
