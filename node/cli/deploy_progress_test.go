package cli

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/pulls"
	"piccolo.io/piccolo/node/workload"
)

func TestPipedProgressPrintsOnlyChanges(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	p := newApp(Streams{Err: &out}, Environment{}).apps.NewRolloutProgress()
	status := workload.AppStatus{Name: "shop", Revision: 2, Services: []workload.ServiceStatus{{Name: "db", Wanted: 1}, {Name: "front", Wanted: 2}}}
	step := func(db, first, second workload.InstanceState) {
		p.Update(status, []workload.InstanceStatus{
			{Service: "db", Revision: 1, NodeName: "a", State: workload.StateHealthy},
			{Service: "db", Revision: 2, Node: "a", NodeName: "a", State: db},
			{Service: "front", Slot: "1", Revision: 2, NodeName: "b", State: first},
			{Service: "front", Slot: "2", Revision: 2, NodeName: "c", State: second},
		})
	}
	step(workload.StatePending, workload.StatePending, workload.StatePending)
	p.Pulls = []pulls.Pull{{Node: "a", Bytes: 3 << 20}}
	step(workload.StatePulling, workload.StateHealthy, workload.StateBackOff)
	step(workload.StateHealthy, workload.StateHealthy, workload.StateBackOff)
	step(workload.StateHealthy, workload.StateHealthy, workload.StateHealthy)
	const want = `db     0/1  Pulling on a (3.0 MiB)
front  1/2  BackOff on c
db     1/1  Healthy on a
front  2/2  Healthy on b, c
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
