package setup

import (
	"testing"
	"time"
)

func TestAdoptClock(t *testing.T) {
	t.Parallel()
	build := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	now := build.AddDate(0, 6, 0)
	for name, c := range map[string]struct{ own, master, want time.Time }{
		"board in 1970":  {time.Unix(0, 0), now, now},
		"board ahead":    {now.Add(time.Hour), now, now},
		"both right":     {now.Add(2 * time.Second), now, time.Time{}},
		"master in 1970": {now, time.Unix(0, 0), time.Time{}},
	} {
		var set time.Time
		o := JoinOptions{Progress: func(string, bool) {}, SetClock: func(t time.Time) error { set = t; return nil }}
		o.BuildTime = build
		if err := o.adoptClock(c.own, c.master); err != nil || !set.Equal(c.want) {
			t.Errorf("%s: set to %v, %v; want %v", name, set, err, c.want)
		}
	}
}
