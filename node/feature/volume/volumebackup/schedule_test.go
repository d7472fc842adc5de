package volumebackup

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestBackupWaitsForIntervalBackoffAndSettling(t *testing.T) {
	const every = 24 * time.Hour
	now := time.Now()
	for name, c := range map[string]struct {
		stop, repeat, justAppeared bool
		failures                   int
		// age is that of the last backup.
		age, want time.Duration
	}{
		"recent backup":           {age: time.Hour, want: 23 * time.Hour},
		"interval has passed":     {age: every, want: 0},
		"new data":                {age: every, justAppeared: true, want: settle},
		"repeat":                  {age: every, justAppeared: true, repeat: true, want: 0},
		"repeat with stop":        {age: every, justAppeared: true, repeat: true, stop: true, want: settle},
		"one failure":             {failures: 1, want: time.Minute},
		"many failures":           {failures: 100, want: 64 * time.Minute},
		"one failure with stop":   {failures: 1, stop: true, want: 4 * time.Minute},
		"many failures with stop": {failures: 100, stop: true, want: every},
	} {
		db := task{name: "shop/db", BackupPolicy: workload.BackupPolicy{Every: topology.Duration(every), Stop: c.stop}}
		st := state{listed: true, current: now.Add(-c.age), repeat: c.repeat, failures: c.failures, failed: now}
		if c.justAppeared {
			st.since = now
		}
		if got := st.untilDue(db, now); got != c.want {
			t.Errorf("%s: wait = %s, want %s", name, got, c.want)
		}
	}
}
