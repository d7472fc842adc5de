package placement

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Schedule computes the next step from the current state toward the desired state. It is pure: equal situations give
// equal schedules, regardless of the order of their elements. Correctly placed instances are not moved.
func (s Situation) Schedule() Schedule { return s.plan().result() }

// plan runs each step for all apps before the next. Surplus instances go first to free their room, and empty slots get
// that room before updates do.
func (s Situation) plan() *planner {
	p := newPlanner(s)
	for _, a := range p.apps {
		p.begin(a)
		p.judge(a)
	}
	p.account()
	for _, a := range p.apps {
		p.tidy(a)
	}
	for _, s := range p.open() {
		p.fill(s)
	}
	for _, a := range p.apps {
		p.update(a)
		p.handOver(a)
	}
	for _, a := range p.apps {
		p.finish(a)
		p.prepareDNSFailover(a)
	}
	p.findHandovers()
	p.keepPaths()
	for _, b := range p.boards {
		p.stopBoundLast(b)
	}
	return p
}

// planner holds the state of one call to Schedule.
type planner struct {
	Situation
	boards []*board
	apps   []*app
	byName map[string]*app
	// traces holds, by slot, the exclusive containers that may still be running.
	traces map[string][]trace
	// volumes holds the nodes that have each volume, by Podman's name for it.
	volumes map[string]map[*board]bool
	// paths lists where host paths are and were used.
	paths []pathUse
	// inventory is nil until versions needs it.
	inventory *inventory.Cluster
	// protected holds the keys of the data that should have copies.
	protected map[string]bool
	// handingOver lists the instances that may still write to data that their service has given up.
	handingOver []*item
	// groups caches spread.group by label.
	groups map[string][]int
	// changes counts placements and removals. A failed search is not repeated until it increases.
	changes int
	// lowest is a priority rank that no service is below.
	lowest int
	out    Schedule
}

// app is the working state of a Target.
type app struct {
	Target
	rollout workload.Rollout
	// def is the target revision, and turns holds its restart counters.
	def      workload.App
	turns    map[string]int
	services []*service
	byName   map[string]*service
	// count is the number of instances on each node, by board index.
	count []int
	// failed means that the rollout failed during this schedule. removed means that the app was deleted.
	failed, removed bool
}

// service is the working state of a service of the target revision, or of one that is being removed.
type service struct {
	app  *app
	name string
	// def is the target definition, and hash is its spec hash. gone means that the target revision lacks the service.
	def  workload.Service
	hash string
	gone bool
	// good is the definition in the last good revision, or nil.
	good     *workload.Service
	goodHash string
	// requires and goodRequires are what a node must support to run def and good.
	requires, goodRequires workload.Requirement
	// changed means that the service differs between the wanted and the good revision.
	changed bool
	// rewired means that only its networks differ, so nodes recreate its containers without a new instance.
	rewired bool
	// delayed means that the next batch of moves or updates waits only for the delay between batches.
	delayed bool
	slots   map[string]*slot
	// company lists the services that it prefers to share a node with, and bonded those that it must share a node with.
	// reached lists the bonded services that it connects to itself.
	company, bonded, reached []*service
	// mounts lists the host paths of def.
	mounts []hostMount
	// wanted slots should have an instance, and extra slots should not.
	wanted, extra []*slot
	count         []int
	spread        []spread
	eligible      []*board
	failedSearch  search
	// size caches the result of sizeOf for the definition sized.
	size  int64
	sized *workload.Service
}

// slot is the position of one replica in a service.
type slot struct {
	service *service
	name    string
	items   []*item
	// pending means that the slot's next instance cannot be placed.
	pending bool
}

// item is one instance on one node.
type item struct {
	workload.Instance
	board  *board
	slot   *slot
	status workload.InstanceStatus
	known  bool
	// want means that the instance matches the target revision. def is its definition, or nil if that is no longer
	// known.
	want bool
	def  *workload.Service
	// away is why the instance must leave its node, or "" if it may stay.
	away string
	// stopping, if set, is why the instance is being stopped. It stays in the plan until the stop is confirmed. added
	// means that this schedule placed it.
	stopping string
	added    bool
	// homed means that a Home determines the instance's node, and astray that this is another node.
	homed, astray bool
	// path is a host path that keeps the instance on its node, or "".
	path string
	// spared means that the instance does not stop for Maintenance yet. awaited means that a drain waits for this job.
	spared, awaited bool
	// size is the instance's size in the plan, or 0 until it is needed.
	size int64
}

// key returns the slot's key in Progress.
func (s *slot) key() string {
	return workload.SlotName(s.service.app.Record.Name, s.service.name, s.name)
}

// roomKey returns the Progress key that tracks how long this rollout has had no room for the slot.
func (s *slot) roomKey() string {
	return s.key() + "@" + strconv.Itoa(s.service.app.rollout.Revision)
}

func newPlanner(s Situation) *planner {
	p := &planner{Situation: s, byName: map[string]*app{}, groups: map[string][]int{}}
	p.out = Schedule{
		Plans:    map[string][]workload.Instance{},
		Standby:  map[string][]workload.Instance{},
		Rollouts: map[string]workload.Rollout{},
		Progress: Progress{
			Good:   map[string]time.Duration{},
			Batch:  map[string]time.Duration{},
			Trying: map[string]time.Duration{},
			Seen:   map[string]time.Duration{},
		},
	}
	sorted := inOrder(s.Boards, func(a, b *Board) int { return cmp.Compare(a.Node.ID, b.Node.ID) })
	for i, b := range sorted {
		p.boards = append(p.boards, newBoard(i, *b))
	}
	targets := inOrder(s.Targets, func(a, b *Target) int { return cmp.Compare(a.Record.Name, b.Record.Name) })
	for _, t := range targets {
		if !p.awaitsPredecessor(t.Record) {
			p.newApp(*t)
		}
	}
	p.findProtected()
	p.group()
	return p
}

// inOrder returns sorted pointers to the elements of list, which are expensive to copy.
func inOrder[E any](list []E, compare func(x, y *E) int) []*E {
	out := make([]*E, len(list))
	for i := range list {
		out[i] = &list[i]
	}
	lean.SortFunc(out, compare)
	return out
}

// group sorts the planned instances into apps, services and slots.
func (p *planner) group() {
	for _, b := range p.boards {
		for _, i := range inOrder(b.Assigned, func(x, y *workload.Instance) int { return cmp.Compare(x.ID, y.ID) }) {
			if b.Node.Status == topology.StatusTerminating && (!i.Exclusive || b.Released) {
				p.move(*i, b, nil, b.Node.Name+" is leaving the cluster")
				continue
			}
			a := p.byName[i.App]
			if a == nil {
				a = p.removed(i.App)
			}
			s := a.service(i.Service).slot(i.Slot)
			it := &item{Instance: *i, board: b, slot: s}
			it.status, it.known = b.Statuses[i.ID]
			s.items = append(s.items, it)
			p.addPaths(it)
		}
		for _, k := range b.Paths {
			home := p.Homes[k.Key()].Node
			movedAway := home != "" && home != b.Node.ID
			a := p.byName[k.App]
			expendable := a != nil && roams(a.Wanted.Service(k.Service))
			if b.Node.Status != topology.StatusTerminating && !movedAway && !expendable {
				p.paths = append(p.paths, pathUse{KeptPath: k, board: b, writes: true, past: true})
			}
		}
	}
}

// removed creates a placeholder for a deleted app that still has planned instances.
func (p *planner) removed(name string) *app {
	a := p.newApp(Target{Record: workload.AppRecord{Name: name}})
	a.removed = true
	lean.SortFunc(p.apps, func(x, y *app) int { return cmp.Compare(x.Record.Name, y.Record.Name) })
	return a
}

func (p *planner) newApp(t Target) *app {
	a := &app{Target: t, byName: map[string]*service{}, count: make([]int, len(p.boards))}
	p.apps = append(p.apps, a)
	p.byName[t.Record.Name] = a
	return a
}

// service returns the named service, creating it if necessary.
func (a *app) service(name string) *service {
	s := a.byName[name]
	if s == nil {
		s = &service{app: a, name: name, slots: map[string]*slot{}, count: make([]int, len(a.count))}
		a.byName[name] = s
	}
	return s
}

func (s *service) slot(name string) *slot {
	if s.slots[name] == nil {
		s.slots[name] = &slot{service: s, name: name}
	}
	return s.slots[name]
}

// id returns the ID of the slot's instance with the given spec hash. It differs from the IDs of a removed app of
// the same name, or a node would adopt that app's container and skip a job that it has completed.
func (s *slot) id(hash string) string {
	if first := s.service.app.Record.FirstRevision; first > 0 {
		hash += "/" + strconv.Itoa(first)
	}
	return workload.InstanceID(s.service.app.Record.Name, s.service.name, s.name, hash)
}

// number returns the number of a replicated slot, or 0.
func (s *slot) number() int {
	n, err := strconv.Atoi(s.name)
	if err != nil || n < 1 {
		return 0
	}
	return n
}

// account charges the existing instances to their nodes and marks those that must move. The target revisions must
// already be chosen.
func (p *planner) account() {
	for _, a := range p.apps {
		for _, s := range a.services {
			p.lowest = min(p.lowest, s.def.Priority.Rank())
			for _, name := range slices.Sorted(maps.Keys(s.slots)) {
				for _, it := range s.slots[name].items {
					it.board.add(it)
				}
			}
		}
		p.reserveStandby(a)
	}
	p.findTraces()
	p.findVolumes()
	p.findFailedPulls()
	for _, a := range p.apps {
		for _, s := range a.services {
			for _, sl := range s.slots {
				for _, it := range sl.items {
					it.away = p.mustLeave(it)
				}
			}
		}
	}
}

// move records a change in Schedule.Moves.
func (p *planner) move(i workload.Instance, from, to *board, why string) {
	m := Move{App: i.App, Instance: i.ID, Why: why}
	if from != nil {
		m.From = from.Node.ID
	}
	if to != nil {
		m.To = to.Node.ID
	}
	p.out.Moves = append(p.out.Moves, m)
}

// wake requests another schedule within d.
func (p *planner) wake(d time.Duration) {
	d = max(d, time.Millisecond)
	if p.out.Again == 0 || d < p.out.Again {
		p.out.Again = d
	}
}

// result builds the plans and returns the schedule.
func (p *planner) result() Schedule {
	for _, b := range p.boards {
		list := make([]workload.Instance, 0, len(b.items))
		lean.SortFunc(b.items, func(x, y *item) int { return cmp.Compare(x.ID, y.ID) })
		for _, it := range b.items {
			i := it.Instance
			i.Stopped = it.stillStopping() || (it.toStop() && !p.stopsLater(it))
			i.Finish = it.awaited || it.stopping != "" && it.activeJob()
			i.StopMark = it.stopMark(i.Stopped, i.Finish)
			i.Hold, i.NoWait = p.startOrder(it)
			i.Hold = cmp.Or(i.Hold, p.holdForHandover(it))
			i.Awaits = it.awaits()
			i.Missing = it.missing()
			i.DataOn = p.removedNodeOf(it.slot)
			p.reportStop(it, i.Stopped)
			list = append(list, i)
			p.recordTimers(it)
		}
		p.out.Plans[b.Node.ID] = list
	}
	for _, a := range p.apps {
		if !a.removed {
			p.out.Rollouts[a.Record.Name] = a.rollout
		}
	}
	lean.SortFunc(p.out.Moves, Move.compare)
	lean.SortFunc(p.out.Pending, func(x, y workload.InstanceStatus) int { return cmp.Compare(x.ID, y.ID) })
	return p.out
}

func (m Move) compare(o Move) int {
	return cmp.Or(
		cmp.Compare(m.App, o.App),
		cmp.Compare(m.Instance, o.Instance),
		cmp.Compare(m.From, o.From),
		cmp.Compare(m.To, o.To),
		cmp.Compare(m.Why, o.Why),
	)
}

// toStop reports whether the container should exist but not run.
func (it *item) toStop() bool {
	return it.slot.service.app.Record.Stopped || it.stopping != "" || it.Wait != "" || it.parked()
}

// stillStopping reports whether the node has yet to confirm a stop that is no longer wanted. If the plan withdrew
// it, the last report of the running container would pass for its next start.
func (it *item) stillStopping() bool {
	stopRequested := it.Instance.Stopped && !it.added
	return stopRequested && !it.board.Lost && it.Gate != workload.GateJob && it.status.State.Runs()
}

// stopMark returns the mark of the current request to stop or to finish, or 0 if there is none.
func (it *item) stopMark(stop, finish bool) int64 {
	switch {
	case !stop && !finish:
		return 0
	case !it.added && stop == it.Instance.Stopped && (stop || it.Finish):
		return it.StopMark
	}
	return it.board.Node.PlanRevision
}

// reportStop records a move for an instance that is stopped or resumed in place.
func (p *planner) reportStop(it *item, stop bool) {
	was := it.Instance.Stopped && !it.added
	switch {
	case stop == was:
	case !stop:
		p.move(it.Instance, nil, it.board, "resuming")
	case it.slot.service.app.Record.Stopped:
		p.move(it.Instance, it.board, nil, "stopping: the app is stopped")
	case it.slot.service.stopped():
		p.move(it.Instance, it.board, nil, "stopping: the service is stopped")
	case it.stopping != "" || it.Wait != "":
		p.move(it.Instance, it.board, nil, "stopping: "+cmp.Or(it.stopping, it.Wait))
	case it.Displaced:
		p.move(it.Instance, it.board, nil, workload.StoppedForPriority)
	case it.slot.service.def.Mode == workload.ModeGlobal:
		p.move(it.Instance, it.board, nil, "stopping: "+it.board.Node.Name+" is in Maintenance")
	default:
		p.move(it.Instance, it.board, nil, "stopping: pinned to "+it.board.Node.Name+", which is in Maintenance")
	}
}
