package placement_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestPostponedUpdateStopsNothing(t *testing.T) {
	s := onDisk(t, shop("v1"))
	home := workload.Home{Node: "n-1", Dir: "/disk", Revision: 1, Postponed: true, Standby: []string{"n-1"}}
	undisturbed := func(want workload.RolloutState) {
		t.Helper()
		s.home(home)
		for range 100 {
			same(t, "moves", len(s.turn().Moves), 0)
		}
		same(t, "serving", s.serving("shop", "db")["v1"], 1)
		same(t, "rollout", state(s, "shop"), want)
	}
	s.deploy(mirrored(shop("typo")))
	undisturbed(workload.RolloutUpdating)
	same(t, "image to pull", s.last.Standby["n-1"][0].Spec.Image, "typo")
	home.Failure = "no such image"
	undisturbed(workload.RolloutRolledBack)
	same(t, "reason", s.rollouts["shop"].Reason, home.Failure)

	s.deploy(mirrored(shop("v2")))
	s.home(workload.Home{Node: "n-1", Dir: "/disk", Revision: 3})
	s.turns(10)
	same(t, "serving", s.serving("shop", "db")["v2"], 1)
}

// A service without a mount can migrate the tables of a database.
func TestOtherServicesWaitForTheSnapshot(t *testing.T) {
	with := func(others ...workload.Service) workload.App {
		return app("shop", append(others, shop("v1").Services...)...)
	}
	s := onDisk(t, with(service("api", "v1", 1)))
	s.deploy(mirrored(with(service("api", "v2", 1), service("migrate", "v2", 1))))
	s.home(workload.Home{Node: "n-1", Dir: "/disk", Revision: 1, Postponed: true})
	for range 100 {
		same(t, "moves", len(s.turn().Moves), 0)
	}
	s.home(workload.Home{Node: "n-1", Dir: "/disk", Revision: 2})
	for range 10 {
		s.turn()
		same(t, "databases", s.serving("shop", "db")["v1"], 1)
	}
	same(t, "rollout", state(s, "shop"), workload.RolloutDone)
}

func TestCreatingADiskIsNoOutage(t *testing.T) {
	s, a := three(), mirrored(shop("v1"))
	s.deploy(a)
	s.turns(2)
	status := workload.Describe(workload.AppRecord{Name: "shop", Revision: 1}, a, s.rollouts["shop"], s.last.Pending)
	same(t, "pending", len(s.last.Pending), 1)
	same(t, "outage", status.Services[0].Down, "")
}

func TestFailedConversionReturnsToTheOriginal(t *testing.T) {
	for _, image := range []string{"v1", "v2"} {
		for _, action := range []workload.FailureAction{workload.FailureRollback, workload.FailurePause, workload.FailureContinue} {
			t.Run(image+" "+string(action), func(t *testing.T) {
				s := three()
				s.deploy(shop("v1"))
				s.turns(10)
				home := workload.Home{Wait: "copying"}
				s.deploy(mirrored(shop(image, func(s *workload.Service) { s.Update.FailureAction = action })))
				s.home(home)
				s.turns(10)
				same(t, "serving during the copy", s.serving("shop", "db")["v1"], 0)

				home.Failure = "no space left"
				s.home(home)
				s.turns(10)
				same(t, "rollout while the service is stopped", state(s, "shop"), workload.RolloutRollingBack)

				s.home(workload.Home{})
				s.turns(10)
				same(t, "rollout", state(s, "shop"), workload.RolloutRolledBack)
				same(t, "reason", s.rollouts["shop"].Reason, home.Failure)
				same(t, "serving", s.serving("shop", "db")["v1"], 1)
			})
		}
	}
}
