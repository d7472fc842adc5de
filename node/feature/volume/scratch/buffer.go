package scratch

import (
	"io"
	"os"

	"piccolo.io/piccolo/node/host/disk"
)

const (
	// maxInMemory is the size up to which a Buffer writes nothing to the disk.
	maxInMemory = 2 << 20
	// tailSize is the unit in which a larger one does.
	tailSize = 256 << 10
	// reserve is the space that a Buffer leaves free, in bytes. It keeps the node clear of DiskPressure.
	reserve = 400 << 20
)

// Buffer collects what is written to it. It must be closed.
type Buffer struct {
	// Dir is a directory on the disk to use. If it is empty, all data stays in memory.
	Dir string

	// file has the first inFile bytes, and tail the rest.
	file   *os.File
	inFile int64
	tail   []byte
	// diskFailed means that the rest stays in memory.
	diskFailed bool
}

// Write never fails.
func (b *Buffer) Write(data []byte) (int, error) {
	limit := maxInMemory
	if b.file != nil {
		limit = tailSize
	}
	if len(b.tail)+len(data) > limit && !b.diskFailed {
		b.diskFailed = !b.moveTail()
	}
	b.tail = append(b.tail, data...)
	return len(data), nil
}

// moveTail appends the tail to the file, and reports whether it could.
func (b *Buffer) moveTail() bool {
	if free, _, err := disk.Space(b.Dir); err != nil || free < reserve {
		return false
	}
	if b.file == nil {
		f, err := os.CreateTemp(b.Dir, ".scratch-")
		if err != nil {
			return false
		}
		_ = os.Remove(f.Name()) // it was just created there
		b.file = f
	}
	if _, err := b.file.WriteAt(b.tail, b.inFile); err != nil {
		return false
	}
	b.inFile += int64(len(b.tail))
	if b.tail = b.tail[:0]; cap(b.tail) > 2*tailSize {
		b.tail = nil
	}
	return true
}

// Size returns the number of bytes that were written.
func (b *Buffer) Size() int64 { return b.inFile + int64(len(b.tail)) }

// ReadAt is safe for concurrent use while nothing is written.
func (b *Buffer) ReadAt(into []byte, offset int64) (n int, err error) {
	if offset < b.inFile {
		if n, err = b.file.ReadAt(into[:min(int64(len(into)), b.inFile-offset)], offset); err != nil {
			return n, err
		}
	}
	if inTail := offset + int64(n) - b.inFile; inTail >= 0 && inTail < int64(len(b.tail)) {
		n += copy(into[n:], b.tail[inTail:])
	}
	if n < len(into) {
		return n, io.EOF
	}
	return n, nil
}

// Reader returns a reader of all that was written.
func (b *Buffer) Reader() *io.SectionReader { return io.NewSectionReader(b, 0, b.Size()) }

// Close discards the data.
func (b *Buffer) Close() {
	if b.file != nil {
		_ = b.file.Close() // nothing is kept
	}
	*b = Buffer{}
}
