package daemon

import (
	"testing"
	"time"
)

func TestClockWatchReportsEachStepOnce(t *testing.T) {
	const months = 120 * 24 * time.Hour
	start := time.Date(2027, time.March, 1, 0, 0, 0, 0, time.UTC)
	watch := newClockWatch(clockReading{system: start, node: start, believed: true})
	var uptime time.Duration
	for _, step := range []struct {
		name                     string
		systemOffset, nodeOffset time.Duration
		doubted, want            bool
	}{
		{name: "time passes"},
		{name: "the clock drifts", systemOffset: time.Second, nodeOffset: time.Second},
		{name: "the system clock is set", systemOffset: months, doubted: true, want: true},
		{name: "it stays there", systemOffset: months, doubted: true},
		{name: "the node follows", systemOffset: months, nodeOffset: months, doubted: true, want: true},
		{name: "a time server confirms it", systemOffset: months, nodeOffset: months, want: true},
		{name: "the clock is set back", want: true},
	} {
		uptime += time.Minute
		next := watch.nextStep()
		got := watch.record(clockReading{
			uptime:   uptime,
			system:   start.Add(uptime + step.systemOffset),
			node:     start.Add(uptime + step.nodeOffset),
			believed: !step.doubted,
		})
		notified := false
		select {
		case <-next:
			notified = true
		default:
		}
		if got != step.want || notified != step.want {
			t.Errorf("%s: stepped = %t and notified = %t, want %t", step.name, got, notified, step.want)
		}
	}
}
