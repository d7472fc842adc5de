package master

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/topology"
)

func TestLastingConditionsRaiseAlerts(t *testing.T) {
	t.Parallel()
	now := time.Now()
	well, lost := topology.Node{Status: topology.StatusReady}, topology.Node{Status: topology.StatusNotReady, Reasons: topology.Reasons{topology.ReasonUnreachable}}
	held := func(age time.Duration, revision int64) []backuprecord.HeldBackup {
		return []backuprecord.HeldBackup{{Held: backuprecord.Held{Time: now.Add(-age), Revision: revision}}}
	}
	const old = "no sub holds a backup from the last two days"
	for name, x := range map[string]struct {
		got  []condition
		want string
	}{
		"three masters":          {missingMasters([]topology.Node{well, well, well}, topology.Config{Masters: 3}), ""},
		"one is lost":            {missingMasters([]topology.Node{well, lost, well}, topology.Config{}), "the cluster has 2 of its 3 masters"},
		"no sub can be a master": {missingMasters([]topology.Node{well}, topology.Config{Masters: 3}), "the cluster has 1 of its 3 masters"},
		"a backup of yesterday":  {oldBackups(held(24*time.Hour, 1), &Snapshot{Revision: 9}, now), ""},
		"nothing has changed":    {oldBackups(held(900*time.Hour, 9), &Snapshot{Revision: 9}, now), ""},
		"an old backup":          {oldBackups(held(49*time.Hour, 1), &Snapshot{Revision: 9}, now), old},
		"no backup":              {oldBackups(nil, nil, now), old},
	} {
		got := ""
		for _, c := range x.got {
			got += c.Message
		}
		if got != x.want {
			t.Errorf("%s: %q, want %q", name, got, x.want)
		}
	}

	o, holds := &leaderTerm{}, oldBackups(nil, nil, now)
	if due, next := o.dueAlerts(holds, nil, now); len(due) != 0 || next != backupTimeout {
		t.Errorf("at first: %v, again in %s", due, next)
	}
	if due, _ := o.dueAlerts(holds, nil, now.Add(backupTimeout)); len(due) != 1 {
		t.Errorf("after its time: %v", due)
	}
	if due, _ := new(leaderTerm).dueAlerts(holds, map[string]workload.Alert{backupOld: holds[0].Alert}, now); len(due) != 1 {
		t.Error("a new leader calls it over")
	}
	due := failedUpdates([]workload.AppStatus{{Name: "a", State: workload.AppRunning}, {Name: "shop", Revision: 4, State: workload.AppRolledBack}})
	if len(due) != 1 || due[0].App != "shop" || due[0].Message != "the update of app shop to revision 4 was rolled back" {
		t.Errorf("failedUpdates = %+v, want one alert for the rollback of shop", due)
	}
	for state, want := range map[workload.AppState]int{workload.AppRollingBack: 1, workload.AppDegraded: 1, workload.AppStopped: 0} {
		due := failedUpdates([]workload.AppStatus{{Name: "shop", State: state, LostRestrictions: []string{"it is open"}}})
		if len(due) != want || want > 0 && due[0].Kind != restrictionLost {
			t.Errorf("failedUpdates in state %s = %+v, want %d alerts of kind %s", state, due, want, restrictionLost)
		}
	}
}
