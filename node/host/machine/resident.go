package machine

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/shirou/gopsutil/v3/mem"
)

const (
	// program is this process's binary, even after an upgrade has replaced the file.
	program = "/proc/self/exe"
	// evictionCheck is the polling interval. The kernel does not announce evictions.
	evictionCheck = 10 * time.Second
	// pinTime is how long files stay pinned after an eviction.
	pinTime = time.Hour
	// ample is the available memory from which evictions are so rare that reading the files again is enough.
	ample = 1 << 30
	// maxPinned limits the pinned bytes, which count toward the daemon's MemoryMax.
	maxPinned = 96 << 20
	// Pinning leaves pinReserve bytes available, and ends below unpinBelow, so that it never causes MemoryPressure.
	pinReserve, unpinBelow = 64 << 20, 48 << 20
)

// KeepResident keeps the program, and the files that it maps, in the page cache until ctx is done. One goroutine that
// waits for a page from a stalled card can block the whole Go runtime, so locking only the pages in use is not enough.
// The files are pinned only on a board with little memory, after the kernel has begun to evict the program.
func KeepResident(ctx context.Context, logger *slog.Logger, mapped ...string) {
	r := resident{paths: append([]string{program}, mapped...), pins: map[string]pin{}}
	defer r.release()
	tick := time.NewTicker(evictionCheck)
	defer tick.Stop()
	warned := false
	for {
		m, err := mem.VirtualMemoryWithContext(ctx)
		if err == nil {
			err = r.check(int64(m.Available))
		}
		if err != nil && !warned {
			warned = true
			logger.Warn("cannot keep the program in memory; the node may seem lost while its card stalls", "error", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

type pin struct {
	file  os.FileInfo
	unpin func()
}

// resident pins paths, in order of priority, after the first one has been evicted.
type resident struct {
	paths []string
	pins  map[string]pin
	until time.Time
	// checked is false at first, when missing pages were never read, rather than evicted.
	checked bool
}

// check pins or releases the files, given the bytes of available memory.
func (r *resident) check(available int64) error {
	first := !r.checked
	r.checked = true
	if len(r.pins) == 0 {
		if cached, err := isCached(r.paths[0]); cached || err != nil {
			return err
		}
		if first || available >= ample {
			for _, path := range r.paths {
				loadFile(path)
			}
			return nil
		}
		r.until = time.Now().Add(pinTime)
	}
	err := r.pinAll(available - pinReserve)
	if available < unpinBelow || !time.Now().Before(r.until) {
		r.release()
	}
	return err
}

// pinAll pins the files that fit into spare bytes, and again those that have grown or were replaced.
func (r *resident) pinAll(spare int64) error {
	var total int64
	for _, path := range r.paths {
		file, err := os.Stat(path)
		if err != nil || file.Size() == 0 { // not created yet
			continue
		}
		total += file.Size()
		old, pinned := r.pins[path]
		if pinned && os.SameFile(old.file, file) && old.file.Size() == file.Size() {
			continue
		}
		if spare -= file.Size(); spare < 0 || total > maxPinned {
			break
		}
		unpin, err := pinFile(path)
		if err != nil {
			return err
		}
		if pinned {
			old.unpin()
		}
		r.pins[path] = pin{file: file, unpin: unpin}
	}
	return nil
}

func (r *resident) release() {
	for _, p := range r.pins {
		p.unpin()
	}
	clear(r.pins)
}
