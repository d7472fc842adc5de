package monitor

import (
	"errors"
	"time"

	"piccolo.io/piccolo/gossip"
)

const (
	// recoveryTime is how long after its return a node may still be working off a backlog.
	recoveryTime = 5 * time.Second
	// recoverySilence is how long a node may fail its checks during that time.
	recoverySilence = 3 * time.Second
)

// recovery keeps a slow node that has just returned from flapping between Ready and NotReady.
type recovery struct {
	until time.Time
	// silent is the start of the current run of failed checks, or zero.
	silent time.Time
	// exited means that the node was lost because its daemon had exited, as in an upgrade.
	exited bool
}

// returned returns the state of a lost node that responds again.
func (r recovery) returned(now time.Time) recovery {
	return recovery{until: now.Add(recoveryTime), exited: r.exited}
}

// failed returns the state after a failed check, and whether the failure is excused. Each excused
// failure extends the recovery.
func (r recovery) failed(now time.Time, cause error) (_ recovery, excused bool) {
	if errors.Is(cause, gossip.ErrRefused) {
		return recovery{exited: true}, false
	}
	// A daemon that is starting may stall, but that does not silence the kernel. So this is a new fault, such as a
	// power cut, and waiting would only delay the failover.
	if r.exited && !errors.Is(cause, gossip.ErrHostUp) {
		return recovery{}, false
	}
	if r.silent.IsZero() {
		r.silent = now
	}
	if now.After(r.until) || now.Sub(r.silent) >= recoverySilence {
		return recovery{}, false
	}
	r.until = now.Add(recoveryTime)
	return r, true
}

// excuses records a failed check of a node, and reports whether the node gets more time.
func (mo *monitor) excuses(id string, cause error) (excused bool) {
	mo.mu.Lock()
	defer mo.mu.Unlock()
	mo.recovering[id], excused = mo.recovering[id].failed(time.Now(), cause)
	return excused
}

// answered records a response from a node.
func (mo *monitor) answered(id string) {
	mo.mu.Lock()
	defer mo.mu.Unlock()
	r := mo.recovering[id]
	r.silent = time.Time{}
	mo.recovering[id] = r
}
