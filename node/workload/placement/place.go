package placement

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// ask is a search for a board.
type ask struct {
	slot *slot
	// def to be placed, with the volumes of its revision.
	def     *workload.Service
	volumes map[string]workload.Volume
	// instead counts as gone; only, where set, is the one board that is looked at.
	instead *item
	only    *board
}

// search is the last one of a service that was in vain.
type search struct {
	changes int
	why     string
}

// find returns the best board that takes an instance, or nil and why there is
// none. What runs is never moved for balance, so the order among those that fit
// is asked for once in an instance's life.
func (p *planner) find(q ask) (*board, string) {
	s := q.slot.service
	plain := q.instead == nil && q.only == nil && len(q.slot.items) == 0 && q.def == &s.def
	if plain && s.vain.why != "" && s.vain.changes == p.changes {
		return nil, s.vain.why
	}
	var best candidate
	homes := p.homes(q)
	if why := q.lacksData(homes); why != "" {
		return nil, why
	}
	for _, b := range p.boards {
		if p.refuses(q, b, homes) != "" {
			continue
		}
		c := candidate{b, q.near(b), tie(q.slot, b)}
		if best.board == nil || q.better(c, best) {
			best = c
		}
	}
	if best.board != nil {
		return best.board, ""
	}
	why := p.explain(q, homes)
	if plain {
		s.vain = search{changes: p.changes, why: why}
	}
	return nil, why
}

// candidate is a board that takes an instance.
type candidate struct {
	*board
	// near is how well it suits those that the instance reaches by name, and rank
	// breaks ties.
	near int
	rank uint64
}

// tie breaks a tie the same way at any time.
func tie(s *slot, b *board) uint64 {
	h := fnv.New64a()
	for _, part := range [...]string{s.service.app.Record.Name, s.service.name, s.name, b.Node.ID} {
		h.Write([]byte(part))
		h.Write([]byte{0})
	}
	return h.Sum64()
}

// better reports whether x is to be preferred to y.
func (q ask) better(x, y candidate) bool {
	s := q.slot.service
	if rx, ry := q.runs(x.board), q.runs(y.board); rx != ry {
		return rx
	}
	if x.near != y.near {
		return x.near > y.near
	}
	for i, label := range s.def.Placement.Spread {
		if nx, ny := s.spread[i][x.Node.Labels[label]], s.spread[i][y.Node.Labels[label]]; nx != ny {
			return nx < ny
		}
	}
	if nx, ny := s.count[x.index], s.count[y.index]; nx != ny {
		return nx < ny
	}
	if nx, ny := s.app.count[x.index], s.app.count[y.index]; nx != ny {
		return nx < ny
	}
	if x.claims != y.claims {
		return x.claims < y.claims
	}
	if sx, sy := x.share(), y.share(); sx != sy {
		return sx < sy
	}
	if nx, ny := len(x.items), len(y.items); nx != ny {
		return nx < ny
	}
	return cmp.Or(cmp.Compare(x.rank, y.rank), cmp.Compare(x.Node.ID, y.Node.ID)) < 0
}

// runs reports whether the board says that it runs this very instance, though no
// plan has it: what the masters have lost in a restore and is deployed again, or
// what has only just been taken away. It goes on there, as it is.
func (q ask) runs(b *board) bool {
	hash := q.slot.service.hash
	if q.def == q.slot.service.good {
		hash = q.slot.service.goodHash
	}
	return len(b.Statuses) > 0 && b.Statuses[q.slot.id(hash)].State.Runs()
}

// share of the memory that is reserved, in thousandths.
func (b *board) share() int64 {
	if b.memoryAll == 0 {
		return 1000
	}
	return b.memory * 1000 / b.memoryAll
}

// refuses says why a board does not take an instance, empty where it does.
func (p *planner) refuses(q ask, b *board, homes []home) string {
	if q.only != nil && b != q.only {
		return "is out of the question"
	}
	if why := q.refusal(b); why != "" {
		return why
	}
	if why := b.older(workload.Instance{DataOn: p.dataOn(q.slot)}.Requires()); why != "" {
		return why
	}
	if why := q.unconnected(b); why != "" {
		return why
	}
	for _, h := range homes {
		if why := h.refuses(b); why != "" {
			return why
		}
	}
	if why := q.slot.service.apart(q.def, b); why != "" {
		return why
	}
	if most := q.def.Placement.MaxPerNode; most > 0 {
		if n := q.others(b); n >= most {
			return fmt.Sprintf("has %d of it already, which is the most", n)
		}
	}
	if why := b.short(q); why != "" {
		return why
	}
	if why := b.collides(q); why != "" {
		return why
	}
	return p.traced(q, b)
}

// others counts the other slots of the service that are on a board. One has two
// instances there while it is being updated.
func (q ask) others(b *board) int {
	n := 0
	for _, sl := range q.slot.service.slots {
		if sl != q.slot && slices.ContainsFunc(sl.items, func(it *item) bool { return it.board == b }) {
			n++
		}
	}
	return n
}

// refusal by what does not depend on other instances. Only the revision that is
// to run has its answers kept.
func (q ask) refusal(b *board) string {
	s := q.slot.service
	if q.def == &s.def {
		return s.refusal(b)
	}
	return cmp.Or(forbids(q.def, b.Node), b.unready(), b.older(s.goodRequires), b.lacks(q.def))
}

// unconnected names an external network that the board does not have. Nothing is known of an
// older node's.
func (q ask) unconnected(b *board) string {
	if len(b.Networks) == 0 {
		return ""
	}
	a := q.slot.service.app
	networks := a.def.Networks
	if q.def == q.slot.service.good {
		networks = a.Good.Networks
	}
	for _, use := range q.def.Spec.Networks {
		if n := networks[use.Name]; n.External && !use.Cluster && !slices.Contains(b.Networks, n.Name) {
			return noNetwork + n.Name
		}
	}
	return ""
}

// short says which resource is not left.
func (b *board) short(q ask) string {
	want := q.def.Spec.Reservations
	memory, cpu := b.memory, b.cpu
	if q.instead != nil && q.instead.board == b {
		memory -= q.instead.Spec.Reservations.Memory
		cpu -= nano(q.instead.Spec.Reservations.CPU)
	}
	switch {
	case want.Memory > 0 && memory+want.Memory > b.memoryAll:
		free := max(b.memoryAll-memory, 0) >> 20
		return fmt.Sprintf("%d MB of %d MB are free, %d MB are asked for", free, b.Node.Resources.Memory, (want.Memory+1<<20-1)>>20)
	case want.CPU > 0 && cpu+nano(want.CPU) > b.cpuAll:
		free := float64(max(b.cpuAll-cpu, 0)) / billion
		return fmt.Sprintf("%.3g of %d CPUs are free, %.3g are asked for", free, b.Node.Resources.CPU, want.CPU)
	}
	return ""
}

// collides says which port or device is taken.
func (b *board) collides(q ask) string {
	if why := cmp.Or(b.crowded(q), b.full(q)); why != "" {
		return why
	}
	for _, p := range q.def.Spec.Ports {
		if p.HostPort == 0 || q.def.Spec.Everywhere(p) { // then it is one app's on all boards
			continue
		}
		if slices.ContainsFunc(workload.NodePorts(b.Node), p.Meets) {
			return fmt.Sprintf("port %s is piccolo's own", p)
		}
		for _, it := range b.ports[p.HostPort] {
			if it != q.instead && slices.ContainsFunc(it.Spec.Ports, func(o workload.PublishedPort) bool { return p.Meets(o) }) {
				return fmt.Sprintf("port %s is taken by %s", p, it.ID)
			}
		}
	}
	for _, d := range q.def.Spec.Devices {
		for _, it := range b.devices[d.Source] {
			if it != q.instead && (q.def.Placement.DevicesAlone || it.alone()) {
				return fmt.Sprintf("%s is taken by %s", d.Source, it.ID)
			}
		}
	}
	return ""
}

// alone reports whether the instance has its devices alone.
func (it *item) alone() bool {
	if it.def != nil {
		return it.def.Placement.DevicesAlone
	}
	return it.slot.service.def.Placement.DevicesAlone
}

// home is where a named volume of an instance is; nowhere yet where boards is
// empty.
type home struct {
	// name of the volume; empty: what binds the instance are others that it reaches
	// by name.
	name     string
	boards   map[*board]bool
	external bool
	// left is the removed node that had it, empty for none; copies are the boards that
	// have another one of the same name.
	left   string
	copies []string
}

func (h home) refuses(b *board) string {
	switch {
	case h.boards[b]:
		return ""
	case len(h.boards) == 0 && !h.external:
		return ""
	case len(h.boards) == 0:
		return "has no volume " + h.name
	}
	names := make([]string, 0, len(h.boards))
	for on := range h.boards {
		names = append(names, on.Node.Name)
	}
	slices.Sort(names)
	if h.name == "" {
		return "is not beside those that it reaches by name, which are bound to " + andList(names)
	}
	return fmt.Sprintf("is not where its data lie (volume %s on %s)", h.name, andList(names))
}

// homes are the places of the volumes that bind the instance: where the slot is
// now, else where the volume lies and no other slot of the service has it.
func (p *planner) homes(q ask) []home {
	s := q.slot.service
	if q.def.Mode == workload.ModeGlobal {
		return nil
	}
	var out []home
	for _, it := range q.slot.items {
		if it.besideData() && q.fitsInsteadOf(it) {
			out = append(out, home{boards: map[*board]bool{it.board: true}})
			break
		}
	}
	for _, v := range q.def.Spec.HomeVolumes(q.volumes) {
		volume := q.volumes[v]
		h := home{name: workload.VolumeName(s.app.Record.Name, v, volume), boards: map[*board]bool{}, external: volume.External}
		for _, it := range q.slot.items {
			if slices.Contains(it.Spec.HomeVolumes(it.Volumes), v) {
				h.boards[it.board] = true
			}
		}
		if len(h.boards) == 0 {
			left := p.leftVolumes[h.name]
			h.left = left.node
			for b := range p.volumes[h.name] {
				switch {
				case !volume.External && s.count[b.index] > 0:
				case left.others[b.Node.ID]:
					h.copies = append(h.copies, b.Node.Name)
				default:
					h.boards[b] = true
				}
			}
		}
		out = append(out, h)
	}
	return out
}

// fitsInsteadOf reports whether a new instance can take the place of an old one.
func (q ask) fitsInsteadOf(it *item) bool {
	q.instead = it
	b := it.board
	return !anyOf(b.short(q), b.collides(q)) && (!b.Reported || b.lacks(q.def) == "")
}

// trace is a container of a slot on a board whose plan does not have it.
type trace struct {
	board *board
	id    string
}

// findTraces looks for what still runs of exclusive services.
func (p *planner) findTraces() {
	p.traces = map[string][]trace{}
	for _, b := range p.boards {
		for id, st := range b.Statuses {
			a := p.byName[st.App]
			if a == nil || a.byName[st.Service] == nil || !a.byName[st.Service].def.Exclusive || ended(st) {
				continue
			}
			key := workload.SlotName(st.App, st.Service, st.Slot)
			p.traces[key] = append(p.traces[key], trace{board: b, id: id})
		}
	}
}

// ended: nothing of the instance runs.
func ended(st workload.InstanceStatus) bool {
	return st.State == workload.StateStopped || st.State == workload.StateFailed || st.State == workload.StatePending && st.Container == ""
}

// traced guards exclusive slots: elsewhere nothing may run, nor be asked to.
func (p *planner) traced(q ask, b *board) string {
	if !q.def.Exclusive {
		return ""
	}
	for _, it := range q.slot.items {
		if it.board != b && it != q.instead && !it.board.Released {
			return it.board.Node.Name + " may still run the one before"
		}
	}
	for _, t := range p.traces[q.slot.key()] {
		if t.board != b && !t.board.Released && (q.instead == nil || t.id != q.instead.ID) {
			return t.board.Node.Name + " still runs " + t.id
		}
	}
	return ""
}

// stoppedForSure: it was told to stop, and has obeyed. That it obeyed an earlier
// word does not count: it may have been started since. Nor may the one before run, whose place it has taken.
func (it *item) stoppedForSure() bool {
	st := it.status
	if !it.Instance.Stopped || it.board.Lost || !it.known || !st.Halted || st.StopMark != it.StopMark {
		return false
	}
	for id, other := range it.board.Statuses {
		if id != it.ID && other.App == it.App && other.Service == it.Service && other.Slot == it.Slot && !ended(other) {
			return false
		}
	}
	return true
}

// leftVolume is one that was on a node which was removed.
type leftVolume struct {
	node string
	// others have one of the same name that is not this one.
	others map[string]bool
}

// findLeft notes what of the apps was on removed nodes.
func (p *planner) findLeft() {
	p.leftVolumes, p.leftSlots = map[string]leftVolume{}, map[string]string{}
	for _, d := range p.Left {
		for name, v := range d.Volumes {
			l, ok := p.leftVolumes[name]
			if !ok {
				l = leftVolume{node: d.Name, others: map[string]bool{}}
			}
			l.others[d.Node] = true // it may be seen still
			for _, id := range v.Others {
				l.others[id] = true
			}
			p.leftVolumes[name] = l
		}
		for _, slot := range d.Slots {
			p.leftSlots[slot] = d.Name
		}
	}
}

// lacksData says which removed node has the data of an instance that has no home; empty for
// none.
func (q ask) lacksData(homes []home) string {
	for _, h := range homes {
		if len(h.boards) > 0 || h.left == "" {
			continue
		}
		why := fmt.Sprintf("its volume was on %s, which was removed: bring that board back, or `piccolo app start %s --empty`", h.left, q.slot.service.app.Record.Name)
		if len(h.copies) > 0 {
			slices.Sort(h.copies)
			why += fmt.Sprintf(", which would use another volume %s that is on %s", h.name, andList(h.copies))
		}
		return why
	}
	return ""
}

// dataOn is the removed node that had the files of a slot.
func (p *planner) dataOn(sl *slot) string {
	return p.leftSlots[sl.key()]
}
