package monitor

import (
	"context"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// pulseEvery is how often this master looks whether it runs at all.
	pulseEvery = time.Second
	// pulseLate is how late that look may be before the master takes itself for
	// one that was stopped. A busy board is late by less.
	pulseLate = time.Second
)

// suspendDetector notices when this master was stopped as a whole, for however long, be it
// with its machine, which was suspended: what runs out meanwhile says nothing of the
// others, who could not reach it.
type suspendDetector struct {
	up func() time.Duration // machine.Uptime: Go's time stands still in a suspended machine

	mu   sync.Mutex
	last time.Duration // by up
	// woke is when the time of all others began again, and stopped when this master
	// noticed last that it had been stopped.
	woke, stopped time.Time
}

func newSuspendDetector(up func() time.Duration) *suspendDetector {
	return &suspendDetector{up: up, last: up()}
}

// begin is a wake: a store that was restored has nobody's lease, and nodes need time to
// find a master at another address.
func (p *suspendDetector) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last, p.woke = p.up(), time.Now()
}

// run beats until ctx ends.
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
		if !p.woke.IsZero() { // else it only has not begun to beat
			p.stopped = now
		}
		p.woke = now
	}
	p.last = up
}

// graceLeft is how long is left of a time that starts over for everybody when this
// master starts or wakes.
func (p *suspendDetector) graceLeft(d time.Duration) time.Duration {
	p.check() // it may have woken just now
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.woke.IsZero() {
		return 0
	}
	return max(0, d-time.Since(p.woke))
}

// Stopped is when this master noticed last that it had been stopped as a whole,
// for two seconds or longer. Zero: never since it serves.
func (m *Manager) Stopped() time.Time {
	m.suspend.check() // it may have woken just now
	m.suspend.mu.Lock()
	defer m.suspend.mu.Unlock()
	return m.suspend.stopped
}
