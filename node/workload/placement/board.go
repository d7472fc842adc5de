package placement

import (
	"math"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// board is a Board with its reservations.
type board struct {
	Board
	index int
	items []*item
	// CPU is in billionths of a processor, and memory in bytes.
	cpu, cpuAll       int64
	memory, memoryAll int64
	// share is the reserved fraction of the memory, in thousandths.
	share   int64
	ports   map[int][]*item
	devices map[string][]*item
	// onNetwork counts the containers on each cluster-wide network, by network name.
	onNetwork map[string]int
	// claims counts the services that can run here and on few other nodes.
	claims int
	// sizes caches the results of sizeOf.
	sizes map[definition]int64
	// images holds the images of the node's containers. It is nil until imageOn needs it.
	images map[string]bool
}

// A tenth of a node's memory, within these bounds, is reserved for the system and piccolo. A master reserves
// reserveMaster in addition.
const (
	reserveLeast  = 64 << 20
	reserveMost   = 512 << 20
	reserveMaster = 64 << 20
)

const billion = 1e9

func nano(cpu float64) int64 { return int64(math.Round(cpu * billion)) }

func newBoard(index int, b Board) *board {
	out := &board{
		Board:     b,
		index:     index,
		ports:     map[int][]*item{},
		devices:   map[string][]*item{},
		onNetwork: map[string]int{},
	}
	out.cpuAll = int64(b.Node.Resources.CPU) * billion
	memory := int64(b.Node.Resources.Memory) << 20
	reserve := min(max(memory/10, reserveLeast), reserveMost)
	if b.Node.Role == topology.RoleMaster {
		reserve += reserveMaster
	}
	out.memoryAll = max(memory-reserve, 0)
	out.reserve(0)
	return out
}

// reserve adds to the reserved memory and updates share.
func (b *board) reserve(memory int64) {
	b.memory += memory
	b.share = 1000
	if b.memoryAll > 0 {
		b.share = b.memory * 1000 / b.memoryAll
	}
}

func (b *board) add(it *item) {
	b.items = append(b.items, it)
	it.charge(1)
	for _, p := range it.Spec.Ports {
		if p.HostPort > 0 {
			b.ports[p.HostPort] = append(b.ports[p.HostPort], it)
		}
	}
	for _, d := range it.Spec.Devices {
		b.devices[d.Source] = append(b.devices[d.Source], it)
	}
	for _, name := range it.clusterNetworks() {
		b.onNetwork[name]++
	}
	it.slot.service.addToCounts(b, 1)
}

func (b *board) drop(it *item) {
	without := func(list []*item) []*item { return slices.DeleteFunc(list, func(x *item) bool { return x == it }) }
	b.items = without(b.items)
	it.charge(-1)
	for _, p := range it.Spec.Ports {
		if p.HostPort > 0 {
			b.ports[p.HostPort] = without(b.ports[p.HostPort])
		}
	}
	for _, d := range it.Spec.Devices {
		b.devices[d.Source] = without(b.devices[d.Source])
	}
	for _, name := range it.clusterNetworks() {
		b.onNetwork[name]--
	}
	it.slot.service.addToCounts(b, -1)
}

// addToCounts updates the counters used to spread instances. Instances on a lost node serve no clients, so they do not
// count toward label spreading.
func (s *service) addToCounts(b *board, n int) {
	s.count[b.index] += n
	s.app.count[b.index] += n
	if b.Lost {
		return
	}
	for _, l := range s.spread {
		l.count[l.group[b.index]] += n
	}
}

// spread counts a service's instances by the value of a node label. group maps a board index to an index in count.
type spread struct{ group, count []int }

func (p *planner) newSpread(label string) spread {
	if p.groups[label] == nil {
		for _, b := range p.boards {
			same := func(o *board) bool { return o.Node.Labels[label] == b.Node.Labels[label] }
			p.groups[label] = append(p.groups[label], slices.IndexFunc(p.boards, same))
		}
	}
	return spread{group: p.groups[label], count: make([]int, len(p.boards))}
}

// put places a new instance.
func (p *planner) put(it *item, from *board, why string) {
	it.added = true
	p.applyHomes(it)
	it.slot.items = append(it.slot.items, it)
	it.slot.pending = false
	it.board.add(it)
	p.addVolumes(it)
	p.addPaths(it)
	p.changes++
	if from != nil && from != it.board {
		if st := from.Statuses[it.ID]; it.Gate == workload.GateJob && st.Halted {
			it.ServedUntil = st.Since
		}
		carried := p.homeOfAnonymous(it.slot.service).Node != ""
		if empty := from.leftBehind(it.Instance); empty != "" && !carried {
			why += "; " + empty
		}
	}
	p.move(it.Instance, from, it.board, why)
}

// leftBehind describes the anonymous volumes that an instance's slot loses by leaving b, or returns "".
func (b *Board) leftBehind(i workload.Instance) string {
	for _, old := range b.Assigned {
		if targets := b.Statuses[old.ID].MaybeWritten(); len(targets) > 0 && slotOf(old) == slotOf(i) {
			return "it starts empty at " + andList(targets) +
				", and " + b.Node.Name + " keeps those files as an old copy"
		}
	}
	return ""
}

// remove removes an instance from its node's plan. Pass an empty why if the replacement records the move.
func (p *planner) remove(it *item, why string) {
	it.board.drop(it)
	it.slot.items = slices.DeleteFunc(it.slot.items, func(x *item) bool { return x == it })
	p.changes++
	if why != "" {
		p.move(it.Instance, it.board, nil, why)
	}
}

// release removes an instance without replacing it. An exclusive instance stays in the plan, stopped, until it has
// definitely exited. Otherwise its slot could be filled elsewhere while it still runs. So does a job that has moved,
// because a run may have begun since the last report, and an instance whose node cannot hand over its data in order.
func (p *planner) release(it *item, why string) {
	needsConfirmation := (it.Exclusive && !it.board.Released) || it.movedJob() || it.mustConfirmHandover()
	if needsConfirmation && !it.stopConfirmed() {
		it.stopping = why
		return
	}
	p.remove(it, why)
}

// inherit records in i how long old, the instance that it replaces, may take to stop.
func (old *item) inherit(i *workload.Instance) {
	if old.Exclusive {
		i.Lingers = max(old.Lingers, old.Spec.StopGrace)
	}
}

// parked reports whether the instance stays, stopped, on its node until it has room again, its service is started
// or the node leaves Maintenance.
func (it *item) parked() bool {
	if it.Displaced || it.slot.service.stopped() {
		return true
	}
	return it.board.Node.Status == topology.StatusMaintenance && !it.spared && it.immovable()
}

// immovable reports whether the instance stops instead of moving when its node is drained.
func (it *item) immovable() bool {
	return it.slot.service.def.Mode == workload.ModeGlobal || it.pinned()
}

// stopped reports whether the user has stopped the service individually.
func (s *service) stopped() bool { return slices.Contains(s.app.Record.StoppedServices, s.name) }

// idle reports whether the instance is parked, waits for its data, or is on a lost node. Idle instances are neither
// replaced nor evaluated.
func (it *item) idle() bool { return it.board.Lost || it.Wait != "" || it.parked() }

// pinned reports whether the instance, or one that it must run with, is bound to its node.
func (it *item) pinned() bool { return it.bound() || it.besideData() }

// bound reports whether the instance has data on its node or its service is restricted to that node.
func (it *item) bound() bool {
	s := &it.slot.service.def
	return it.hasData() || s.Placement.Node != "" && forbids(s, &it.board.Node) == ""
}

func (it *item) hasData() bool {
	return it.homed || it.path != "" || len(it.Spec.HomeVolumes(it.Volumes)) > 0 || len(it.anonymousData()) > 0
}

// findVolumes indexes the nodes that have, or will have, each named volume.
func (p *planner) findVolumes() {
	p.volumes = map[string]map[*board]bool{}
	for _, b := range p.boards {
		if b.Node.Status == topology.StatusTerminating {
			continue
		}
		for _, v := range b.Volumes {
			p.addVolume(v, b)
		}
		for _, it := range b.items {
			p.addVolumes(it)
		}
	}
}

func (p *planner) addVolume(name string, b *board) {
	if p.volumes[name] == nil {
		p.volumes[name] = map[*board]bool{}
	}
	p.volumes[name][b] = true
}

func (p *planner) addVolumes(it *item) {
	for _, v := range it.Spec.HomeVolumes(it.Volumes) {
		p.addVolume(workload.VolumeName(it.App, v, it.Volumes[v]), it.board)
	}
}
