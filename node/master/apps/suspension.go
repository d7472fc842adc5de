package apps

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
)

// Suspension describes a planned outage of the whole cluster. While it is active, the absence of a node is no fault:
// nothing fails over, no update fails, no master is replaced, and no new alert is raised.
type Suspension struct {
	Stage Stage
	// Away lists the IDs of the nodes that have not returned yet. Their records and reports date from before the
	// outage, so they may not even show them as lost.
	Away []string
	// Idle has the nodes whose containers have all stopped. It maps a node's ID to the boot in which that is so.
	Idle map[string]string
}

// Stage is a part of a Suspension.
type Stage int

const (
	// NotSuspended is the stage of a cluster in normal operation.
	NotSuspended Stage = iota
	// Stopping means that the nodes are on and stop their containers, and PoweringOff that they are going away.
	Stopping
	PoweringOff
	// Returning means that the masters are back, and wait for the other nodes and the services.
	Returning
)

// Active reports whether the cluster is suspended.
func (s Suspension) Active() bool { return s.Stage != NotSuspended }

// GoingDown reports whether the cluster is on its way into the outage.
func (s Suspension) GoingDown() bool { return s.Stage == Stopping || s.Stage == PoweringOff }

// decide returns the next schedule. While the cluster goes down, the plans keep their instances, because each node
// starts from its last plan when it boots.
func (m *Manager) decide(s placement.Situation) placement.Schedule {
	if !m.Hooks.Suspension().GoingDown() {
		return s.Schedule()
	}
	kept := placement.Schedule{Plans: map[string][]workload.Instance{}, Standby: map[string][]workload.Instance{}}
	for _, b := range s.Boards {
		plan, _ := m.opts.Plans.Get(b.Node.ID)
		kept.Plans[b.Node.ID] = slices.Clone(b.Assigned)
		kept.Standby[b.Node.ID] = plan.Value.Standby
	}
	return kept
}
