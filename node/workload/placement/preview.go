package placement

import (
	"cmp"
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// previewRounds limits the number of schedules in a preview. A move takes up to three. The rest are for instances that
// wait for others to free resources.
const previewRounds = 10

// Preview returns the schedule that the situation converges to if every new instance becomes healthy. Its Moves are the
// net changes: an instance that stops on one node and starts on another is one move.
func (s Situation) Preview() Schedule { return s.converge() }

// Settled returns the situation after the nodes have applied its Preview.
func (s Situation) Settled() Situation {
	s.converge()
	return s
}

// converge advances s until nothing moves, and returns the result of Preview. It modifies nothing that s refers to.
func (s *Situation) converge() Schedule {
	before := s.Boards
	s.Boards = slices.Clone(s.Boards)
	s.Targets = slices.Clone(s.Targets)
	for i := range s.Targets {
		s.Targets[i].unbatch()
	}
	var out Schedule
	why := map[place]string{}
	for round := range previewRounds {
		out = s.Schedule()
		s.advance(out)
		if round > 0 && len(out.Moves) == 0 {
			break
		}
		for _, m := range out.Moves {
			why[place{m.From, m.Instance}] = m.Why
			why[place{m.To, m.Instance}] = m.Why
		}
	}
	out.Moves = netMoves(before, out.Plans, why)
	return out
}

// place identifies an instance on a node by their IDs.
type place struct{ node, instance string }

// unbatch disables batching, delays and rollback for all services.
func (t *Target) unbatch() {
	atOnce := func(a workload.App) workload.App {
		a.Services = slices.Clone(a.Services)
		for i := range a.Services {
			s := &a.Services[i]
			s.Update = workload.Update{Order: s.Update.Order, FailureAction: workload.FailureContinue}
			s.Rollback = workload.Update{Order: s.Rollback.Order, FailureAction: workload.FailureContinue}
		}
		return a
	}
	t.Wanted = atOnce(t.Wanted)
	if t.Good != nil {
		t.Good = new(atOnce(*t.Good))
		t.Good.Protections = t.Wanted.Protections // a preview does not wait for a conversion
	}
}

// advance updates s as if every reachable node had applied the schedule.
func (s *Situation) advance(out Schedule) {
	s.Progress = out.Progress
	for i := range s.Targets {
		t := &s.Targets[i]
		t.Rollout = out.Rollouts[t.Record.Name]
		if t.Rollout.Good == t.Record.Revision {
			t.Good = &t.Wanted
		}
	}
	for i := range s.Boards {
		b := &s.Boards[i]
		b.Assigned = out.Plans[b.Node.ID]
		if b.Lost {
			continue
		}
		statuses := make(map[string]workload.InstanceStatus, len(b.Assigned))
		for _, planned := range b.Assigned {
			statuses[planned.ID] = expected(planned, b.Statuses[planned.ID])
		}
		b.Statuses = statuses
	}
}

// expected returns the status that an instance will reach. A finished or failing instance keeps its state.
func expected(i workload.Instance, st workload.InstanceStatus) workload.InstanceStatus {
	stays := []workload.InstanceState{
		workload.StateStopped,
		workload.StateFailed,
		workload.StateBackOff,
		workload.StateUnhealthy,
		workload.StateIdle,
	}
	switch {
	case i.Stopped:
		st.State = workload.StateStopped
	case i.Gate == workload.GateJob && (st.Halted || inRun(st) || !slices.Contains(stays, st.State)):
		st.State = workload.StateIdle
	case st.Halted || !slices.Contains(stays, st.State):
		st.State = workload.StateHealthy
	}
	st.ID = i.ID
	st.App = i.App
	st.Service = i.Service
	st.Slot = i.Slot
	st.Revision = i.Revision
	st.Halted = i.Stopped
	st.StopMark = i.StopMark
	return st
}

// netMoves compares the plans before and after, slot by slot.
func netMoves(before []Board, after map[string][]workload.Instance, why map[place]string) []Move {
	var out []Move
	ending := map[string][]Move{} // by slot
	var starting []workload.Instance
	var startsOn []string
	byNodeID := func(x, y Board) int { return cmp.Compare(x.Node.ID, y.Node.ID) }
	for _, b := range lean.SortedFunc(slices.Values(before), byNodeID) {
		node := b.Node.ID
		was := byID(b.Assigned)
		is := byID(after[node])
		for _, i := range b.Assigned {
			if now, kept := is[i.ID]; !kept || now.Stopped && !i.Stopped {
				ending[slotOf(i)] = append(ending[slotOf(i)], Move{
					App:      i.App,
					Instance: i.ID,
					From:     node,
					Why:      why[place{node, i.ID}],
				})
			}
		}
		for _, i := range after[node] {
			if old, had := was[i.ID]; !had || old.Stopped && !i.Stopped {
				starting = append(starting, i)
				startsOn = append(startsOn, node)
			}
		}
	}
	for n, i := range starting {
		m := Move{App: i.App, Instance: i.ID, To: startsOn[n], Why: why[place{startsOn[n], i.ID}]}
		if old := ending[slotOf(i)]; len(old) > 0 {
			m.From = old[0].From
			ending[slotOf(i)] = old[1:]
		}
		out = append(out, m)
	}
	for _, moves := range ending {
		out = append(out, moves...)
	}
	lean.SortFunc(out, Move.compare)
	return out
}

func slotOf(i workload.Instance) string { return workload.SlotName(i.App, i.Service, i.Slot) }

func byID(list []workload.Instance) map[string]workload.Instance {
	out := make(map[string]workload.Instance, len(list))
	for _, i := range list {
		out[i.ID] = i
	}
	return out
}

// DrainAction is what happens to an instance when its node enters Maintenance.
type DrainAction string

const (
	// DrainMoves means that the instance starts on another node.
	DrainMoves DrainAction = "moves"
	// DrainStops means that the instance stops until the node resumes.
	DrainStops DrainAction = "stops"
	// DrainStays means that the instance keeps running, because it fits on no other node.
	DrainStays DrainAction = "stays"
)

// DrainStep is the effect of a drain on one instance.
type DrainStep struct {
	Instance string      `json:"instance"`
	App      string      `json:"app"`
	Service  string      `json:"service"`
	Slot     string      `json:"slot"`
	Action   DrainAction `json:"action"`
	// ToName is the name of the destination node.
	ToName string `json:"to_name,omitempty"`
	// Why is the reason that the instance stops or stays, or what it loses by moving.
	Why string `json:"why,omitempty"`
	// paused means that the instance stays only because the update that removes it is paused.
	paused bool
}

// Drain returns what would happen to a node's instances if it entered Maintenance, or what remains to be done if it
// already has. It omits finished jobs, stopped instances and those that an update is about to remove. It returns no
// steps for a lost node.
func (s Situation) Drain(node string) []DrainStep {
	out := []DrainStep{}
	at := slices.IndexFunc(s.Boards, func(b Board) bool { return b.Node.ID == node })
	if at < 0 || s.Boards[at].Lost {
		return out
	}
	s = s.inMaintenance(node)
	b := &s.Boards[at]
	settled := s
	rest := settled.converge()
	kept := map[string]workload.Instance{}
	waiting := map[string]string{}
	elsewhere := map[string]string{}
	for _, o := range s.Boards {
		for _, i := range rest.Plans[o.Node.ID] {
			if o.Node.ID == node {
				kept[slotOf(i)] = i
			} else if !o.Lost {
				elsewhere[slotOf(i)] = o.Node.Name
			}
		}
	}
	for _, p := range rest.Pending {
		waiting[workload.SlotName(p.App, p.Service, p.Slot)] = p.Reason
	}
	bound := s.bound(node)
	surplus := settled.surplus(node)
	for _, i := range b.Assigned {
		st := b.Statuses[i.ID]
		slot := slotOf(i)
		now, here := kept[slot]
		step := DrainStep{Instance: i.ID, App: i.App, Service: i.Service, Slot: i.Slot}
		switch {
		case !here && elsewhere[slot] != "":
			step.Action = DrainMoves
			step.ToName = elsewhere[slot]
			step.Why = b.leftBehind(i)
		case !here, st.Completed, st.Halted && now.Stopped:
			continue
		case now.Stopped, bound[i.ID] != nil: // the latter stops once the others have moved
			step.Action = DrainStops
			step.Why = cmp.Or(bound[i.ID].whyAnonymous(), whyBound(i, b.Node))
		case surplus[i.ID] == workload.RolloutUpdating:
			continue
		case surplus[i.ID] == workload.RolloutPaused:
			step.Action = DrainStays
			step.Why = "the update that removes it is paused"
			step.paused = true
		default:
			step.Action = DrainStays
			step.Why = cmp.Or(waiting[slot], "its replacement is not ready yet")
		}
		out = append(out, step)
	}
	return out
}

// Drained returns the situation after the drain of a node.
func (s Situation) Drained(node string) Situation { return s.inMaintenance(node).Settled() }

// inMaintenance returns the situation at the start of a node's drain.
func (s Situation) inMaintenance(node string) Situation {
	s.Boards = slices.Clone(s.Boards)
	for i := range s.Boards {
		if n := &s.Boards[i].Node; n.ID == node {
			n.Status = topology.StatusMaintenance
		}
	}
	s.Homes = s.homesWithout(node)
	return s
}

// bound returns the instances that stop instead of moving when the node is drained, by their IDs.
func (s Situation) bound(node string) map[string]*item {
	items := map[string]*item{}
	for _, it := range s.plan().boardOf(node).items {
		if it.immovable() {
			items[it.ID] = it
		}
	}
	return items
}

// surplus returns the node's instances that only wait for the outcome of an update, as the update's state by their IDs.
// They are removed if it succeeds, and can move if it is rolled back.
func (s Situation) surplus(node string) map[string]workload.RolloutState {
	states := map[string]workload.RolloutState{}
	p := s.plan()
	for _, it := range p.boardOf(node).items {
		a := it.slot.service.app
		awaited := a.rollout.State == workload.RolloutPaused || p.hasViable(a)
		if awaited && slices.Contains(it.slot.service.extra, it.slot) {
			states[it.ID] = a.rollout.State
		}
	}
	return states
}

// homesWithout returns the Homes after the data on a node has switched to a standby, as it does in Maintenance.
func (s Situation) homesWithout(node string) map[string]workload.Home {
	homes := maps.Clone(s.Homes)
	for _, t := range s.Targets {
		for _, d := range t.Wanted.Data() {
			h := homes[d.Key]
			if h.Node != node || len(h.Standby) == 0 {
				continue
			}
			nodes := s.Candidates(t.Record.Name, d.Services)
			if i := slices.IndexFunc(nodes, func(id string) bool { return slices.Contains(h.Standby, id) }); i >= 0 {
				h.Node = nodes[i]
				homes[d.Key] = h
			}
		}
	}
	return homes
}

// whyBound returns why an instance cannot leave its node.
func whyBound(i workload.Instance, n topology.Node) string {
	switch volumes := i.Spec.HomeVolumes(i.Volumes); {
	case i.Slot == n.ID:
		return "it is a global service"
	case len(volumes) > 0:
		return "its volume " + volumes[0] + " is on " + n.Name
	case len(i.Spec.WrittenPaths()) > 0:
		return "its files in " + i.Spec.WrittenPaths()[0] + " are on " + n.Name
	}
	return "it is pinned to " + n.Name
}
