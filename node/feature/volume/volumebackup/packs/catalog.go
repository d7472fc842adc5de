package packs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"sync"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/topology/lean"
)

// maxReserved limits the bytes of tables for which memory is reserved in advance, because a listing is not trusted.
const maxReserved = 128 << 20

// catalog has the tables of several packs.
type catalog struct {
	// packs has no name for a pack that was left out.
	packs []catalogPack
	// chunks is sorted by ID, and parts by stamp and number. Among equals, the earlier pack comes first.
	chunks []chunk
	parts  []part
}

type catalogPack struct {
	packInfo
	// weight is that of its table, and used the share of it that the new backup needs.
	weight, used int64
}

// loadCatalog reads the tables of packs. It leaves out a pack whose table is unreadable or whose size has changed.
func (r *Repository) loadCatalog(
	ctx context.Context, key secret, names []packName, held map[packName]holding,
) (*catalog, error) {
	// The lists get their largest possible size at once. Unused pages cost nothing, whereas growing would copy them.
	var total int64
	for _, name := range names {
		total = min(total+held[name].tableSize, maxReserved)
	}
	c := &catalog{
		packs:  make([]catalogPack, len(names)),
		chunks: make([]chunk, 0, max(int(total), 0)/chunkRecord),
		parts:  make([]part, 0, max(int(total), 0)/partRecord),
	}

	var mu sync.Mutex
	reading, ctx := newReads(ctx)
	for i, name := range names {
		reading.start(held[name].tableSize, func() error {
			plain, err := r.readTable(ctx, key, name)
			if errors.Is(err, ErrDamaged) {
				return nil
			} else if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			if t := decodeTable(name, uint32(i), plain); t.size == held[name].size {
				c.packs[i] = catalogPack{packInfo: t.packInfo, weight: t.weight()}
				c.chunks = append(c.chunks, t.chunks...)
				c.parts = append(c.parts, t.parts...)
			}
			return nil
		})
	}
	if err := reading.Wait(); err != nil {
		return nil, err
	}

	lean.SortFunc(c.chunks, func(a, b chunk) int {
		return cmp.Or(bytes.Compare(a.id[:], b.id[:]), cmp.Compare(a.pack, b.pack))
	})
	lean.SortFunc(c.parts, func(a, b part) int {
		return cmp.Or(bytes.Compare(a.stamp[:], b.stamp[:]), a.number()-b.number(), cmp.Compare(a.pack, b.pack))
	})
	c.dropIncompleteFiles()
	return c, nil
}

// dropIncompleteFiles keeps one record for each part, and only those of the files whose chunks are all in the catalog.
func (c *catalog) dropIncompleteFiles() {
	rest := slices.CompactFunc(c.parts, func(a, b part) bool { return a.stamp == b.stamp && a.number() == b.number() })
	c.parts = c.parts[:0]
	for len(rest) > 0 {
		file := leadingFile(rest)
		rest = rest[len(file):]
		last := file[len(file)-1]
		allRecorded := last.position&lastPart != 0 && last.number() == len(file)-1
		lacksChunk := slices.ContainsFunc(file, func(p part) bool {
			_, found := c.find(p.id)
			return !found && p.id != chunkID{}
		})
		if allRecorded && !lacksChunk {
			c.parts = append(c.parts, file...)
		}
	}
}

// leadingFile returns the parts that have the stamp of the first one.
func leadingFile(parts []part) []part {
	end := 0
	for end < len(parts) && parts[end].stamp == parts[0].stamp {
		end++
	}
	return parts[:end]
}

// find returns the position in c.chunks of the first chunk with an ID.
func (c *catalog) find(id chunkID) (int, bool) {
	return sort.Find(len(c.chunks), func(i int) int { return bytes.Compare(id[:], c.chunks[i].id[:]) })
}

// file returns the parts of the file with a stamp, or nil.
func (c *catalog) file(stamp capture.Stamp) []part {
	first, found := sort.Find(len(c.parts), func(i int) int { return bytes.Compare(stamp[:], c.parts[i].stamp[:]) })
	if !found {
		return nil
	}
	return leadingFile(c.parts[first:])
}
