package placement

import (
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Board is a node as the scheduler sees it.
type Board struct {
	Node topology.Node
	// Reported: there is a report of it, from which Statuses (by instance),
	// Devices (paths below /dev), Volumes and Networks (Podman's names) are. An older
	// node tells no networks.
	Reported bool
	Statuses map[string]workload.InstanceStatus
	Devices  []string
	Volumes  []string
	Networks []string
	// Assigned is the node's plan as it stands.
	Assigned []workload.Instance
	// Lost: the node is Unreachable, or its heartbeats are missed, for LostFor as
	// the leader counts it. Released: it holds no lease any more, and the time in
	// which it must have stopped its exclusive instances has passed as well.
	Lost     bool
	LostFor  time.Duration
	Released bool
	// Answering has the ids of instances that still answer although the node is lost,
	// because only its daemon was stopped.
	Answering map[string]bool
	// Returning is how long the node may still take to report again since it has come back;
	// until then Statuses may be from before. 0 for others.
	Returning time.Duration
}

// Target is an app as the scheduler sees it.
type Target struct {
	Record workload.AppRecord
	// Wanted is the revision of the record; Good is the one that Rollout.Good
	// names, nil for none.
	Wanted workload.App
	Good   *workload.App
	// Rollout as it was written last; its Revision is 0 for a new app.
	Rollout workload.Rollout
}

// Situation is all that a schedule depends on.
type Situation struct {
	// Now is for the times of records; Elapsed is the leader's own clock, which
	// never jumps, and since when it counts the instances: see Progress.
	Now     time.Time
	Elapsed time.Duration
	Targets []Target
	Boards  []Board
	// Left is what apps had on nodes that were removed, and still miss.
	Left []workload.LeftData
	// Progress is what the last schedule of this leader remembered.
	Progress Progress
}

// Progress is what a leader remembers between two schedules, beside what is
// stored: since when (in Elapsed) each instance, by node and id, has been good,
// when each service's last batch began, and since when each instance that is not
// good yet has been tried, pulling and waiting not counted, and each slot has been
// without room. A new leader starts with none.
type Progress struct {
	Good   map[string]time.Duration
	Batch  map[string]time.Duration
	Trying map[string]time.Duration
	// Seen is when the present run of a container was first seen, for the slots that
	// have, or may get, a second copy.
	Seen map[string]time.Duration
}

// Schedule is what is to be written.
type Schedule struct {
	// Plans has the instances of each node, by its id, ordered by their ids.
	Plans map[string][]workload.Instance
	// Rollouts by app, those that differ from before and those that do not.
	Rollouts map[string]workload.Rollout
	// Pending are the instances that fit nowhere, with the reason per node.
	Pending []workload.InstanceStatus
	// Moves are told to people: what was placed, taken away or moved, and why.
	Moves []Move
	// Progress is for the next Situation. Again is when the schedule may change
	// though nothing else does; 0 for never.
	Progress Progress
	Again    time.Duration
}

// Move is one change of the schedule.
type Move struct {
	App      string `json:"app"`
	Instance string `json:"instance"`
	// From and To are node ids, empty for nowhere, and equal where the instance
	// takes the place of another one of its slot.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// FromName and ToName are what the nodes are called; whoever answers people
	// sets them.
	FromName string `json:"from_name,omitempty"`
	ToName   string `json:"to_name,omitempty"`
	Why      string `json:"why"`
}
