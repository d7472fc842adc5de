package storage

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"
)

const (
	// errorsLast is how long I/O errors are reported.
	errorsLast = 24 * time.Hour
	// logValid is how long errors are reported before the log is read again, to see whether they have expired.
	logValid = time.Hour
	// logTimeout limits one reading of the log.
	logTimeout = 10 * time.Second
)

// ioErrors counts the disks' failed reads and writes in the kernel's log. It is safe for concurrent use.
//
// The counter ioerr_cnt in sysfs only shows when to read the log. It counts every command with a nonzero result, which
// udisks and smartd request on purpose whenever they poll a healthy disk.
type ioErrors struct {
	readLog func(context.Context) (string, error)

	mu sync.Mutex
	// counters and failures are those of the last reading, by the name of the whole disk.
	counters, failures map[string]int64
	readAt             time.Time
}

// fill sets the disks' IOErrors. If the log cannot be read, it uses the last reading and returns the error.
func (e *ioErrors) fill(ctx context.Context, disks []NodeDisk) (err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	counters := map[string]int64{}
	for _, d := range disks {
		if d.rejectedCommands > 0 {
			counters[d.wholeDisk] = d.rejectedCommands
		}
	}
	mayHaveExpired := len(e.failures) > 0 && time.Since(e.readAt) >= logValid
	if mayHaveExpired || !maps.Equal(counters, e.counters) {
		err = e.read(ctx, counters)
	}
	for i, d := range disks {
		disks[i].IOErrors = e.failures[d.wholeDisk]
	}
	return err
}

func (e *ioErrors) read(ctx context.Context, counters map[string]int64) error {
	log, err := e.readLog(ctx)
	if err != nil {
		return err
	}
	e.counters = counters
	e.readAt = time.Now()
	e.failures = map[string]int64{}
	for line := range strings.Lines(log) {
		if disk := failedDisk(line); counters[disk] > 0 {
			e.failures[disk]++
		}
	}
	return nil
}

// failedDisk returns the disk that a line of the kernel's blk_print_req_error names, or "". It ignores requests such as
// DISCARD, which healthy USB adapters reject.
func failedDisk(line string) string {
	_, rest, _ := strings.Cut(line, " error, dev ")
	disk, request, _ := strings.Cut(rest, ", sector ")
	for _, op := range []string{"(READ)", "(WRITE)", "(FLUSH)"} {
		if strings.Contains(request, op) {
			return disk
		}
	}
	return ""
}

// kernelErrors returns the kernel's recent errors. It asks the journal, because the daemon's sandbox hides /dev/kmsg.
func kernelErrors(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	since := fmt.Sprintf("--since=-%.0fs", errorsLast.Seconds())
	return run(ctx, "journalctl",
		"--dmesg", "--quiet", "--priority=err", "--output=cat", "--reverse", "--lines=2000", since)
}
