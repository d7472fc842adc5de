package packs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math/bits"
	"slices"
	"sync"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/scratch"
)

// catalog has the tables of several packs. It is not safe for concurrent use, and must be closed.
type catalog struct {
	// packs has no name for a pack that was left out.
	packs []catalogPack
	// chunks is sorted by ID, and parts by stamp and number. Among equals, the earlier pack comes first.
	chunks, parts *scratch.List
}

type catalogPack struct {
	packInfo
	// weight is that of its table, and used the share of it that the new backup needs.
	weight, used int64
}

func (c chunk) record() (r scratch.Record) {
	place := r[copy(r[:], c.id[:]):]
	binary.BigEndian.PutUint32(place, c.pack)
	binary.BigEndian.PutUint32(place[4:], c.offset)
	binary.BigEndian.PutUint32(place[8:], c.length)
	return r
}

func chunkOf(r scratch.Record) chunk {
	place := r[len(chunkID{}):]
	return chunk{chunkID(r[:]), location{
		pack:   binary.BigEndian.Uint32(place),
		offset: binary.BigEndian.Uint32(place[4:]),
		length: binary.BigEndian.Uint32(place[8:]),
	}}
}

// record puts the flags after the number, so that they do not affect the order.
func (p part) record() (r scratch.Record) {
	rest := r[copy(r[:], p.stamp[:]):]
	binary.BigEndian.PutUint32(rest, bits.RotateLeft32(p.position, partFlags))
	binary.BigEndian.PutUint32(rest[4:], p.pack)
	copy(rest[8:], p.id[:])
	return r
}

func partOf(r scratch.Record) part {
	rest := r[len(capture.Stamp{}):]
	return part{
		stamp:    capture.Stamp(r[:]),
		position: bits.RotateLeft32(binary.BigEndian.Uint32(rest), -partFlags),
		pack:     binary.BigEndian.Uint32(rest[4:]),
		id:       chunkID(rest[8:]),
	}
}

// loadCatalog reads the tables of packs. It leaves out a pack whose table is unreadable or whose size has changed.
func (r *Repository) loadCatalog(
	ctx context.Context, key secret, names []packName, held map[packName]holding,
) (*catalog, error) {
	c := &catalog{
		packs:  make([]catalogPack, len(names)),
		chunks: scratch.NewList(r.Scratch),
		parts:  scratch.NewList(r.Scratch),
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
				c.add(i, t)
			}
			return nil
		})
	}
	err := reading.Wait()
	if err == nil {
		err = cmp.Or(c.chunks.Sort(), c.parts.Sort())
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *catalog) add(number int, t *table) {
	c.packs[number] = catalogPack{packInfo: t.packInfo, weight: t.weight()}
	for _, chunk := range t.chunks {
		c.chunks.Add(chunk.record())
	}
	for _, part := range t.parts {
		c.parts.Add(part.record())
	}
}

func (c *catalog) close() {
	c.chunks.Close()
	c.parts.Close()
}

// find returns the chunks with an ID, and the position of the first one in c.chunks.
func (c *catalog) find(id chunkID) (copies []chunk, first int, _ error) {
	records, first, err := c.chunks.Find(id[:])
	for _, r := range records {
		copies = append(copies, chunkOf(r))
	}
	return copies, first, err
}

// file returns the parts of the file with a stamp, or nil.
func (c *catalog) file(stamp capture.Stamp) ([]part, error) {
	records, _, err := c.parts.Find(stamp[:])
	return wholeFile(records), err
}

// wholeFile returns one of each part among the records of a stamp, or nil if any is missing.
func wholeFile(records []scratch.Record) (parts []part) {
	for _, r := range records {
		parts = append(parts, partOf(r))
	}
	parts = slices.CompactFunc(parts, func(a, b part) bool { return a.number() == b.number() })
	if len(parts) == 0 {
		return nil
	}
	if last := parts[len(parts)-1]; last.position&lastPart == 0 || last.number() != len(parts)-1 {
		return nil
	}
	return parts
}

// hasContent reports whether the catalog has the chunks of all parts.
func (c *catalog) hasContent(parts []part) (bool, error) {
	for _, p := range parts {
		if p.id == (chunkID{}) {
			continue
		}
		if copies, _, err := c.chunks.Find(p.id[:]); len(copies) == 0 {
			return false, err
		}
	}
	return len(parts) > 0, nil
}

// writeStamps writes the stamps of the files whose whole content is in the catalog, in ascending order.
func (c *catalog) writeStamps(out io.Writer) error {
	var file []scratch.Record
	endFile := func() error {
		complete, err := c.hasContent(wholeFile(file))
		if complete {
			_, err = out.Write(file[0][:len(capture.Stamp{})])
		}
		file = file[:0]
		return err
	}
	err := c.parts.Each(func(r scratch.Record) (err error) {
		if len(file) > 0 && capture.Stamp(r[:]) != capture.Stamp(file[0][:]) {
			err = endFile()
		}
		file = append(file, r)
		return err
	})
	if err != nil {
		return err
	}
	return endFile()
}
