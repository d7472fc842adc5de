package main

import (
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// callTime bounds one call of the API: what has no answer by then has an unknown
// outcome.
const callTime = 4 * time.Second

// board is one host of the lab.
type board struct {
	*lab.Host
	master bool

	// starting is locked while a daemon is started; held, under it, is set while a
	// fault keeps it from being so.
	starting sync.Mutex
	held     bool

	// filled and freed count how often the disk was filled and freed. recovered is the value that freed had when the
	// latest live read began. A master may be running without its store only while filled is greater than recovered.
	filled, freed, recovered atomic.Int64
}

// hold keeps the daemon from being started, until the end of a fault.
func (b *board) hold() {
	b.starting.Lock()
	defer b.starting.Unlock()
	b.held = true
}

// ended reports whether the board is on and its daemon is not, though no fault
// keeps it from running.
func (b *board) ended() bool {
	b.starting.Lock()
	held := b.held
	b.starting.Unlock()
	if held {
		return false
	}
	pid, err := b.Daemon()
	return err == nil && pid == 0
}
