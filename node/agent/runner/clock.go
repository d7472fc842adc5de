package runner

import (
	"time"

	"piccolo.io/piccolo/node/host/machine"
)

// Clock is a monotonic clock with an arbitrary origin that keeps counting while the machine is suspended.
type Clock interface {
	Now() time.Duration
	// Alarm returns a new alarm on this clock.
	Alarm() (Alarm, error)
}

// Alarm is a resettable one-shot timer.
type Alarm interface {
	// Set schedules the alarm, or disables it if at is 0. A time in the past fires immediately.
	Set(at time.Duration)
	C() <-chan struct{}
	Close()
}

// bootClock uses CLOCK_BOOTTIME, because Go's timers stop while the machine is suspended.
type bootClock struct{}

// MachineClock returns a Clock based on CLOCK_BOOTTIME.
func MachineClock() Clock { return bootClock{} }

func (bootClock) Now() time.Duration { return machine.Uptime() }
