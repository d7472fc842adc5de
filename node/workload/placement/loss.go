package placement

import (
	"maps"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

const (
	// releaseTime is about how long a lost node takes to be Released, apart from its instances' time to stop.
	releaseTime = 45 * time.Second
	// maxStages limits the points in time at which Lose schedules.
	maxStages = 4
)

// Outcome is where a service runs before and after the loss of some nodes. Nodes are given by their IDs.
type Outcome struct {
	App *workload.App
	// Service is the definition that the scheduler uses. It has no pin if the service follows its data.
	Service *workload.Service
	// Before lists the nodes that are to run the service now, and Ready the remaining ones on which it is ready.
	Before, Ready []string
	// After lists the nodes that run it in the end, and Delay is how long the scheduler waits before it moves it.
	After []string
	Delay time.Duration
	// Displaced means that an instance has made room for a higher priority.
	Displaced bool

	// The other fields are set only if After is empty.

	// Why is the reason why no node fits. It is empty if the scheduler does not look for one.
	Why workload.Text
	// Eligible lists the remaining nodes that could run the service, regardless of its data and of other instances.
	// Room is what the one with the most unreserved memory has left.
	Eligible []string
	Room     workload.Amount
	// Image is an image that the service's new node cannot get.
	Image string
	// Path is a host path that ties it to a lost node, and Beside is a service that does.
	Path, Beside string
}

// LacksImage reports whether a node neither has an image nor can get it.
type LacksImage func(node, image string) bool

// serviceKey identifies a service across schedules.
type serviceKey struct{ app, service string }

// Lose schedules the cluster without the given nodes until nothing changes, and returns the outcome for each service
// that is meant to run now, sorted by name. New instances become healthy unless their node lacks their image. s.Homes
// must say where the data is after the loss.
func (s Situation) Lose(nodes []string, lacks LacksImage) []Outcome {
	outcomes := s.running(nodes)
	stages := s.stages(nodes)
	s.Boards = slices.Clone(s.Boards)
	s.Targets = slices.Clone(s.Targets)
	s.markLost(nodes, stages[0])
	p := s.settle(s.plan(), outcomes, lacks)
	for _, lostFor := range stages[1:] {
		s.markLost(nodes, lostFor)
		s.assumeCreated(p, lacks)
		p.fillLater(s.Boards)
		p = s.settle(p, outcomes, lacks)
	}
	list := make([]Outcome, 0, len(outcomes))
	for _, a := range p.apps {
		for _, service := range a.services {
			if o := outcomes[serviceKey{a.Record.Name, service.name}]; o != nil && len(service.wanted) > 0 {
				p.conclude(o, service, lacks)
				list = append(list, *o)
			}
		}
	}
	return list
}

// settle advances s from the schedule p until the nodes' next reports would move nothing, and returns the last
// schedule. Each stage must settle before the next: a displacement changes the room that a later service finds.
func (s *Situation) settle(p *planner, outcomes map[serviceKey]*Outcome, lacks LacksImage) *planner {
	for range previewRounds {
		p.recordDisplaced(outcomes)
		if !p.awaitsReports(lacks) {
			break
		}
		schedule := p.result()
		if len(schedule.Moves) == 0 {
			break
		}
		s.advance(schedule)
		s.failPulls(lacks)
		p = s.plan()
	}
	return p
}

// running returns an Outcome with Before and Ready for each service that is meant to run.
func (s Situation) running(lost []string) map[serviceKey]*Outcome {
	outcomes := map[serviceKey]*Outcome{}
	for _, b := range s.Boards {
		for n := range b.Assigned {
			i := &b.Assigned[n]
			status := b.Statuses[i.ID]
			if b.Lost || i.Stopped || status.Completed {
				continue
			}
			key := serviceKey{i.App, i.Service}
			if outcomes[key] == nil {
				outcomes[key] = &Outcome{}
			}
			o := outcomes[key]
			o.Before = append(o.Before, b.Node.ID)
			if status.Ready() && !slices.Contains(lost, b.Node.ID) {
				o.Ready = append(o.Ready, b.Node.ID)
			}
		}
	}
	return outcomes
}

// moveDelay returns how long a service's node must be lost before the service moves.
func moveDelay(s *workload.Service) time.Duration {
	if s.Exclusive {
		return max(time.Duration(s.MoveAfter), releaseTime+time.Duration(s.Spec.StopGrace))
	}
	return time.Duration(s.MoveAfter)
}

// stages returns the times after the loss at which services move, in order. Those that move first take the free room.
func (s Situation) stages(nodes []string) []time.Duration {
	affected := map[serviceKey]bool{}
	for _, b := range s.Boards {
		if b.Lost || slices.Contains(nodes, b.Node.ID) {
			for n := range b.Assigned {
				affected[serviceKey{b.Assigned[n].App, b.Assigned[n].Service}] = true
			}
		}
	}
	var stages []time.Duration
	for n := range s.Targets {
		app := s.Targets[n].Standing()
		for i := range app.Services {
			if service := &app.Services[i]; affected[serviceKey{app.Name, service.Name}] {
				stages = append(stages, moveDelay(service))
			}
		}
	}
	if len(stages) == 0 {
		return []time.Duration{0}
	}
	slices.Sort(stages)
	stages = slices.Compact(stages)
	if len(stages) > maxStages {
		stages = slices.Delete(stages, maxStages-1, len(stages)-1)
	}
	return stages
}

// markLost makes the given nodes, and those that are already lost, lost for a time.
func (s *Situation) markLost(nodes []string, lostFor time.Duration) {
	for i := range s.Boards {
		if b := &s.Boards[i]; b.Lost || slices.Contains(nodes, b.Node.ID) {
			b.Lost = true
			b.assumedLost = slices.Contains(nodes, b.Node.ID)
			b.LostFor = lostFor
			b.Released = lostFor >= releaseTime
		}
	}
}

// assumeCreated gives a container to the instances that p has placed. A later move prefers the nodes that have their
// images.
func (s *Situation) assumeCreated(p *planner, lacks LacksImage) {
	for i := range s.Boards {
		b := &s.Boards[i]
		if b.Lost {
			continue
		}
		statuses := make(map[string]workload.InstanceStatus, len(b.Statuses))
		maps.Copy(statuses, b.Statuses)
		for _, it := range p.boardOf(b.Node.ID).items {
			status := statuses[it.ID]
			if status.Container != "" || it.toStop() || lacks.of(b.Node.ID, &it.Instance, &status) != "" {
				continue
			}
			status.Container = it.ID
			status.Image = it.Spec.Image
			statuses[it.ID] = status
		}
		b.Statuses = statuses
	}
}

// fillLater places the instances that may move once the lost ones among boards have been lost for longer. It is much
// cheaper than another schedule.
func (p *planner) fillLater(boards []Board) {
	for _, later := range boards {
		b := p.boardOf(later.Node.ID)
		b.LostFor = later.LostFor
		b.Released = later.Released
		b.Statuses = later.Statuses
		b.images = nil
	}
	p.changes++
	for _, s := range p.open() {
		p.fill(s)
	}
}

// recordDisplaced marks the outcomes of the services that this schedule stops for a higher priority.
func (p *planner) recordDisplaced(outcomes map[serviceKey]*Outcome) {
	for _, b := range p.boards {
		for _, it := range b.items {
			if !it.Displaced || it.Instance.Stopped {
				continue
			}
			if o := outcomes[serviceKey{it.App, it.Service}]; o != nil {
				o.Displaced = true
			}
		}
	}
}

// awaitsReports reports whether an instance has to stop or lacks its image. Its node's next report may then cause a
// move.
func (p *planner) awaitsReports(lacks LacksImage) bool {
	for _, b := range p.boards {
		for _, it := range b.items {
			makesRoom := it.Displaced && !it.stopConfirmed()
			if makesRoom || it.stopping != "" || lacks.of(b.Node.ID, &it.Instance, &it.status) != "" {
				return true
			}
		}
	}
	return false
}

// of returns an image that keeps a node from creating an instance's container, or "".
func (lacks LacksImage) of(node string, i *workload.Instance, status *workload.InstanceStatus) string {
	if status.Container != "" {
		return ""
	}
	for _, image := range i.Spec.Images() {
		if lacks(node, image) {
			return image
		}
	}
	return ""
}

// failPulls corrects the statuses that advance has given to the instances whose nodes lack their images.
func (s *Situation) failPulls(lacks LacksImage) {
	for _, b := range s.Boards {
		for n := range b.Assigned {
			i := &b.Assigned[n]
			status := b.Statuses[i.ID]
			if !b.Lost && !i.Stopped && lacks.of(b.Node.ID, i, &status) != "" {
				status.State = workload.StateBackOff
				status.ReasonCode = workload.ReasonPullNotFound
				b.Statuses[i.ID] = status
			}
		}
	}
}

// conclude completes the outcome of a service from the last schedule.
func (p *planner) conclude(o *Outcome, s *service, lacks LacksImage) {
	o.App = &s.app.def
	o.Service = &s.def
	o.Delay = moveDelay(&s.def)
	failing := []workload.InstanceState{workload.StateBackOff, workload.StateFailed, workload.StateUnhealthy}
	var stuck []*item
	for _, sl := range s.wanted {
		for _, it := range sl.items {
			stopped := it.board.Lost || it.toStop() || slices.Contains(failing, it.status.State)
			if stopped || lacks.of(it.board.Node.ID, &it.Instance, &it.status) != "" {
				stuck = append(stuck, it)
			} else {
				o.After = append(o.After, it.board.Node.ID)
			}
		}
	}
	if len(o.After) == 0 {
		p.explainOutage(o, s, stuck, lacks)
	}
}

// explainOutage adds the facts that show why a service has only stuck instances, or none.
func (p *planner) explainOutage(o *Outcome, s *service, stuck []*item, lacks LacksImage) {
	for _, it := range stuck {
		switch {
		case !it.board.Lost:
			o.Image = lacks.of(it.board.Node.ID, &it.Instance, &it.status)
		case it.path != "":
			o.Path = it.path
		case !it.bound() && it.besideData():
			bound := func(other *service) bool { return other.has((*item).bound) }
			o.Beside = s.bonded[slices.IndexFunc(s.bonded, bound)].name
		}
	}
	for n := range p.out.Pending {
		if pending := &p.out.Pending[n]; pending.App == s.app.Record.Name && pending.Service == s.name {
			o.Why = pending.Why()
		}
	}
	home := p.dataStateOf(s, s.def.Spec, s.app.def.Volumes).node
	for _, b := range p.eligible(s) {
		o.Eligible = append(o.Eligible, b.Node.ID)
		if free := b.memoryAll - b.memory; free >= o.Room.Memory && (home == "" || home == b.Node.ID) {
			o.Room = workload.Amount{Memory: free, CPU: float64(b.cpuAll-b.cpu) / billion}
		}
	}
}

// Unsuited returns why a node could not run a service even if it were Ready and empty, or "". The reason is a phrase
// that follows the node's name.
func (b Board) Unsuited(s *workload.Service) string {
	if why := forbids(s, &b.Node); why != "" {
		return why
	}
	return (&board{Board: b}).lacks(s)
}
