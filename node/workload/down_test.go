package workload_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestOutageNamesItsCause(t *testing.T) {
	type instances = []workload.InstanceStatus
	on := func(board string, state workload.InstanceState, reason string) workload.InstanceStatus {
		return workload.InstanceStatus{Service: "db", Slot: "1", Node: board, NodeName: board, State: state, Reason: reason}
	}
	plain := workload.Service{Name: "db", Mode: workload.ModeReplicated, Replicas: 1}
	stateful, pinned, none := plain, plain, plain
	stateful.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "pgdata"}}
	project := stateful
	project.Spec.Mounts = []workload.Mount{stateful.Spec.Mounts[0], {Type: workload.MountBind, Source: workload.OwnPath("iot", "conf")}}
	pinned.Placement.Node, none.Replicas = "board3", 0
	lost, starting := on("board3", workload.StateLost, ""), on("board1", workload.StateStarting, "")
	nowhere, completed := on("", workload.StatePending, "board1: has no /dev/ttyUSB0"), lost
	completed.Completed = true
	paused := on("board1", workload.StateUnhealthy, "paused")
	paused.ReasonCode = workload.ReasonImpaired
	for name, c := range map[string]struct {
		service   workload.Service
		instances instances
		updating  bool
		want      string
	}{
		"volume":            {stateful, instances{lost}, false, "iot/db is down and cannot move: its volume pgdata is on board3, which is lost"},
		"project directory": {project, instances{lost}, false, "iot/db is down and cannot move: its volumes pgdata, conf are on board3, which is lost"},
		"during an update":  {stateful, instances{lost}, true, "iot/db is down and cannot move: its volume pgdata is on board3, which is lost"},
		"maintenance": {stateful, instances{on("board3", workload.StateStopped, workload.StoppedInMaintenance)}, false,
			"iot/db is down and cannot move: its volume pgdata is on board3, which is in maintenance"},
		"deployed in maintenance": {stateful, instances{on("board3", workload.StateStopped, workload.StoppedInMaintenance), on("board3", workload.StatePending, "")}, false,
			"iot/db is down and cannot move: its volume pgdata is on board3, which is in maintenance"},
		"replaced in maintenance": {stateful, instances{on("board3", workload.StateStopped, workload.StoppedInMaintenance), on("board3", workload.StateStopping, "")}, false,
			"iot/db is down and cannot move: its volume pgdata is on board3, which is in maintenance"},
		"pinned":              {pinned, instances{lost}, false, "iot/db is down and cannot move: it is pinned to board3, which is lost"},
		"no other board":      {plain, instances{lost, nowhere}, false, "iot/db is down and cannot move: board1: has no /dev/ttyUSB0"},
		"not moved yet":       {plain, instances{lost}, false, "iot/db is down: it is on board3, which is lost"},
		"moving":              {plain, instances{lost, starting}, false, "iot/db is down: board3 is lost, and it is starting on board1"},
		"never placed":        {plain, instances{nowhere}, true, "iot/db is down: no node can run it: board1: has no /dev/ttyUSB0"},
		"unhealthy":           {plain, instances{on("board1", workload.StateUnhealthy, workload.CheckFailed(3, "secret"))}, false, "iot/db is down: its health check is failing on board1"},
		"paused":              {plain, instances{paused}, false, "iot/db is down: it is not working on board1: paused"},
		"crashing":            {plain, instances{on("board1", workload.StateBackOff, "attempt 3")}, false, "iot/db is down: it keeps failing on board1"},
		"moved":               {plain, instances{lost, on("board1", workload.StateHealthy, "")}, false, ""},
		"being deployed":      {plain, instances{starting}, true, ""},
		"only the daemon":     {stateful, instances{on("board3", workload.StateLost, workload.DaemonStopped)}, false, ""},
		"a job that was done": {plain, instances{completed}, false, ""},
		"scaled to zero":      {none, instances{lost}, false, ""},
	} {
		rollout := workload.Rollout{Revision: 1, State: workload.RolloutDone}
		if c.updating {
			rollout.State = workload.RolloutUpdating
		}
		st := workload.Describe(workload.AppRecord{Name: "iot", Revision: 1}, workload.App{Name: "iot", Services: []workload.Service{c.service}}, rollout, c.instances)
		same(t, name, strings.Join(workload.Outages(st), "\n"), c.want)
	}
}

// Users see Down if no service is up, while programs still get the released state.
func TestAppIsDownWhenAllServicesAre(t *testing.T) {
	service := func(name string) workload.Service {
		return workload.Service{Name: name, Mode: workload.ModeReplicated, Replicas: 1}
	}
	app := workload.App{Services: []workload.Service{service("db"), service("migrate"), service("web")}}
	describe := func(web workload.InstanceState) workload.AppStatus {
		return workload.Describe(workload.AppRecord{Name: "iot", Revision: 1}, app, workload.Rollout{Revision: 1, State: workload.RolloutDone}, []workload.InstanceStatus{
			{Service: "db", Node: "3", NodeName: "board3", State: workload.StateLost},
			{Service: "migrate", Node: "3", NodeName: "board3", State: workload.StateLost, Completed: true},
			{Service: "web", Node: "1", NodeName: "board1", State: web},
		})
	}
	partly, wholly := describe(workload.StateHealthy), describe(workload.StateBackOff)
	same(t, "partly", partly.Word()+": "+partly.Reason, "Degraded: iot/db is down: it is on board3, which is lost. 2 of 3 instances are ready")
	stuck := workload.AppStatus{Services: []workload.ServiceStatus{{Down: "z/db is down and cannot move: why"}}}
	same(t, "first", workload.Outages(wholly, stuck)[0], stuck.Services[0].Down)
	same(t, "wholly", wholly.Word()+" "+string(wholly.State), "Down Degraded")
}
