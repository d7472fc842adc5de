package runner

import (
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
)

// Alarm returns an alarm based on timerfd_create(2).
func (bootClock) Alarm() (Alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("create timer: %w", err)
	}
	a := &bootAlarm{fd: fd, file: os.NewFile(uintptr(fd), "timerfd"), c: make(chan struct{}, 1)}
	a.reader.Go(a.read)
	return a, nil
}

type bootAlarm struct {
	fd     int
	file   *os.File
	c      chan struct{}
	reader sync.WaitGroup
}

func (a *bootAlarm) read() {
	count := make([]byte, 8)
	for {
		if _, err := a.file.Read(count); err != nil {
			return
		}
		wake.Up(a.c)
	}
}

func (a *bootAlarm) Set(at time.Duration) {
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	if err := unix.TimerfdSettime(a.fd, unix.TFD_TIMER_ABSTIME, &spec, nil); err != nil {
		panic(fmt.Sprintf("set a timer to %s: %v", at, err)) // the arguments are always valid
	}
}

func (a *bootAlarm) C() <-chan struct{} { return a.c }

func (a *bootAlarm) Close() {
	a.file.Close()
	a.reader.Wait()
}
