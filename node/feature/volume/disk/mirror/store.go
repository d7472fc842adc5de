package mirror

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"reflect"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/host/disk"
)

const (
	stateName = "state"
	slotSize  = 32 << 10
)

var le = binary.LittleEndian

// stored is what the node keeps about the disk across a power cut.
type stored struct {
	state.Local
	// Size is the size of the image, or 0 if there is none.
	Size int64 `json:"size,omitempty"`
	// Usable means that the image, after the log is applied, is a state that the disk once had.
	Usable bool `json:"usable,omitempty"`
	// Led is the epoch in which this node was last the writer. It is 0 while only the log may change the image.
	Led uint64 `json:"led,omitempty"`
	// Restored is the record's Restore from just before its image replaces this one.
	Restored string `json:"restored,omitempty"`
	// Summed means that the sums belong to the image. The records of format 2 lack it.
	Summed bool `json:"summed,omitempty"`
	// Journal is the ID of the journal that completes the image and its sums. Summed is false meanwhile.
	Journal uint64 `json:"journal,omitempty"`
	// Defers means that the log's backlog belongs to the image. The records of 1.0 lack it.
	Defers bool `json:"defers,omitempty"`
	// Suspect means that the image has known damage. Torn means that a copy's image may be ahead of its log.
	Suspect bool `json:"suspect,omitempty"`
	Torn    bool `json:"torn,omitempty"`
	// DamagedAt is when the card last returned wrong bytes, in Unix seconds. Lost means that no node
	// had the right ones.
	DamagedAt int64 `json:"damaged_at,omitempty"`
	Lost      bool  `json:"lost,omitempty"`
	// LostAt is when Lost was set, in Unix seconds.
	LostAt int64 `json:"lost_at,omitempty"`
}

// stateFile holds stored twice, each as a checksum, a length and JSON. The slots are overwritten in place, one after
// the other, so that a node with a full SD card can still be fenced or released.
type stateFile struct {
	*file
	// spare is the slot to write first. The other one is known to be valid.
	spare int64
}

func openState(o Options) (*stateFile, stored, error) {
	path := filepath.Join(o.Dir, stateName)
	_, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		slot := make([]byte, slotSize)
		copy(slot, seal([]byte("{}")))
		err = errors.Join(
			os.MkdirAll(o.Dir, 0o700),
			disk.SyncDir(filepath.Dir(o.Dir)),
			disk.WriteFile(path, bytes.Repeat(slot, 2)),
		)
	}
	if err != nil {
		return nil, stored{}, err
	}
	f, err := o.open(stateName, 0)
	if err != nil {
		return nil, stored{}, err
	}
	for slot := range int64(2) {
		if s, ok := readSlot(f, slot); ok {
			if err := f.Sync(); err != nil { // a killed process may have left the slot unsynced
				return nil, stored{}, errors.Join(err, f.raw.Close())
			}
			return &stateFile{file: f, spare: 1 - slot}, s, nil
		}
	}
	return nil, stored{}, errors.Join(fmt.Errorf("%s is damaged", path), f.raw.Close())
}

func readSlot(f *file, slot int64) (s stored, ok bool) {
	buf := make([]byte, slotSize)
	if _, err := f.ReadAt(buf, slot*slotSize); err != nil && !errors.Is(err, io.EOF) {
		return s, false
	}
	data, ok := unseal(buf)
	ok = ok && json.Unmarshal(data, &s) == nil
	return s, ok
}

// stateIntact reports whether both slots can be read, and writes them again if not.
func (d *Disk) stateIntact() bool {
	d.storing.Lock()
	defer d.storing.Unlock()
	for slot := range int64(2) {
		if _, ok := readSlot(d.file.file, slot); !ok {
			d.file.spare = slot
			_ = d.file.save(d.snapshot()) // the next update reports it
			return false
		}
	}
	return true
}

// save writes and syncs one slot after the other, so that a power cut always leaves a valid one.
func (f *stateFile) save(s stored) error {
	data, err := json.Marshal(s)
	data = seal(data)
	if err != nil || len(data) > slotSize {
		return errors.Join(errors.New("the record is too large"), err)
	}
	for range 2 {
		if _, err := f.WriteAt(data, f.spare*slotSize); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		f.spare = 1 - f.spare
	}
	return nil
}

// seal puts a checksum and the length before data.
func seal(data []byte) []byte {
	return append(le.AppendUint32(le.AppendUint32(nil, crc32.ChecksumIEEE(data)), uint32(len(data))), data...)
}

func unseal(b []byte) ([]byte, bool) {
	if len(b) < 8 || uint64(le.Uint32(b[4:])) > uint64(len(b)-8) {
		return nil, false
	}
	data := b[8:][:le.Uint32(b[4:])]
	return data, len(data) > 0 && crc32.ChecksumIEEE(data) == le.Uint32(b)
}

// snapshot returns a copy of the stored state. It is unrelated to the snapshots in the disk's history.
func (d *Disk) snapshot() stored {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stored
}

// update changes the stored state. The change takes effect only after it is durable.
func (d *Disk) update(change func(*stored)) error {
	d.storing.Lock()
	defer d.storing.Unlock()
	old := d.snapshot()
	next := old
	change(&next)
	if reflect.DeepEqual(next, old) {
		return nil
	}
	if err := d.file.save(next); err != nil {
		return fmt.Errorf("cannot store the disk's state: %w", err)
	}
	d.set(func() { d.stored = next })
	return nil
}
