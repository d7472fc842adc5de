package capture

import (
	"bytes"
	"encoding/binary"
)

// listing has the entries of a directory, sorted by name. They are packed while no scan is in the directory, which takes
// less than a quarter of the memory.
type listing struct {
	// packed has for each entry the length of the prefix that its name shares with the previous one, the length of the rest,
	// that rest, the flags, the stamps and the size.
	packed []byte
	count  int
	// subdirectories has the children of the entries that have some.
	subdirectories []*listing
}

// The flags of a packed entry. Without sentNone or sentFirst, the stamp entry.sent follows entry.first.
const (
	hasChildren = 1 << iota
	sentNone
	sentFirst
)

// pack replaces the entries. It returns buffer, which it uses meanwhile.
func (l *listing) pack(entries []entry, buffer []byte) []byte {
	b := buffer[:0]
	l.count = len(entries)
	l.subdirectories = nil
	previous := ""
	for _, e := range entries {
		shared := 0
		for shared < min(len(previous), len(e.name)) && previous[shared] == e.name[shared] {
			shared++
		}
		previous = e.name
		b = binary.AppendUvarint(b, uint64(shared))
		b = binary.AppendUvarint(b, uint64(len(e.name)-shared))
		b = append(b, e.name[shared:]...)

		var flags byte
		if e.children != nil {
			flags = hasChildren
			l.subdirectories = append(l.subdirectories, e.children)
		}
		if e.sent == none {
			flags |= sentNone
		} else if e.sent == e.first {
			flags |= sentFirst
		}
		b = binary.BigEndian.AppendUint64(append(b, flags), uint64(e.first))
		if flags&(sentNone|sentFirst) == 0 {
			b = binary.BigEndian.AppendUint64(b, uint64(e.sent))
		}
		b = binary.AppendUvarint(b, uint64(e.size-NoContent))
	}
	if !bytes.Equal(l.packed, b) {
		l.packed = bytes.Clone(b)
	}
	return b
}

// unpack is the inverse of pack.
func (l *listing) unpack() []entry {
	in := bytes.NewBuffer(l.packed)
	nextNumber := func() uint64 {
		n, _ := binary.ReadUvarint(in) // pack has written it
		return n
	}
	nextStamp := func() stamp { return stamp(binary.BigEndian.Uint64(in.Next(8))) }

	entries := make([]entry, l.count)
	subdirectories := l.subdirectories
	previous := ""
	for i := range entries {
		e := &entries[i]
		shared := previous[:nextNumber()]
		e.name = shared + string(in.Next(int(nextNumber())))
		previous = e.name

		flags := in.Next(1)[0]
		if flags&hasChildren != 0 {
			e.children = subdirectories[0]
			subdirectories = subdirectories[1:]
		}
		e.first = nextStamp()
		if flags&sentFirst != 0 {
			e.sent = e.first
		} else if flags&sentNone == 0 {
			e.sent = nextStamp()
		}
		e.size = int64(nextNumber()) + NoContent
	}
	return entries
}
