package monitor

import (
	"context"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// pulseEvery is how often this master checks whether it was suspended.
	pulseEvery = time.Second
	// pulseLate is the delay of a check beyond which the master assumes that it was suspended. Load alone causes
	// shorter delays.
	pulseLate = time.Second
)

// suspendDetector detects that this master's process was stopped or its machine suspended. Timeouts that expire during
// such a pause are not evidence against other nodes, which could not reach the master.
type suspendDetector struct {
	up func() time.Duration // machine.Uptime, because Go's monotonic clock stops during suspend

	mu   sync.Mutex
	last time.Duration // value of up at the last check
	// woke is the start of the current grace period, and stopped is when a suspension was last detected.
	woke, stopped time.Time
}

func newSuspendDetector(up func() time.Duration) *suspendDetector {
	return &suspendDetector{up: up, last: up()}
}

// begin starts a grace period, because a restored store has no leases and nodes need time to find a master whose
// address has changed.
func (p *suspendDetector) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = p.up()
	p.woke = time.Now()
}

// run checks periodically until ctx is done.
func (p *suspendDetector) run(ctx context.Context) error {
	for wake.Sleep(ctx, pulseEvery) {
		p.check()
	}
	return nil
}

func (p *suspendDetector) check() {
	p.mu.Lock()
	defer p.mu.Unlock()
	up := p.up()
	if up-p.last > pulseEvery+pulseLate {
		now := time.Now()
		if !p.woke.IsZero() { // otherwise begin has not been called yet
			p.stopped = now
		}
		p.woke = now
	}
	p.last = up
}

// graceLeft returns the remainder of a grace period of length d that restarts whenever this master starts or resumes.
func (p *suspendDetector) graceLeft(d time.Duration) time.Duration {
	p.check() // the master may have just resumed
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.woke.IsZero() {
		return 0
	}
	return max(0, d-time.Since(p.woke))
}

// Stopped returns when this master last detected that it had been suspended for two seconds or more. It returns the
// zero time if that has not happened since Begin.
func (m *Manager) Stopped() time.Time {
	m.suspend.check() // the master may have just resumed
	m.suspend.mu.Lock()
	defer m.suspend.mu.Unlock()
	return m.suspend.stopped
}
