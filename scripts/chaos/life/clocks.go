package life

import (
	"fmt"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// monthsOff is longer than a node's certificate is valid.
const monthsOff = 120 * 24 * time.Hour

// correctClocks does what a time server does to boards without a clock battery that were off for months. All
// certificates expire at once, and the nodes must renew them before they can connect again.
func (u *user) correctClocks() {
	u.alerting.Store(true)
	u.begin("correct all clocks")
	corrected := time.Now().Add(monthsOff).Round(0)
	require(harness, u.site.StepClocks(monthsOff))
	require(operationEnd, poll(u.ctx, settleLimit, "all nodes reconnect after the clock step", func() error {
		for _, n := range read[[]topology.Node](u.world, "nodes") {
			if n.LastHeartbeat.Before(corrected.Add(Disconnection)) {
				return fmt.Errorf("the last heartbeat of %s was at %s", n.Name, n.LastHeartbeat)
			}
		}
		return nil
	}))
	u.nodesReady()
}

// Disconnection is the time without a network after which no connection from before a clock step is left.
const Disconnection = 20 * time.Second

// StepClocks affects only the running daemons, and not the laptop, so nothing can follow it in a lab.
func (s labSite) StepClocks(by time.Duration) error {
	for _, board := range s.boards() {
		require(harness, s.Lab.Do(s.ctx, "unplug", board.Name))
		require(harness, lab.StepClock(must(board.Daemon()), by))
	}
	err := lab.Sleep(s.ctx, Disconnection)
	for _, board := range s.boards() {
		require(harness, s.Lab.Do(s.ctx, "plug", board.Name))
	}
	return err
}
