package chain

import (
	"bytes"
	"os"
)

// A sync that changes a file's size also commits the file system's journal, which doubles its flushes. So the
// log writes filler ahead of small frames, and overwrites that. Reusing old segments instead would leave valid
// frames after the end.
const (
	// Filler is the byte that may follow the frames of the last segment. Unlike 0 and 0xff, a failing card is not
	// likely to return it.
	Filler = 0xa5

	fillerSize = 256 << 10
	// smallSync is the largest sync that gets filler. For more, writing everything twice takes longer than a flush.
	smallSync = 64 << 10
	// sectorSize is the unit in which a power cut loses writes.
	sectorSize = 512
)

func syncFile(f *os.File, resized bool) error {
	if resized {
		return f.Sync()
	}
	return SyncData(f)
}

// The caller of the following methods holds appending.

// fill writes filler if the next sync is small, and has to store a new size anyway.
func (l *Log) fill() {
	tail := l.tail.offset()
	if tail < l.filled || tail == l.synced || tail-l.synced > smallSync {
		return
	}
	// On a full card, the frames are appended instead.
	n, _ := l.file.WriteAt(bytes.Repeat([]byte{Filler}, int(min(fillerSize, segmentSize-tail))), tail)
	l.filled = tail + int64(n)
	l.resized = true
}

// overwriting reports whether unsynced frames have replaced filler. A power cut may then keep a later frame without
// them, and a Whole frame after a gap would be taken for damage.
func (l *Log) overwriting() bool { return l.synced < min(l.tail.offset(), l.filled) }

// trim removes the filler and syncs the segment.
func (l *Log) trim() error {
	if tail := l.tail.offset(); l.filled > tail {
		if err := l.file.Truncate(tail); err != nil {
			return err
		}
		l.filled = tail
		l.resized = true
	}
	if !l.resized && l.synced == l.tail.offset() {
		return nil
	}
	return l.sync()
}

// unwritten reports whether a part of the frame from start to end is still filler, so that it was never synced.
func unwritten(segment []byte, start, end int) bool {
	const enough = 8 // fewer bytes could be the frame's own
	for end = min(end, len(segment)); start < end; start += sectorSize - start%sectorSize {
		part := segment[start:min(end, start+sectorSize-start%sectorSize)]
		if len(part) >= enough && bytes.Count(part, []byte{Filler}) == len(part) {
			return true
		}
	}
	return false
}
