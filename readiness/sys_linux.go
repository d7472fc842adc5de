package readiness

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ClockSynced reports whether the kernel clock is synchronized with a time server. It does not modify the clock.
func ClockSynced() (bool, error) {
	state, err := unix.Adjtimex(&unix.Timex{})
	return err == nil && state != unix.TIME_ERROR, err
}

func mountedReadOnly(path string) (bool, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return false, err
	}
	return int64(s.Flags)&unix.ST_RDONLY != 0, nil
}

// awaitContent waits until a sysfs file has the wanted content. It rereads the file whenever the kernel signals
// POLLPRI.
func awaitContent(ctx context.Context, path string, wanted func(string) bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	ended, end, err := os.Pipe()
	if err != nil {
		return err
	}
	defer ended.Close()
	defer end.Close()
	defer context.AfterFunc(ctx, func() { end.Close() })()

	events := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLPRI}, {Fd: int32(ended.Fd()), Events: unix.POLLIN}}
	content := make([]byte, 256)
	for ctx.Err() == nil {
		n, err := f.ReadAt(content, 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if wanted(string(content[:n])) {
			return nil
		}
		if _, err := unix.Poll(events, -1); err != nil && !errors.Is(err, unix.EINTR) {
			return err
		}
	}
	return ctx.Err()
}
