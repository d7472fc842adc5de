package outbox

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
)

// quickDisk does not wait for the card.
type quickDisk struct{ machineDisk }

func (quickDisk) WriteAt(f *os.File, data []byte, at int64) error {
	_, err := f.WriteAt(data, at)
	return err
}

func (quickDisk) Replace(path string, data []byte) error {
	next := filepath.Join(filepath.Dir(path), ".next")
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return err
	}
	return os.Rename(next, path)
}

// faultyDisk fails on demand and counts its operations.
type faultyDisk struct {
	quickDisk
	writes, replaces atomic.Int64
	mu               sync.Mutex
	fail             error
	// half: a failed write leaves its first half.
	half bool
	// worn: the card cannot read these bytes of a file any more.
	worn map[string][2]int
}

func (d *faultyDisk) ReadAt(f *os.File, data []byte, at int64) (int, error) {
	d.mu.Lock()
	place, worn := d.worn[f.Name()]
	d.mu.Unlock()
	if worn && int(at) < place[1] && int(at)+len(data) > place[0] {
		return 0, &os.PathError{Op: "read", Path: f.Name(), Err: syscall.EIO}
	}
	return d.quickDisk.ReadAt(f, data, at)
}

func (d *faultyDisk) wear(path string, from, to int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.worn = map[string][2]int{path: {from, to}}
}

func (d *faultyDisk) set(fail error, half bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fail, d.half = fail, half
}

func (d *faultyDisk) WriteAt(f *os.File, data []byte, at int64) error {
	d.writes.Add(1)
	d.mu.Lock()
	fail, half := d.fail, d.half
	d.mu.Unlock()
	if fail == nil {
		return d.quickDisk.WriteAt(f, data, at)
	}
	if half {
		return errors.Join(fail, d.quickDisk.WriteAt(f, data[:len(data)/2], at))
	}
	return fail
}

func (d *faultyDisk) Replace(path string, data []byte) error {
	d.replaces.Add(1)
	d.mu.Lock()
	fail := d.fail
	d.mu.Unlock()
	if fail != nil {
		return fail
	}
	d.wear("", 0, 0) // what is written is elsewhere on the card
	return d.quickDisk.Replace(path, data)
}
