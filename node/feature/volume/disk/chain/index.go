package chain

import (
	"bytes"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/host/disk"
)

const (
	indexName = "index.json"
	// The copy of the index is not written for checkpoints. Its older checkpoint only makes Apply repeat more frames.
	copyName = "index.copy"
	// The spare file keeps room for a new index, so that a copy on a full SD card can still become the writer.
	// spareSize is the room for everything but the backlog.
	spareName, spareSize = "spare", 64 << 10
)

// index is the stored description of the log.
type index struct {
	// Applied is the checkpoint, unless there is a backlog. It then stays before the backlog's frames, so that a release
	// that knows no backlog applies them again. It never goes back, and so never crosses a Break.
	Applied Point         `json:"applied"`
	Backlog storedBacklog `json:"backlog,omitzero"`
	// Added estimates the bytes that the frames of the growing chain would add to a new base.
	Added  int64   `json:"added,omitempty"`
	Chains []Chain `json:"chains,omitempty"`
	Pins   []Pin   `json:"pins,omitempty"`
	Gaps   []Gap   `json:"gaps,omitempty"`
}

// storedBacklog is the backlog as it was at the checkpoint.
type storedBacklog struct {
	Checkpoint Point   `json:"checkpoint"`
	Extents    extents `json:"extents"`
}

// checkpoint returns the point before which the synced image and the stored backlog have every frame.
func (x index) checkpoint() Point {
	if len(x.Backlog.Extents) > 0 {
		return x.Backlog.Checkpoint
	}
	return x.Applied
}

// at returns the index with another checkpoint and backlog.
func (x index) at(checkpoint Point, backlog extents) index {
	if len(backlog) == 0 {
		x.Applied = checkpoint
		x.Backlog = storedBacklog{}
		return x
	}
	if oldest := backlog.oldest(); oldest > x.Applied.Position {
		x.Applied = Point{Position: oldest}
	}
	x.Backlog = storedBacklog{Checkpoint: checkpoint, Extents: backlog}
	return x
}

// sumKey starts the last field of a stored index: the CRC-32 of the text before it. Format 2 did not write one.
const sumKey = `,"sum":`

func (x index) encode() []byte {
	data, _ := json.Marshal(x) // only numbers and strings
	return withSum(data[:len(data)-1])
}

// withSum completes a JSON object that lacks its closing brace with the checksum field.
func withSum(text []byte) []byte {
	sum, _ := json.Marshal(crc32.ChecksumIEEE(text))
	return slices.Concat(text, []byte(sumKey), sum, []byte("}"))
}

func (l *Log) readIndex(name string) (x index, err error) {
	data, err := os.ReadFile(filepath.Join(l.dir, name))
	if err != nil {
		return x, damaged(err)
	}
	i := bytes.LastIndex(data, []byte(sumKey))
	wrongSum := i >= 0 && !bytes.Equal(withSum(data[:i]), data)
	if wrongSum || json.Unmarshal(data, &x) != nil {
		return index{}, ErrDamaged
	}
	return x, nil
}

// loadIndex reads the index or its copy. If neither is intact, it sets the whole log aside and starts another.
func (l *Log) loadIndex() (err error) {
	if l.index, err = l.readIndex(indexName); err == nil {
		if x, err := l.readIndex(copyName); err != nil || !bytes.Equal(x.encode(), l.index.encode()) {
			_ = l.saveCopy(l.index) // fails only on a read-only card, which the next write reports
		}
		return nil
	} else if !errors.Is(err, ErrDamaged) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	segments, _ := filepath.Glob(filepath.Join(l.dir, "*.segment")) // the pattern is valid
	if l.index, err = l.readIndex(copyName); len(segments) > 0 && err == nil {
		l.found = Repaired
	} else if len(segments) > 0 {
		aside := l.dir + ".damaged"
		if err := errors.Join(os.RemoveAll(aside), os.Rename(l.dir, aside), os.Mkdir(l.dir, 0o700)); err != nil {
			return err
		}
		l.found = Broken
	}
	return errors.Join(disk.SyncDir(filepath.Dir(l.dir)), l.save(l.index))
}

// save stores and adopts an index. The caller holds mu.
func (l *Log) save(next index) error {
	// The copy goes first: if it missed a Break, it would have old frames applied to a newer image.
	if err := l.saveCopy(next); err != nil {
		return err
	}
	err := l.checkpoint(next)
	if err != nil {
		err = errors.Join(err, l.saveCopy(l.index))
	}
	return err
}

// saveCopy writes the copy of the index, or deletes it if there is no room.
func (l *Log) saveCopy(x index) error {
	if path := filepath.Join(l.dir, copyName); disk.WriteFile(path, x.encode()) != nil {
		return errors.Join(os.RemoveAll(path), disk.SyncDir(l.dir))
	}
	return nil
}

// checkpoint is like save, but leaves the copy as it is.
func (l *Log) checkpoint(next index) (err error) {
	data := next.encode()
	path := filepath.Join(l.dir, indexName)
	spare := filepath.Join(l.dir, spareName)
	if err = disk.WriteFile(path, data); err != nil && os.Remove(spare) == nil {
		err = disk.WriteFile(path, data)
	}
	room := spareSize + 2*extentSize*len(next.Backlog.Extents) // base64 needs less than twice the size
	if info, missing := os.Stat(spare); missing != nil || info.Size() < int64(room) {
		_ = os.WriteFile(spare, make([]byte, room), 0o600) // keeps as much as there is room for
	}
	if err == nil {
		l.index = next
	}
	return err
}
