package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/topology/lean"
)

const (
	sumsName = "sums"
	// regionSize is the part of the image that one page of sums covers.
	regionSize = 63 * chunkSize
	// maxChanged limits the pages in memory, to 1 MiB.
	maxChanged = 256
	// Saving a page early costs that write and the next erasure. They may add one part in earlyShare to the disk's writes.
	pageCost, earlyShare = 2 * blockSize, 16
	// noSum is the sum of a block whose content is not known.
	noSum = 0
)

// sumOf is not a CRC, because all blocks that end with their own CRC have the same one.
func sumOf(block []byte) uint32 { return max(uint32(xxhash.Sum64(block)), noSum+1) }

// page holds the sums of one region. Its last two words are the region's number and the page's own sum.
//
// A power cut must not leave a stored sum that is older than its block, which would look like damage. So the writer
// erases the stored page before it writes to a region, and stores it again when the region is idle.
type page struct {
	data   []byte
	region int64
	// stored means that the file has a valid page. erased means that it certainly has none.
	stored, erased bool
	written        time.Duration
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

// The caller of the following methods holds mu, except for saveSums, saveEarly and extendSums.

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

// verify checks blocks that were just read.
func (im *image) verify(data []byte, offset int64) error {
	_ = im.makeRoom() // the next write or sync reports it
	for block := range slices.Chunk(data, blockSize) {
		switch p, sum := im.page(offset), sumOf(block); p.sum(offset) {
		case sum:
		case noSum:
			p.set(offset, sum)
			im.changed[p.region] = p
		default:
			return fmt.Errorf("%w: wrong checksum at offset %d", chain.ErrBadBlock, offset)
		}
		offset += blockSize
	}
	return nil
}

// record updates the sums of blocks that are about to be written.
func (im *image) record(data []byte, offset int64) error {
	if err := im.makeRoom(); err != nil {
		return err
	}
	now := machine.Uptime()
	im.credit = min(im.credit+int64(len(data))/earlyShare, maxChanged*pageCost)
	for block := range slices.Chunk(data, blockSize) {
		p := im.page(offset)
		if !im.logged && !p.erased {
			_, err := im.sums.WriteAt(make([]byte, blockSize), pageOffset(p.region))
			if err = cmp.Or(err, im.sums.Sync()); err != nil && p.stored {
				return err
			}
			p.stored, p.erased = false, true
		}
		p.set(offset, sumOf(block))
		im.changed[p.region], p.written = p, now
		offset += blockSize
	}
	return nil
}

// makeRoom saves the older half of the changed pages if there are too many.
func (im *image) makeRoom() error {
	if len(im.changed) < maxChanged {
		return nil
	}
	return im.save(im.oldestFirst()[:maxChanged/2])
}

func (im *image) oldestFirst() []*page {
	return lean.SortedFunc(maps.Values(im.changed), func(a, b *page) int { return cmp.Compare(a.written, b.written) })
}

// save stores pages after the blocks that they describe.
func (im *image) save(pages []*page) (err error) {
	if len(pages) == 0 {
		return nil
	}
	im.syncing.Lock()
	defer im.syncing.Unlock()
	if im.failed = cmp.Or(im.failed, im.file.Sync()); im.failed != nil {
		return im.failed
	}
	for _, p := range pages {
		p.seal()
		if _, failure := im.sums.WriteAt(p.data, pageOffset(p.region)); p.stored { // otherwise only the check is lost
			err = cmp.Or(err, failure)
		}
		delete(im.changed, p.region)
	}
	im.last, im.failed = nil, cmp.Or(err, im.sums.Sync())
	return im.failed
}

// saveSums stores the sums of the regions that have not been written for the given time.
func (im *image) saveSums(idle time.Duration) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	busy := func(p *page) bool { return p.written != 0 && machine.Uptime()-p.written < idle }
	return im.save(slices.DeleteFunc(slices.Collect(maps.Values(im.changed)), busy))
}

// saveEarly is like saveSums, within the credit. It reports whether a later call could save more.
func (im *image) saveEarly(idle time.Duration) bool {
	im.mu.Lock()
	defer im.mu.Unlock()
	pages, n := im.oldestFirst(), 0
	for ; n < len(pages) && im.credit >= pageCost && machine.Uptime()-pages[n].written >= idle; n++ {
		if pages[n].erased {
			im.credit -= pageCost
		}
	}
	return im.save(pages[:n]) == nil && n < len(pages) && im.credit >= pageCost // the next sync reports an error
}

// extendSums stores the sums of the zeros by which the image has grown.
func (im *image) extendSums(from, to int64) error {
	im.mu.Lock()
	defer im.mu.Unlock()
	zero, err := sumOf(make([]byte, blockSize)), allocate(im.sums.raw, sumsSize(to))
	for at := from; at < to && err == nil; at += blockSize {
		p := im.page(at)
		p.set(at, zero)
		im.changed[p.region] = p
		err = im.makeRoom()
	}
	return errors.Join(err, im.save(slices.Collect(maps.Values(im.changed))))
}
