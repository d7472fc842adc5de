package runner

import (
	"time"

	"piccolo.io/piccolo/node/host/machine"
)

// Clock counts from a moment that does not matter, never jumps, and goes on
// while the machine is suspended.
type Clock interface {
	Now() time.Duration
	// Alarm makes an alarm by this clock.
	Alarm() (Alarm, error)
}

// Alarm rings once at a time.
type Alarm interface {
	// Set sets when it rings; 0 is never. One that has passed rings at once.
	Set(at time.Duration)
	C() <-chan struct{}
	Close()
}

// bootClock is CLOCK_BOOTTIME. Go's own timers stand still while the machine is
// suspended.
type bootClock struct{}

// MachineClock is CLOCK_BOOTTIME.
func MachineClock() Clock { return bootClock{} }

func (bootClock) Now() time.Duration { return machine.Uptime() }
