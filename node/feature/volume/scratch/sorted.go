package scratch

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sort"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// runLength is the number of records that are sorted in memory, and blockLength the number that Find reads at a time.
	runLength, blockLength = 1 << 15, 64
	recordSize             = int64(len(Record{}))
)

// Record is an element of a List. Its first eight bytes should be as random as a hash.
type Record [36]byte

func compare(a, b *Record) int { return bytes.Compare(a[:], b[:]) }

// List is a sorted list that takes a few megabytes of memory, and one more byte for eight records. The caller adds all
// records, calls Sort, and then reads them. It is not safe for concurrent use, and must be closed.
type List struct {
	// run has the newest records. Until Sort, records has the others in sorted runs.
	run     []Record
	records Buffer
	// fences has the first bytes of each block.
	fences []uint64
	block  []byte
}

// NewList returns an empty list. dir is Buffer.Dir.
func NewList(dir string) *List { return &List{records: Buffer{Dir: dir}} }

// Add adds a record.
func (l *List) Add(r Record) {
	if l.run = append(l.run, r); len(l.run) == runLength {
		l.endRun()
	}
}

func (l *List) endRun() {
	lean.SortFunc(l.run, func(a, b Record) int { return compare(&a, &b) })
	for i := range l.run {
		_, _ = l.records.Write(l.run[i][:]) // never fails
	}
	l.run = l.run[:0]
}

// cursor reads a part of a list in order.
type cursor struct {
	in      *bufio.Reader
	current Record
}

func (l *List) newCursor(first, count int64) *cursor {
	return &cursor{in: bufio.NewReader(io.NewSectionReader(&l.records, first*recordSize, count*recordSize))}
}

// advance returns io.EOF after the last record.
func (c *cursor) advance() error {
	_, err := io.ReadFull(c.in, c.current[:])
	return err
}

// Sort merges the runs.
func (l *List) Sort() error {
	l.endRun()
	l.run = nil
	// queue is sorted from the highest current record to the lowest.
	var queue []*cursor
	enqueue := func(c *cursor) error {
		if err := c.advance(); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		at := sort.Search(len(queue), func(i int) bool { return compare(&queue[i].current, &c.current) < 0 })
		queue = slices.Insert(queue, at, c)
		return nil
	}
	for first := 0; first < l.Len(); first += runLength {
		if err := enqueue(l.newCursor(int64(first), runLength)); err != nil {
			return err
		}
	}

	merged := Buffer{Dir: l.records.Dir}
	for count := 0; len(queue) > 0; count++ {
		lowest := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		if count%blockLength == 0 {
			l.fences = append(l.fences, binary.BigEndian.Uint64(lowest.current[:]))
		}
		_, _ = merged.Write(lowest.current[:]) // never fails
		if err := enqueue(lowest); err != nil {
			merged.Close()
			return err
		}
	}
	l.records.Close()
	l.records = merged
	l.block = make([]byte, blockLength*recordSize)
	return nil
}

// Len returns the number of records in a sorted list.
func (l *List) Len() int { return int(l.records.Size() / recordSize) }

// Find returns the records that begin with a key of at least eight bytes, and the position of the first.
func (l *List) Find(key []byte) (found []Record, first int, _ error) {
	fence := binary.BigEndian.Uint64(key)
	next, _ := slices.BinarySearch(l.fences, fence)
	for block := max(next-1, 0); block < len(l.fences) && l.fences[block] <= fence; block++ {
		n, err := l.records.ReadAt(l.block, int64(block)*blockLength*recordSize)
		if err != nil && err != io.EOF {
			return nil, 0, err
		}
		for i := range int64(n) / recordSize {
			record := l.block[i*recordSize:]
			if binary.BigEndian.Uint64(record) != fence || !bytes.HasPrefix(record, key) {
				continue
			}
			if found == nil {
				first = block*blockLength + int(i)
			}
			found = append(found, Record(record))
		}
	}
	return found, first, nil
}

// Each calls visit for all records in order.
func (l *List) Each(visit func(Record) error) error {
	for c := l.newCursor(0, int64(l.Len())); ; {
		if err := c.advance(); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := visit(c.current); err != nil {
			return err
		}
	}
}

// Close discards the records.
func (l *List) Close() { l.records.Close() }
