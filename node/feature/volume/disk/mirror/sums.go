package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
)

const (
	sumsName = "sums"
	// regionSize is the part of the image that one page of sums covers.
	regionSize = 63 * chunkSize
	// maxChanged limits the pages in memory, to 1 MiB.
	maxChanged = 256
	// noSum is the sum of a block whose content is not known.
	noSum = 0
	// zeroSum is the sum of a block of zeros.
	zeroSum = 0x32d8bbdb
)

// sumOf is not a CRC, because all blocks that end with their own CRC have the same one.
func sumOf(block []byte) uint32 { return max(uint32(xxhash.Sum64(block)), noSum+1) }

// page holds the sums of one region. Its last two words are the region's number and the page's own sum.
//
// A stored page may be older than its blocks. After a crash, a copy's log or a writer's journal corrects it.
type page struct {
	data   []byte
	region int64
	// stored means that the file has a valid page.
	stored bool
}

func (p *page) sum(offset int64) uint32 { return le.Uint32(p.data[offset%regionSize/blockSize*4:]) }
func (p *page) set(offset int64, sum uint32) {
	le.PutUint32(p.data[offset%regionSize/blockSize*4:], sum)
}

// seal updates the page's own sum, and returns it.
func (p *page) seal() uint32 {
	le.PutUint32(p.data[blockSize-8:], uint32(p.region))
	sum := sumOf(p.data[:blockSize-4])
	le.PutUint32(p.data[blockSize-4:], sum)
	return sum
}

// pageOffset returns where a page is stored. The file's first block holds the writer's progress.
func pageOffset(region int64) int64 { return (1 + region) * blockSize }
func sumsSize(size int64) int64     { return pageOffset((size + regionSize - 1) / regionSize) }

// The caller of the following methods holds mu, except for saveSums and extendSums.

// page returns the page that covers an offset. One that is missing or damaged has no sums.
func (im *image) page(offset int64) *page {
	region := offset / regionSize
	if p := im.changed[region]; p != nil {
		return p
	}
	if im.last == nil || im.last.region != region {
		p := &page{data: make([]byte, blockSize), region: region}
		_, err := im.sums.ReadAt(p.data, pageOffset(region))
		sum := le.Uint32(p.data[blockSize-4:])
		if p.stored = err == nil && sum == p.seal(); !p.stored {
			clear(p.data)
		}
		im.last = p
	}
	return im.last
}

// verify checks blocks that were just read, after replacing those that the journal holds.
func (im *image) verify(data []byte, offset int64) error {
	defer func() { _ = im.makeRoom() }() // the next write or sync reports it
	for block := range slices.Chunk(data, blockSize) {
		if j := im.journal; j != nil {
			if slot, ok := j.slots[offset]; ok {
				copy(block, j.block(slot))
			}
		}
		p := im.page(offset)
		sum := sumOf(block)
		switch p.sum(offset) {
		case sum:
		case noSum:
			im.setSum(offset, sum)
		default:
			return fmt.Errorf("%w: wrong checksum at offset %d", chain.ErrBadBlock, offset)
		}
		offset += blockSize
	}
	return nil
}

func (im *image) setSum(offset int64, sum uint32) {
	p := im.page(offset)
	p.set(offset, sum)
	im.changed[p.region] = p
}

func (im *image) setSums(data []byte, offset int64) {
	for block := range slices.Chunk(data, blockSize) {
		im.setSum(offset, sumOf(block))
		offset += blockSize
	}
}

// makeRoom saves the changed pages if there are too many, or if the journal has no room for another record.
func (im *image) makeRoom() error {
	if len(im.changed) < maxChanged && (im.journal == nil || !im.journal.full()) {
		return nil
	}
	return im.save()
}

// save stores the changed pages after the blocks that they describe.
func (im *image) save() error {
	j := im.journal
	switch {
	case len(im.changed) == 0:
		return nil
	case j == nil:
		return im.savePages()
	case im.commit(false) == nil:
		j.err = im.savePages()
	}
	return im.restartJournal()
}

func (im *image) savePages() (err error) {
	im.syncing.Lock()
	defer im.syncing.Unlock()
	if im.failed = cmp.Or(im.failed, im.file.Sync()); im.failed != nil {
		return im.failed
	}
	for _, p := range im.changed {
		p.seal()
		_, failure := im.sums.WriteAt(p.data, pageOffset(p.region))
		if p.stored { // otherwise only the check is lost
			err = cmp.Or(err, failure)
		}
	}
	clear(im.changed)
	im.failed = cmp.Or(err, im.sums.Sync())
	im.last = nil
	return im.failed
}

func (im *image) saveSums() error {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.save()
}

// extendSums stores the sums of the zeros by which the image has grown.
func (im *image) extendSums(from, to int64) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	err := allocate(im.sums.raw, sumsSize(to))
	for at := from; at < to && err == nil; at += blockSize {
		im.setSum(at, zeroSum)
		err = im.makeRoom()
	}
	return errors.Join(err, im.save())
}
