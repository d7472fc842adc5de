package placement

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Schedule computes the next step from what is to what is wanted. It is pure:
// equal situations, in whatever order their parts come, give equal schedules.
// What is right stays where it is; see DESIGN.md for the rules.
func (s Situation) Schedule() Schedule {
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
	}
	for _, a := range p.apps {
		p.finish(a)
	}
	return p.result()
}

// planner is one run of Schedule.
type planner struct {
	Situation
	boards []*board
	apps   []*app
	byName map[string]*app
	// traces are containers of slots that their board's plan does not have.
	traces map[string][]trace
	// volumes are the boards on which a named volume of Podman's lies.
	volumes map[string]map[*board]bool
	// leftVolumes, by Podman's names, and leftSlots have what was on removed nodes.
	leftVolumes map[string]leftVolume
	leftSlots   map[string]string
	// changes counts what was placed and taken away, so that a search that was
	// in vain is not made again.
	changes int
	out     Schedule
}

// app is one target.
type app struct {
	Target
	rollout workload.Rollout
	// def is the revision that is to run, with its turns.
	def      workload.App
	turns    map[string]int
	services []*service
	byName   map[string]*service
	// count of instances by the board's index.
	count []int
	// failed: the rollout was given up in the midst of this schedule. removed: the
	// app is no more.
	failed, removed bool
}

// service is one of an app, of the revision that is to run or of one that is to
// go.
type service struct {
	app  *app
	name string
	// def as it is to run, with hash; gone: the revision does not have it.
	def  workload.Service
	hash string
	gone bool
	// good is what the last good revision has, nil for nothing.
	good     *workload.Service
	goodHash string
	// requires is what a board must understand to run def, and good.
	requires, goodRequires workload.Requirement
	// changed: the wanted and the good revision differ.
	changed bool
	// rewired: they are the same but for its networks, so that nodes make its containers
	// again without another instance.
	rewired bool
	slots   map[string]*slot
	// company are the services that it is rather on one board with, bonded those of them
	// that it has to be with, and reached those that it reaches itself.
	company, bonded, reached []*service
	// wanted slots are to have an instance, extra ones to have none.
	wanted, extra []*slot
	count         []int
	spread        []map[string]int
	static        []string
	staticDone    []bool
	vain          search
}

// slot is one place in a service.
type slot struct {
	service *service
	name    string
	items   []*item
	// pending: its next instance fits nowhere.
	pending bool
}

// item is one instance on one board.
type item struct {
	workload.Instance
	board  *board
	slot   *slot
	status workload.InstanceStatus
	known  bool
	// want: it is what the revision asks for. def is what it was placed by, nil
	// where nobody knows any more.
	want bool
	def  *workload.Service
	// away says why it has to leave its board, empty where it may stay.
	away string
	// stopping says why it ends and stays in its plan until that is certain, empty
	// where it does not. added by this schedule.
	stopping string
	added    bool
}

// key of the slot in what is remembered.
func (s *slot) key() string {
	return workload.SlotName(s.service.app.Record.Name, s.service.name, s.name)
}

// roomKey of the time in which the rollout has had no room for the slot.
func (s *slot) roomKey() string {
	return s.key() + "@" + strconv.Itoa(s.service.app.rollout.Revision)
}

func newPlanner(s Situation) *planner {
	p := &planner{Situation: s, byName: map[string]*app{}}
	p.out = Schedule{
		Plans: map[string][]workload.Instance{}, Rollouts: map[string]workload.Rollout{},
		Progress: Progress{Good: map[string]time.Duration{}, Batch: map[string]time.Duration{}, Trying: map[string]time.Duration{}, Seen: map[string]time.Duration{}},
	}
	sorted := slices.SortedFunc(slices.Values(s.Boards), func(a, b Board) int { return cmp.Compare(a.Node.ID, b.Node.ID) })
	nodes := make([]topology.Node, len(sorted))
	for i, b := range sorted {
		nodes[i] = b.Node
	}
	_, perNetwork := topology.NetworkLimits(topology.Understood(nodes, topology.OverflowFormat, "") == nil)
	for i, b := range sorted {
		p.boards = append(p.boards, newBoard(i, b))
		p.boards[i].perNetwork = perNetwork
	}
	targets := slices.SortedFunc(slices.Values(s.Targets), func(a, b Target) int { return cmp.Compare(a.Record.Name, b.Record.Name) })
	for _, t := range targets {
		p.newApp(t)
	}
	p.findLeft()
	p.group()
	return p
}

// group sorts what the plans have into apps, services and slots.
func (p *planner) group() {
	for _, b := range p.boards {
		order := make([]*workload.Instance, len(b.Assigned))
		for n := range b.Assigned {
			order[n] = &b.Assigned[n]
		}
		slices.SortFunc(order, func(x, y *workload.Instance) int { return cmp.Compare(x.ID, y.ID) })
		for _, i := range order {
			if b.Node.Status == topology.StatusTerminating && (!i.Exclusive || b.Released) {
				p.move(*i, b, nil, b.Node.Name+" leaves the cluster")
				continue
			}
			a := p.byName[i.App]
			if a == nil {
				a = p.removed(i.App)
			}
			s := a.service(i.Service, len(p.boards)).slot(i.Slot)
			it := &item{Instance: *i, board: b, slot: s}
			it.status, it.known = b.Statuses[i.ID]
			s.items = append(s.items, it)
		}
	}
}

// removed makes an app of what is left in the plans of one that is no more.
func (p *planner) removed(name string) *app {
	a := p.newApp(Target{Record: workload.AppRecord{Name: name}})
	a.removed = true
	slices.SortFunc(p.apps, func(x, y *app) int { return cmp.Compare(x.Record.Name, y.Record.Name) })
	return a
}

func (p *planner) newApp(t Target) *app {
	a := &app{Target: t, byName: map[string]*service{}, count: make([]int, len(p.boards))}
	p.apps, p.byName[t.Record.Name] = append(p.apps, a), a
	return a
}

// service returns the app's service of that name, with room for n boards.
func (a *app) service(name string, n int) *service {
	s := a.byName[name]
	if s == nil {
		s = &service{app: a, name: name, slots: map[string]*slot{}, count: make([]int, n)}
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

// id of the slot's instance with that hash.
func (s *slot) id(hash string) string {
	return workload.InstanceID(s.service.app.Record.Name, s.service.name, s.name, hash)
}

// number of a replicated slot.
func (s *slot) number() int {
	n, err := strconv.Atoi(s.name)
	if err != nil || n < 1 {
		return 0
	}
	return n
}

// account adds what is there to the boards, now that it is known what is wanted.
func (p *planner) account() {
	for _, a := range p.apps {
		for _, s := range a.services {
			for _, name := range slices.Sorted(maps.Keys(s.slots)) {
				for _, it := range s.slots[name].items {
					it.board.add(it)
				}
			}
		}
	}
	p.findTraces()
	p.findVolumes()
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

// move tells a change.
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

// wake asks for the next schedule after d at the latest.
func (p *planner) wake(d time.Duration) {
	d = max(d, time.Millisecond)
	if p.out.Again == 0 || d < p.out.Again {
		p.out.Again = d
	}
}

// result writes the plans.
func (p *planner) result() Schedule {
	for _, b := range p.boards {
		list := make([]workload.Instance, 0, len(b.items))
		for _, it := range b.items {
			i := it.Instance
			i.Stopped = it.toStop()
			i.StopMark = it.stopMark()
			i.Hold, i.NoWait = p.startOrder(it)
			i.Missing = it.missing()
			i.DataOn = p.dataOn(it.slot)
			p.reportStop(it, i.Stopped)
			list = append(list, i)
			p.remember(it)
		}
		slices.SortFunc(list, func(x, y workload.Instance) int { return cmp.Compare(x.ID, y.ID) })
		p.out.Plans[b.Node.ID] = list
	}
	for _, a := range p.apps {
		if !a.removed {
			p.out.Rollouts[a.Record.Name] = a.rollout
		}
	}
	slices.SortFunc(p.out.Moves, Move.compare)
	slices.SortFunc(p.out.Pending, func(x, y workload.InstanceStatus) int { return cmp.Compare(x.ID, y.ID) })
	return p.out
}

func (m Move) compare(o Move) int {
	return cmp.Or(cmp.Compare(m.App, o.App), cmp.Compare(m.Instance, o.Instance), cmp.Compare(m.From, o.From), cmp.Compare(m.To, o.To), cmp.Compare(m.Why, o.Why))
}

// toStop reports whether the container is to be there and not to run.
func (it *item) toStop() bool {
	return it.slot.service.app.Record.Stopped || it.stopping != "" || it.parked()
}

// stopMark is that of the word to stop, 0 where there is none.
func (it *item) stopMark() int64 {
	switch {
	case !it.toStop():
		return 0
	case it.Instance.Stopped && !it.added:
		return it.StopMark
	}
	return it.board.Node.PlanRevision
}

// reportStop tells that an instance stays where it is and stops, or runs again.
func (p *planner) reportStop(it *item, stop bool) {
	was := it.Instance.Stopped
	if it.added {
		was = false
	}
	switch {
	case stop == was:
	case !stop:
		p.move(it.Instance, nil, it.board, "is to run again")
	case it.slot.service.app.Record.Stopped:
		p.move(it.Instance, it.board, nil, "stops: the app is stopped")
	case it.stopping != "":
		p.move(it.Instance, it.board, nil, "stops: "+it.stopping)
	case it.slot.service.def.Mode == workload.ModeGlobal:
		p.move(it.Instance, it.board, nil, "stops: "+it.board.Node.Name+" is in Maintenance")
	default:
		p.move(it.Instance, it.board, nil, "stops: "+it.board.Node.Name+", which it is bound to, is in Maintenance")
	}
}
