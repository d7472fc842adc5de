package update

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const month = 30 * 24 * time.Hour

func TestUpdateAfterClockIsSetBack(t *testing.T) {
	s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate})
	s.Skip(-month)
	s.current = image(2, "linux/amd64")
	s.want("revision 2", 2, 0)
	s.current = image(3, "linux/amd64")
	s.want("revision 3", 3, 0)
}

func TestDeployEndsAnnouncementAfterClockIsSetBack(t *testing.T) {
	s := start(t, workload.Rule{Name: "check", Do: workload.DoCheck})
	s.current = image(2, "linux/amd64")
	s.want("has had a new image", 1, 2)

	s.Skip(-month)
	s.pull(image(3, "linux/amd64"))
	s.Skip(month)
	if got := s.u.alerts(); len(got) > 0 {
		t.Errorf("alerts = %v, want none for an image older than the deployed one", got)
	}
}

func TestWaitRestartsWhenClockIsCorrected(t *testing.T) {
	for name, clockError := range map[string]time.Duration{"ahead": month, "behind": -month} {
		t.Run(name, func(t *testing.T) {
			s := start(t, workload.Rule{Name: "update", Do: workload.DoUpdate, Wait: topology.Duration(time.Hour)})
			s.Skip(clockError)
			s.current = image(2, "linux/amd64")
			s.want("has had a new image", 1, 2)

			s.Skip(-clockError)
			s.want("has had a new image", 1, 2)
			s.Skip(2 * time.Hour)
			s.want("revision 2", 2, 0)
		})
	}
}

func TestPauseBeforeAnotherPull(t *testing.T) {
	v := verdict{tried: time.Now(), misses: 2}
	for elapsed, want := range map[time.Duration]bool{-month: false, 0: true, askEvery: true, 2 * askEvery: false} {
		if got := v.paused(v.tried.Add(elapsed)); got != want {
			t.Errorf("paused after %v = %t, want %t", elapsed, got, want)
		}
	}
}
