package mirror

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/host/disk"
)

const (
	tableName = "chunks"
	// tableMagic includes the version of the layout. A table of another version is dropped, which starts a new run.
	tableMagic = 0x02_6b6e756863_6970
)

// The table is an array of little-endian 64-bit words. These come first.
const (
	wordMagic = iota
	wordEpoch
	wordRun
	wordSeq
	// The image was in this state of an earlier run when the run began, if that is known.
	wordParentRun
	wordParentSeq
	// wordModified is the image's modification time in a saved table.
	wordModified
	// wordResumed is 1 if the run continues the write numbers and the table of its parent.
	wordResumed
	// From wordChunks on, each word is the number of the last write to a chunk in this run, or 0.
	wordChunks = 16
)

// table is the part of the writer's memory that outlives the process.
type table struct {
	memory *os.File
	mapped []byte
}

func (t *table) get(word int) uint64        { return le.Uint64(t.mapped[8*word:]) }
func (t *table) put(word int, value uint64) { le.PutUint64(t.mapped[8*word:], value) }
func (t *table) last(offset int64) uint64   { return t.get(wordChunks + int(offset/chunkSize)) }

// record numbers a write before it is sent or performed.
func (t *table) record(offset int64, length int) uint64 {
	seq := t.get(wordSeq) + 1
	for c := offset / chunkSize; c*chunkSize < offset+int64(length); c++ {
		t.put(wordChunks+int(c), seq)
	}
	t.put(wordSeq, seq)
	return seq
}

// resize maps the table for an image of the given size.
func (t *table) resize(size int64) error {
	mapped, err := mapMemory(t.memory, 0, int(8*(wordChunks+size/chunkSize)))
	if err == nil {
		lockMemory(mapped)
		t.close()
		t.mapped = mapped
	}
	return err
}

// mapMemory maps a part of Options.Memory. Only the mapped parts take memory.
func mapMemory(memory *os.File, offset int64, length int) ([]byte, error) {
	if err := memory.Truncate(heldAt + heldSize); err != nil {
		return nil, err
	}
	mapped, err := unix.Mmap(int(memory.Fd()), offset, length, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("cannot map the disk's memory: %w", err)
	}
	return mapped, nil
}

func lockMemory(mapped []byte) {
	_ = unix.Mlock(mapped) // needs CAP_IPC_LOCK, and matters only with swap
}

func (t *table) close() {
	if t.mapped != nil {
		_ = unix.Munmap(t.mapped) // fails only for a wrong address
		t.mapped = nil
	}
}

// openTable continues the run in memory if it belongs to the epoch. Otherwise it starts a run, and reports that.
func openTable(d *Disk, parent chain.Stamp) (t *table, started bool, err error) {
	s := d.snapshot()
	t = &table{memory: d.Memory}
	if err := t.resize(s.Size); err != nil {
		return nil, false, err
	}
	path := filepath.Join(d.Dir, tableName)
	data, _ := os.ReadFile(path) // without it, the copies compare digests
	// The next write makes the saved table wrong.
	err = errors.Join(os.RemoveAll(path), disk.SyncDir(d.Dir))
	if started = !t.belongsTo(s.Led); started && err == nil {
		err = d.update(func(s *stored) { s.Local = s.Start(rand.Uint64()) })
	}
	if started && err == nil { // discards the table and the held writes of the last run
		err = errors.Join(t.memory.Truncate(0), t.resize(s.Size))
	}
	if err != nil {
		t.close()
		return nil, false, err
	}
	if started {
		data, ok := unseal(data)
		saved := table{mapped: data}
		intact := ok && len(data) == len(t.mapped)
		if intact && saved.belongsTo(s.Led) && saved.get(wordModified) == modified(d.Options) {
			// A clone of the card has this table too, so the run cannot simply continue.
			copy(t.mapped[8:], data[8:])
			t.put(wordResumed, 1)
			parent = chain.Stamp{Run: saved.get(wordRun), Seq: saved.get(wordSeq)}
		}
		t.put(wordEpoch, s.Led)
		t.put(wordRun, d.snapshot().Run())
		t.put(wordParentRun, parent.Run)
		t.put(wordParentSeq, parent.Seq)
	}
	// A copy may have the last write although the image lacks it, so its chunks count as written again.
	seq := t.get(wordSeq)
	for word := wordChunks; !started && word < len(t.mapped)/8; word++ {
		if t.get(word) >= seq {
			t.put(word, seq+1)
		}
	}
	t.put(wordSeq, seq+1)
	t.put(wordMagic, tableMagic)
	return t, started, nil
}

func (t *table) belongsTo(epoch uint64) bool {
	return (t.get(wordMagic) == tableMagic || t.get(wordMagic) == format2Magic) && t.get(wordEpoch) == epoch
}

// save lets the next run use the table after a reboot. The image must be synced.
func (t *table) save(o Options) error {
	t.put(wordModified, modified(o))
	return disk.WriteFile(filepath.Join(o.Dir, tableName), seal(t.mapped))
}

// modified returns the image's modification time, which shows whether anything else has written to it.
func modified(o Options) uint64 {
	info, err := os.Stat(filepath.Join(o.Dir, imageName))
	if err != nil {
		return 0
	}
	return uint64(info.ModTime().UnixNano())
}

// endRun makes the next writer start a new run. It may be called while the table is in use.
func endRun(memory *os.File) {
	_, _ = memory.WriteAt(make([]byte, 8), 8*wordMagic) // memory that is already allocated cannot fail
}
