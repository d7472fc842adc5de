package workload_test

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

func TestVerdictFollowsStateAndRecoveryTime(t *testing.T) {
	type list = []workload.InstanceStatus
	now := time.Now()
	is := func(state workload.InstanceState, age time.Duration, failures int) workload.InstanceStatus {
		return workload.InstanceStatus{App: "shop", Node: "n-1", State: state, Since: now.Add(-age), Failures: failures}
	}
	unplaced, other := workload.InstanceStatus{App: "shop", State: workload.StatePending}, is(workload.StateLost, 0, 0)
	other.App = "other"
	for name, c := range map[string]struct {
		state     workload.AppState
		running   int
		instances list
		want      workload.Verdict
		again     time.Duration
	}{
		"deploying":            {workload.AppDeploying, 1, nil, workload.VerdictPending, 0},
		"rolling back":         {workload.AppRollingBack, 1, nil, workload.VerdictPending, 0},
		"running":              {workload.AppRunning, 2, nil, workload.VerdictSucceeded, 0},
		"stopped":              {workload.AppStopped, 1, nil, workload.VerdictSucceeded, 0},
		"paused":               {workload.AppPaused, 0, nil, workload.VerdictFailed, 0},
		"rolled back":          {workload.AppRolledBack, 1, nil, workload.VerdictRolledBack, 0},
		"rolled back, unwell":  {workload.AppDegraded, 1, list{unplaced}, workload.VerdictRolledBack, 0},
		"node just lost":       {workload.AppDegraded, 2, list{is(workload.StateLost, 5*time.Second, 0), unplaced}, workload.VerdictPending, 15 * time.Second},
		"node lost":            {workload.AppDegraded, 2, list{is(workload.StateLost, time.Hour, 0), is(workload.StateHealthy, 0, 0)}, workload.VerdictDegraded, 0},
		"dependency just back": {workload.AppDegraded, 2, list{is(workload.StateUnhealthy, time.Hour, 0), is(workload.StateHealthy, time.Second, 0)}, workload.VerdictPending, 19 * time.Second},
		"unhealthy":            {workload.AppDegraded, 2, list{is(workload.StateUnhealthy, time.Hour, 0), other}, workload.VerdictDegraded, 0},
		"crash loop":           {workload.AppDegraded, 2, list{is(workload.StateBackOff, 0, 4)}, workload.VerdictDegraded, 0},
	} {
		st := workload.AppStatus{Name: "shop", State: c.state, Revision: 2, Running: c.running}
		if v, again := st.Judge(c.instances, now); v != c.want || again != c.again {
			t.Errorf("%s: got %s and %s, want %s and %s", name, v, again, c.want, c.again)
		}
	}
}
