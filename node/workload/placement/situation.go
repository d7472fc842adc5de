package placement

import (
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Board is the scheduler's view of a node.
type Board struct {
	Node topology.Node
	// Reported means that the node has sent a report. The report provides Statuses (by instance ID), Devices (paths
	// under /dev, and CDI names), and Volumes and Networks (by Podman's names). No networks means unknown.
	Reported bool
	Statuses map[string]workload.InstanceStatus
	Devices  []string
	Volumes  []string
	Networks []string
	// Shares holds the node's network file systems. Paths is the node's entry in the previous Schedule.Paths.
	Shares workload.Shares
	Paths  []workload.KeptPath
	// Assigned is the node's current plan.
	Assigned []workload.Instance
	// Lost means that the node is Unreachable or has missed its heartbeats, and LostFor is for how long, by the
	// leader's clock. Released means that its lease has expired and the deadline for stopping its exclusive instances
	// has passed.
	Lost     bool
	LostFor  time.Duration
	Released bool
	// Answering holds the IDs of instances that still respond on a lost node, because only its daemon was stopped.
	Answering map[string]bool
	// Returning is positive until a node that has come back has sent a new report, and says when to schedule
	// again. Meanwhile Statuses may be stale. It is 0 for other nodes.
	Returning time.Duration
	// assumedLost means that the node is lost only in a forecast, so no reason may say that it is.
	assumedLost bool
}

// Target is the scheduler's view of an app.
type Target struct {
	Record workload.AppRecord
	// Wanted is the record's revision. Good is the revision named by Rollout.Good, or nil.
	Wanted workload.App
	Good   *workload.App
	// Rollout is the stored rollout. Its Revision is 0 for a new app.
	Rollout workload.Rollout
}

// Standing returns the revision that the app runs or is changing to. After an automatic rollback, that is the good one.
func (t *Target) Standing() *workload.App {
	if t.Good != nil && t.Rollout.WentBack(t.Record) {
		return t.Good
	}
	return &t.Wanted
}

// Situation is the scheduler's complete input.
type Situation struct {
	// Now is the wall-clock time, used for timestamps in records. Elapsed is the leader's monotonic clock, used for the
	// times in Progress.
	Now     time.Time
	Elapsed time.Duration
	Targets []Target
	Boards  []Board
	// Left is the app data that was on removed nodes and is still missing.
	Left []workload.LeftData
	// Homes overrides where data is, by workload.Data.Key.
	Homes map[string]workload.Home
	// Suspended means that the cluster is returning from a shutdown. Lost nodes are then expected back, so their
	// instances are not replaced, and no update fails for lack of them.
	Suspended bool
	// Progress is from this leader's previous schedule.
	Progress Progress
	// hashes is nil unless CachingHashes has set it.
	hashes map[specKey]string
}

// Progress is the state that a leader keeps in memory between schedules. A new leader starts with none. All times are
// on the Elapsed clock.
//
// Good is when each instance, by node and ID, began serving. Batch is when each service's last batch began. Trying is
// when each instance that is not yet good began starting (excluding pulls and dependency waits), and when each slot
// first failed to fit.
type Progress struct {
	Good   map[string]time.Duration
	Batch  map[string]time.Duration
	Trying map[string]time.Duration
	// Seen is when a container's current run was first observed, for slots that have or may get a second copy.
	Seen map[string]time.Duration
	// FailedPulls is when a node was last seen failing to get an image.
	FailedPulls map[string]time.Duration
}

// Schedule is the scheduler's output.
type Schedule struct {
	// Plans holds the instances of each node, by node ID, sorted by instance ID.
	Plans map[string][]workload.Instance
	// Standby holds each node's workload.Plan.Standby.
	Standby map[string][]workload.Instance
	// Paths holds the host paths that have data on each node, by node ID. The caller stores them.
	Paths map[string][]workload.KeptPath
	// Rollouts holds the rollout of each app, whether or not it changed.
	Rollouts map[string]workload.Rollout
	// Pending lists the instances that cannot be placed, with the reason for each node.
	Pending []workload.InstanceStatus
	// Moves describes for the user what was placed, removed or moved, and why.
	Moves []Move
	// Progress is input for the next Situation. Again is the time after which the schedule may change even if nothing
	// else does, or 0 for never.
	Progress Progress
	Again    time.Duration
}

// Move is one change made by a schedule.
type Move struct {
	App      string `json:"app"`
	Instance string `json:"instance"`
	// From and To are node IDs. From is empty for a new instance and To for a removed one. They are equal if the
	// instance replaces another of its slot on the same node.
	From string `json:"from,omitempty"`
	To   string `json:"to,omitempty"`
	// FromName and ToName are the nodes' names. The caller fills them in for display.
	FromName string `json:"from_name,omitempty"`
	ToName   string `json:"to_name,omitempty"`
	Why      string `json:"why"`
}
