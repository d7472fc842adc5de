package daemon

import (
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

// minClockStep is how far a clock must deviate from the elapsed time to count as having been set.
const minClockStep = 5 * time.Second

// clockReading is the state of a node's clocks at one moment.
type clockReading struct {
	// uptime is monotonic. system and node are wall times without a monotonic reading.
	uptime time.Duration
	system time.Time
	// node is the time by which this node acts. It follows a step of the system clock only once a master confirms it.
	node     time.Time
	believed bool
}

// steppedSince reports whether a deadline that was computed at the earlier reading may be wrong now.
func (r clockReading) steppedSince(earlier clockReading) bool {
	elapsed := r.uptime - earlier.uptime
	systemStep := r.system.Sub(earlier.system.Add(elapsed)).Abs()
	nodeStep := r.node.Sub(earlier.node.Add(elapsed)).Abs()
	becameBelieved := r.believed && !earlier.believed
	return max(systemStep, nodeStep) >= minClockStep || becameBelieved
}

// clockWatch detects steps between consecutive readings. It is safe for concurrent use.
type clockWatch struct {
	mu      sync.Mutex
	last    clockReading
	stepped chan struct{}
}

func newClockWatch(first clockReading) *clockWatch {
	return &clockWatch{last: first, stepped: make(chan struct{})}
}

// nextStep returns a channel that is closed at the next step.
func (w *clockWatch) nextStep() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.stepped
}

// record stores a reading, and reports whether a clock has stepped since the previous one.
func (w *clockWatch) record(r clockReading) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	stepped := r.steppedSince(w.last)
	w.last = r
	if stepped {
		close(w.stepped)
		w.stepped = make(chan struct{})
	}
	return stepped
}

func (d *daemon) readClocks() clockReading {
	return clockReading{
		uptime:   time.Since(d.started),
		system:   time.Now().Round(0),
		node:     d.clock.Now(),
		believed: d.clock.Believed(),
	}
}

// checkClock wakes the components that wait for a time of day if a clock has stepped, because their timers count only
// elapsed time. No single event reports a step: the node's time also depends on its masters and on the kernel's
// synchronization. The check runs with the liveness probe, so it adds no wake-up.
func (d *daemon) checkClock() {
	reading := d.readClocks()
	if !d.clockWatch.record(reading) {
		return
	}
	// Peers check certificates by their clocks, so renewal cannot wait until this one is believed.
	d.renewer.ClockStepped()
	d.agent.Retry()
	if !reading.believed {
		return
	}
	wake.Up(d.features.Changed)
	d.images.Wake()
	if d.master != nil {
		d.master.ClockStepped()
	}
}
