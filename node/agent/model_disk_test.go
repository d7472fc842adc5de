package agent

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing/synctest"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/runtest"
)

// die ends the daemon at this moment. What it would have written from here on may be
// on the disk up to any byte, or not at all, as torn says.
func (w *modelWorld) die(torn bool) {
	synctest.Wait()
	disk := w.read()
	close(w.run.gone)
	w.run.cancel()
	<-w.run.ended
	w.run = nil
	w.lasted()
	after := w.read()
	runtest.OK(w.t, os.RemoveAll(w.dir))
	for path, data := range disk {
		if later := after[path]; torn && strings.HasSuffix(path, ".log") && len(later) == len(data) {
			w.tear(data, later)
		}
		if torn && filepath.Base(path) == planName && w.rng.IntN(4) == 0 {
			w.note("the newest kept plan is damaged")
			data[w.rng.IntN(len(data))] ^= 1 << w.rng.IntN(8)
			w.damaged = true
			_, w.fallback = disk[path+".prev"]
		}
		runtest.OK(w.t, os.MkdirAll(filepath.Dir(path), 0o700))
		runtest.OK(w.t, os.WriteFile(path, data, 0o600))
	}
}

// tear puts a part of what was being written into data: up to a byte, or some of the
// disk's sectors.
func (w *modelWorld) tear(data, later []byte) {
	from := len(data)
	for n := range data {
		if data[n] != later[n] {
			from = n
			break
		}
	}
	end := len(strings.TrimRight(string(later), "\x00"))
	if from >= end {
		return
	}
	upTo, sectors := from+w.rng.IntN(end-from+1), w.rng.IntN(2) == 0
	w.note("torn: %d of %d bytes, by sectors %v", upTo-from, end-from, sectors)
	for at := from; at < end; {
		next := min(end, (at/512+1)*512)
		switch {
		case sectors && w.rng.IntN(2) == 0:
			copy(data[at:next], later[at:next])
		case !sectors && at < upTo:
			copy(data[at:min(next, upTo)], later[at:min(next, upTo)])
		}
		at = next
	}
}

func (w *modelWorld) read() map[string][]byte {
	files := map[string][]byte{}
	err := filepath.WalkDir(w.dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		files[path], err = os.ReadFile(path)
		return err
	})
	runtest.OK(w.t, err)
	return files
}

// crowd fills the disk of the node's own files, or frees it.
func (w *modelWorld) crowd(full bool) {
	w.note("the disk is full: %v", full)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.full = full
	w.alone.crowded = w.alone.crowded || full
}

// room is what the disk says of a new file.
func (w *modelWorld) room() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.full {
		return &fs.PathError{Op: "write", Path: w.dir, Err: unix.ENOSPC}
	}
	return nil
}

// keepStops is after each attempt of the node to keep what was stopped on the machine
// itself: a full disk takes only that nothing is. The caller holds mu.
func (w *modelWorld) keepStops() {
	if !w.full || len(w.stops) == 0 {
		w.keptStops = maps.Clone(w.stops)
	}
}
