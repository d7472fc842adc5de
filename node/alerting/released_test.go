package alerting

import (
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// The released fields of the aliased types, and the functions that use them, must keep compiling. scripts/apidiff
// cannot check them, because it does not follow an alias into another package.
var (
	_ func([]topology.Node, []workload.AppStatus, []workload.InstanceStatus, map[string]workload.ContainerStats) Facts = FactsOf

	_ func(*Evaluator, Facts, []workload.Alert, time.Time) []workload.Alert = (*Evaluator).Evaluate

	_ = Facts{
		Nodes: []Node{{
			Name: "", Role: "", Status: "", Labels: map[string]string{}, Lost: false,
			CPU: 0.5, Load: 0.5, Memory: 0.5, MemoryAvailable: 0.5, Disk: 0.5, Temperature: 0.5, Flash: 0.5,
		}},
		Apps:      []App{{Name: "", State: "", Wanted: 0, Good: 0}},
		Instances: []Instance{{App: "", Service: "", Node: "", State: "", Restarts: 0, Failures: 0, CPU: 0.5, Memory: 0.5}},
	}
)
