package placement

import (
	"math"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// board is a Board with what is reserved on it.
type board struct {
	Board
	index int
	items []*item
	// cpu in billionths of a processor, memory in bytes.
	cpu, cpuAll       int64
	memory, memoryAll int64
	ports             map[int][]*item
	devices           map[string][]*item
	// onNetwork counts the containers of each network that leads to all boards, by its name.
	onNetwork map[string]int
	has       map[string]bool
	// perNetwork is how many containers of one network it has room for.
	perNetwork int
	// claims are the services that may be here and on few other boards.
	claims int
	// sizes caches sizeOf.
	sizes map[definition]int64
}

// Memory of a node that is for its system and for piccolo, and not for
// instances: a tenth of what there is, within these bounds, and what a master
// holds besides.
const (
	reserveLeast  = 64 << 20
	reserveMost   = 512 << 20
	reserveMaster = 64 << 20
)

const billion = 1e9

func nano(cpu float64) int64 { return int64(math.Round(cpu * billion)) }

func newBoard(index int, b Board) *board {
	out := &board{Board: b, index: index, ports: map[int][]*item{}, devices: map[string][]*item{}, onNetwork: map[string]int{}, has: make(map[string]bool, len(b.Devices))}
	for _, d := range b.Devices {
		out.has[d] = true
	}
	out.cpuAll = int64(b.Node.Resources.CPU) * billion
	memory := int64(b.Node.Resources.Memory) << 20
	reserve := min(max(memory/10, reserveLeast), reserveMost)
	if b.Node.Role == topology.RoleMaster {
		reserve += reserveMaster
	}
	out.memoryAll = max(memory-reserve, 0)
	return out
}

// add puts an instance on the board.
func (b *board) add(it *item) {
	b.items = append(b.items, it)
	b.cpu += nano(it.Spec.Reservations.CPU)
	b.memory += it.Spec.Reservations.Memory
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
	it.slot.service.counted(b, 1)
}

// drop takes an instance from the board.
func (b *board) drop(it *item) {
	without := func(list []*item) []*item { return slices.DeleteFunc(list, func(x *item) bool { return x == it }) }
	b.items = without(b.items)
	b.cpu -= nano(it.Spec.Reservations.CPU)
	b.memory -= it.Spec.Reservations.Memory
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
	it.slot.service.counted(b, -1)
}

// counted keeps the figures by which instances are spread. A lost board does
// not count: what ran there serves nobody.
func (s *service) counted(b *board, n int) {
	s.count[b.index] += n
	s.app.count[b.index] += n
	if b.Lost {
		return
	}
	for i, label := range s.def.Placement.Spread {
		s.spread[i][b.Node.Labels[label]] += n
	}
}

// put places a new instance.
func (p *planner) put(it *item, from *board, why string) {
	it.added = true
	it.slot.items = append(it.slot.items, it)
	it.slot.pending = false
	it.board.add(it)
	p.addVolumes(it)
	p.changes++
	p.move(it.Instance, from, it.board, why)
}

// remove takes an instance out of its board's plan. A why that is empty is told
// by what takes its place.
func (p *planner) remove(it *item, why string) {
	it.board.drop(it)
	it.slot.items = slices.DeleteFunc(it.slot.items, func(x *item) bool { return x == it })
	p.changes++
	if why != "" {
		p.move(it.Instance, it.board, nil, why)
	}
}

// release takes away an instance that nothing takes the place of. An exclusive one
// stays in its plan, stopped, until it has surely ended: without that trace its slot
// could be filled elsewhere while it runs.
func (p *planner) release(it *item, why string) {
	if it.Exclusive && !it.board.Released && !it.stoppedForSure() {
		it.stopping = why
		return
	}
	p.remove(it, why)
}

// inherit notes how long the instance before may need to end, whose place i takes.
func (old *item) inherit(i *workload.Instance) {
	if old.Exclusive {
		i.Lingers = max(old.Lingers, old.Spec.StopGrace)
	}
}

// parked: the board is in Maintenance, and the instance waits there, stopped,
// for the board to come back.
func (it *item) parked() bool {
	return it.board.Node.Status == topology.StatusMaintenance && (it.slot.service.def.Mode == workload.ModeGlobal || it.pinned())
}

// idle: its board is lost, or it is parked. What is idle is neither moved nor
// judged.
func (it *item) idle() bool { return it.board.Lost || it.parked() }

// pinned: it is bound to its board, or belongs to one that is.
func (it *item) pinned() bool { return it.bound() || it.besideData() }

// bound: its data lie on its board, or its service is to run on that one only.
func (it *item) bound() bool {
	s := &it.slot.service.def
	return it.hasData() || s.Placement.Node != "" && forbids(s, it.board.Node) == ""
}

func (it *item) hasData() bool { return len(it.Spec.HomeVolumes(it.Volumes)) > 0 }

// findVolumes notes where named volumes lie, or will lie.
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
