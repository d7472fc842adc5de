package packs

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"piccolo.io/piccolo/node/feature/volume/capture"
)

const (
	// These are the sizes of the parts of an encoded table, in bytes.
	tableHeader = 8 + sha256.Size + 4
	chunkRecord = len(chunkID{}) + 4 + 4
	partRecord  = len(capture.Stamp{}) + len(chunkID{}) + 4

	// maxRecords finishes a pack of small files early. The parts of its last file may exceed it, up to maxTable bytes.
	maxRecords, maxTable = 1 << 15, 64 << 20
)

// part says that the file with a stamp has a chunk at some position.
type part struct {
	stamp capture.Stamp
	id    chunkID
	// pack is the one whose table has the record. The chunk may be in another.
	pack uint32
	// position has the chunk's number in the file, and the flags below.
	position uint32
}

const (
	lastPart   = 1 << 31
	sparsePart = 1 << 30
	// partFlags is their number.
	partFlags = 2
)

func (p part) number() int { return int(p.position &^ (lastPart | sparsePart)) }

// partsOf returns the records of a file.
func partsOf(stamp capture.Stamp, sparse bool, chunks []chunk) []part {
	parts := make([]part, len(chunks))
	for i, c := range chunks {
		parts[i] = part{stamp: stamp, id: c.id, position: uint32(i)}
		if sparse {
			parts[i].position |= sparsePart
		}
	}
	parts[len(parts)-1].position |= lastPart
	return parts
}

// table lists the chunks in a pack, and the files that a backup read while it wrote the pack. It is written after the
// pack has been read back, and is all that a later backup needs in order to use the pack.
type table struct {
	packInfo
	chunks []chunk
	parts  []part
}

// weight returns the bytes that the table's records and their chunks take.
func (t *table) weight() int64 {
	total := int64(len(t.parts) * partRecord)
	for _, c := range t.chunks {
		total += int64(c.length)
	}
	return total
}

func (s secret) tableCipher() cipher.AEAD {
	block, _ := aes.NewCipher(s.derive("tables")) // the key has a valid size
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

// putTable encrypts a table, so that the target learns neither the sizes of files nor which of them are equal.
func (r *Repository) putTable(ctx context.Context, key secret, t *table) error {
	b := binary.BigEndian.AppendUint64(nil, uint64(t.size))
	b = append(b, t.sum[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(t.chunks)))
	for _, c := range t.chunks {
		b = append(b, c.id[:]...)
		b = binary.BigEndian.AppendUint32(b, c.offset)
		b = binary.BigEndian.AppendUint32(b, c.length)
	}
	for _, p := range t.parts {
		b = append(b, p.stamp[:]...)
		b = append(b, p.id[:]...)
		b = binary.BigEndian.AppendUint32(b, p.position)
	}
	sealed := key.tableCipher().Seal(nil, nil, b, []byte(t.name))
	return r.Target.Put(ctx, r.tablePath(t.name), bytes.NewReader(sealed))
}

// readTable returns the decrypted table of a pack. The error wraps ErrDamaged also if it was made with another key.
func (r *Repository) readTable(ctx context.Context, key secret, name packName) (plain []byte, _ error) {
	err := r.readSmall(ctx, r.tablePath(name), maxTable, func(sealed []byte) (err error) {
		plain, err = key.tableCipher().Open(sealed[:0], nil, sealed, []byte(name))
		if err == nil && len(plain) < tableHeader {
			return errors.New("the table is too short")
		}
		return err
	})
	return plain, err
}

// decodeTable decodes the result of readTable. The records get the given number as their pack.
func decodeTable(name packName, number uint32, plain []byte) *table {
	b := bytes.NewBuffer(plain)
	nextUint32 := func() uint32 { return binary.BigEndian.Uint32(b.Next(4)) }
	t := &table{packInfo: packInfo{name: name}}
	t.size = int64(binary.BigEndian.Uint64(b.Next(8)))
	copy(t.sum[:], b.Next(len(t.sum)))
	for left := nextUint32(); left > 0 && b.Len() >= chunkRecord; left-- {
		c := chunk{location: location{pack: number}}
		copy(c.id[:], b.Next(len(c.id)))
		c.offset = nextUint32()
		c.length = nextUint32()
		t.chunks = append(t.chunks, c)
	}
	for b.Len() >= partRecord {
		p := part{pack: number}
		copy(p.stamp[:], b.Next(len(p.stamp)))
		copy(p.id[:], b.Next(len(p.id)))
		p.position = nextUint32()
		t.parts = append(t.parts, p)
	}
	return t
}
