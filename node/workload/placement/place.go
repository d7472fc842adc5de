package placement

import (
	"cmp"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// request asks for a node to run an instance on.
type request struct {
	slot *slot
	// def is the service to place, and volumes are the volumes of its revision.
	def     *workload.Service
	volumes map[string]workload.Volume
	// instead is the instance being replaced, whose resources count as free. only, if set, restricts the search to one
	// node.
	instead *item
	only    *board
	// recovers means that the slot is down, so nodes with the image are preferred. seeksImage also excludes the nodes
	// that have failed to get it.
	recovers, seeksImage bool
}

// search caches a service's last failed search.
type search struct {
	changes int
	why     workload.Text
}

// find returns the best node for an instance, or nil and the reason why none fits. Running instances are not
// rebalanced, so the ranking applies only once in an instance's life.
func (p *planner) find(q request) (*board, workload.Text) {
	s := q.slot.service
	// The empty slots of a service share a failed search, unless each may have files of its own.
	emptySlot := q.instead == nil && len(q.slot.items) == 0
	cacheable := emptySlot && q.only == nil && q.def == &s.def && len(s.mounts) == 0
	if cacheable && s.failedSearch.why.Plain != "" && s.failedSearch.changes == p.changes {
		return nil, s.failedSearch.why
	}
	homes := p.homes(q)
	if why := p.splitData(q, homes); why != "" {
		return nil, workload.ReasonCannotMove.Say(why)
	}
	if why := cmp.Or(p.awaitsData(q), p.awaitsChoice(q, homes)); why != "" {
		return nil, workload.Say(why)
	}
	// Ranking is cheap and checking is not, and the first choice usually passes.
	passes := func(b *board) bool {
		return !q.cannotGetImage(b, p.imageOn(b, q)) && p.refuses(q, b, homes).kind == accepted
	}
	best := p.best(q, func(*board) bool { return true })
	if best != nil && !passes(best) {
		best = p.best(q, passes)
	}
	if best != nil {
		return best, workload.Text{}
	}
	if q.seeksImage { // the instance keeps its own reason
		return nil, workload.Text{}
	}
	why := p.explain(q, homes)
	if cacheable {
		s.failedSearch = search{changes: p.changes, why: why}
	}
	return nil, why
}

// best returns the highest-ranked node that passes, or nil. It calls passes only for the best node so far.
func (p *planner) best(q request, passes func(*board) bool) *board {
	s := q.slot.service
	boards := p.boards
	if q.only != nil {
		boards = []*board{q.only}
	} else if q.def == &s.def {
		boards = p.eligible(s)
	}
	var best candidate
	id := q.id()
	seed := hashed(fnvOffset, s.app.Record.Name, s.name, q.slot.name)
	for _, b := range boards {
		c := candidate{board: b, runs: len(b.Statuses) > 0 && b.Statuses[id].State.Runs()}
		if q.recovers || len(s.company) > 0 {
			c.near = q.near(b)
			c.image = p.imageOn(b, q)
		}
		if (best.board == nil || s.better(&c, &best, seed)) && passes(b) {
			best = c
		}
	}
	return best.board
}

// candidate is a node that an instance may be placed on.
type candidate struct {
	*board
	// runs means that the node is running this exact instance although no plan contains it. That happens when an app
	// lost in a restore is redeployed, or when the instance was just removed. Placing it there leaves the container
	// untouched.
	runs bool
	// near is the affinity score from request.near, and image the result of imageOn.
	near, image int
	// hash caches the result of rank.
	hash uint64
}

// rank returns a hash of the slot and the node, which breaks ties.
func (c *candidate) rank(seed uint64) uint64 {
	if c.hash == 0 {
		c.hash = hashed(seed, c.Node.ID)
	}
	return c.hash
}

const fnvOffset, fnvPrime = 14695981039346656037, 1099511628211

// hashed continues the FNV-1a hash h with the parts, each followed by a zero byte.
func hashed(h uint64, parts ...string) uint64 {
	for _, part := range parts {
		for i := range len(part) {
			h = (h ^ uint64(part[i])) * fnvPrime
		}
		h *= fnvPrime
	}
	return h
}

// better reports whether x is preferred to y for an instance of s. seed is a hash of the slot.
// It runs for every instance and node, so it avoids cmp.Or, which evaluates all its arguments.
func (s *service) better(x, y *candidate, seed uint64) bool {
	if x.runs != y.runs {
		return x.runs
	}
	if x.near != y.near {
		return x.near > y.near
	}
	for _, l := range s.spread {
		if n := l.count[l.group[x.index]] - l.count[l.group[y.index]]; n != 0 {
			return n < 0
		}
	}
	switch {
	case s.count[x.index] != s.count[y.index]:
		return s.count[x.index] < s.count[y.index]
	case x.image != y.image:
		return x.image > y.image
	case s.app.count[x.index] != s.app.count[y.index]:
		return s.app.count[x.index] < s.app.count[y.index]
	case x.claims != y.claims:
		return x.claims < y.claims
	case x.share != y.share:
		return x.share < y.share
	case len(x.items) != len(y.items):
		return len(x.items) < len(y.items)
	}
	return x.rank(seed) < y.rank(seed)
}

// id returns the ID of the requested instance.
func (q request) id() string {
	if s := q.slot.service; q.def == s.good {
		return q.slot.id(s.goodHash)
	}
	return q.slot.id(q.slot.service.hash)
}

// refuses returns why the instance cannot be placed on b, or accepted if it can.
func (p *planner) refuses(q request, b *board, homes []home) rejection {
	if q.only != nil && b != q.only {
		return rejection{unsuitable, "is not a candidate"}
	}
	if why := cmp.Or(q.refusal(b), p.awayFromData(q, b)); why != "" {
		return rejection{unsuitable, why}
	}
	if why := q.unconnected(b); why != "" {
		return rejection{noNetwork, why}
	}
	for _, h := range homes {
		if why := h.refuses(b); why != "" {
			return rejection{unsuitable, why}
		}
	}
	if why := q.slot.service.apart(q.def, b); why != "" {
		return rejection{unsuitable, why}
	}
	if most := q.def.Placement.MaxPerNode; most > 0 {
		if n := q.otherSlotsOn(b); n >= most {
			return rejection{unsuitable, fmt.Sprintf("has reached the service's limit of %d per node", n)}
		}
	}
	if why := b.shortage(q); why != "" {
		return rejection{noRoom, why}
	}
	if why := b.collides(q).Plain; why != "" {
		return rejection{collision, why}
	}
	if why := p.runsElsewhere(q, b); why != "" {
		return rejection{unsuitable, why}
	}
	return rejection{kind: accepted}
}

// otherSlotsOn counts the service's other slots on b. It counts slots because one slot may have two instances during an
// update.
func (q request) otherSlotsOn(b *board) int {
	n := 0
	for _, sl := range q.slot.service.slots {
		if sl != q.slot && slices.ContainsFunc(sl.items, func(it *item) bool { return it.board == b }) {
			n++
		}
	}
	return n
}

// refusal returns why b is unsuitable regardless of other instances.
func (q request) refusal(b *board) string {
	s := q.slot.service
	if q.def == &s.def {
		return s.refusal(b)
	}
	return cmp.Or(forbids(q.def, &b.Node), b.unready(), b.older(s.goodRequires), b.lacks(q.def))
}

// unconnected returns a reason if b lacks an external network that the instance needs.
func (q request) unconnected(b *board) string {
	if name := q.missingNetwork(b); name != "" {
		return "has no network " + name
	}
	return ""
}

// missingNetwork returns the name of such a network, or "". A node whose networks are unknown always passes.
func (q request) missingNetwork(b *board) string {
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
			return n.Name
		}
	}
	return ""
}

// fits reports whether b has the resources, ports and devices for the instance.
func (b *board) fits(q request) bool { return cmp.Or(b.shortage(q), b.collides(q).Plain) == "" }

// shortage returns a reason if b has too little unreserved memory or CPU.
func (b *board) shortage(q request) string {
	want := q.def.Spec.Reservations
	memory, cpu := b.memory, b.cpu
	if q.instead != nil && q.instead.board == b {
		memory -= q.instead.reserved().Memory
		cpu -= nano(q.instead.reserved().CPU)
	}
	switch {
	case want.Memory > 0 && memory+want.Memory > b.memoryAll:
		free := max(b.memoryAll-memory, 0) >> 20
		requested := (want.Memory + 1<<20 - 1) >> 20 // rounded up
		return fmt.Sprintf("insufficient memory (%d MiB of %d MiB free, %d MiB requested)",
			free, b.Node.Resources.Memory, requested)
	case want.CPU > 0 && cpu+nano(want.CPU) > b.cpuAll:
		free := float64(max(b.cpuAll-cpu, 0)) / billion
		return fmt.Sprintf("insufficient CPU (%.3g of %d free, %.3g requested)", free, b.Node.Resources.CPU, want.CPU)
	}
	return ""
}

// collides returns a reason if a port or device is in use on b, or if a network or the plan is full.
func (b *board) collides(q request) workload.Text {
	if why := cmp.Or(b.crowded(q), b.full(q)); why != "" {
		return workload.Say(why)
	}
	for _, p := range q.def.Spec.Ports {
		if p.HostPort == 0 || q.def.Spec.Everywhere(p) { // a cluster-wide port belongs to one app on all nodes
			continue
		}
		if slices.ContainsFunc(workload.NodePorts(b.Node), p.Meets) {
			return workload.Say("port ", p, " is reserved by piccolo")
		}
		for _, it := range b.ports[p.HostPort] {
			if it != q.instead && slices.ContainsFunc(it.Spec.Ports, p.Meets) {
				return workload.Say("port ", p, " is in use", workload.AboutOthers(" by "+it.ID))
			}
		}
	}
	for _, d := range q.def.Spec.Devices {
		for _, it := range b.devices[d.Source] {
			if it != q.instead && (q.def.Placement.DevicesAlone || it.needsDevicesAlone()) {
				return workload.Say(d.Source, " is in use", workload.AboutOthers(" by "+it.ID))
			}
		}
	}
	return workload.Text{}
}

// needsDevicesAlone reports whether the instance needs exclusive access to its devices.
func (it *item) needsDevicesAlone() bool {
	if it.def != nil {
		return it.def.Placement.DevicesAlone
	}
	return it.slot.service.def.Placement.DevicesAlone
}

// home is the location of one of an instance's named volumes or host paths. boards is empty if the volume does not
// exist yet.
type home struct {
	// name is the volume's name, and path the host path or a description of anonymous volumes. Both are empty if the
	// instance is instead tied to the node by services that it reaches by name.
	name, path string
	boards     map[*board]bool
	external   bool
	// wait, if set, is why the user must choose a version of the volume first.
	wait string
}

func (h home) refuses(b *board) string {
	switch {
	case h.boards[b], len(h.boards) == 0 && !h.external:
		return ""
	case len(h.boards) == 0:
		return "has no volume " + h.name
	}
	names := make([]string, 0, len(h.boards))
	for on := range h.boards {
		names = append(names, on.Node.Name)
	}
	slices.Sort(names)
	if h.path != "" {
		return fmt.Sprintf("does not have its data (%s is on %s)", h.path, andList(names))
	}
	if h.name == "" {
		return "does not run the services that it reaches by name, which are pinned to " + andList(names)
	}
	return fmt.Sprintf("does not have its data (volume %s is on %s)", h.name, andList(names))
}

// homes returns the locations of the volumes that tie the instance to a node. A slot stays where it has the volume.
// Otherwise it may use any node that has the volume and no other slot of the service.
func (p *planner) homes(q request) []home {
	s := q.slot.service
	if q.def.Mode == workload.ModeGlobal {
		return nil
	}
	var out []home
	for _, it := range q.slot.items {
		if !it.astray && it.besideData() && q.fitsInsteadOf(it) {
			out = append(out, home{boards: map[*board]bool{it.board: true}})
			break
		}
	}
	for _, v := range q.def.Spec.HomeVolumes(q.volumes) {
		volume := q.volumes[v]
		h := home{
			name:     workload.VolumeName(s.app.Record.Name, v, volume),
			boards:   map[*board]bool{},
			external: volume.External,
		}
		if p.Homes[h.name].Node != "" {
			continue
		}
		for _, it := range q.slot.items {
			isSame := func(key string) bool { return workload.VolumeName(it.App, key, it.Volumes[key]) == h.name }
			if slices.ContainsFunc(it.Spec.HomeVolumes(it.Volumes), isSame) {
				h.boards[it.board] = true
			}
		}
		if len(h.boards) == 0 {
			p.findVolume(q, v, &h)
		}
		out = append(out, h)
	}
	if h, tied := p.anonymousHome(q.slot); tied {
		out = append(out, h)
	}
	return p.pathHomes(q, out)
}

// fitsInsteadOf reports whether the new instance fits on a node once the given instance is removed from it.
func (q request) fitsInsteadOf(it *item) bool {
	q.instead = it
	b := it.board
	return b.fits(q) && (!b.Reported || b.lacks(q.def) == "")
}

// trace is a slot's container that a node still reports, possibly after it has left the node's plan.
type trace struct {
	board *board
	id    string
}

// findTraces collects the containers of exclusive services that may still be running.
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

// ended reports whether the instance has no running container.
func ended(st workload.InstanceStatus) bool {
	notCreated := st.State == workload.StatePending && st.Container == ""
	return st.State == workload.StateStopped || st.State == workload.StateFailed || notCreated
}

// runsElsewhere returns a reason if an exclusive slot is still running or planned on a node other than b.
func (p *planner) runsElsewhere(q request, b *board) string {
	if !q.def.Exclusive {
		return ""
	}
	for _, it := range q.slot.items {
		if it.board != b && it != q.instead && !it.board.Released {
			return it.board.Node.Name + " may still be running the previous instance"
		}
	}
	for _, t := range p.traces[q.slot.key()] {
		if t.board != b && !t.board.Released && (q.instead == nil || t.id != q.instead.ID) {
			return t.board.Node.Name + " is still running " + t.id
		}
	}
	return ""
}

// stopConfirmed reports whether the node has confirmed the latest stop request and the instance's predecessor has
// exited too. Confirmation of an earlier request does not count, because the instance may have been started since.
func (it *item) stopConfirmed() bool {
	st := it.status
	if !it.Instance.Stopped || it.board.Lost || !it.known {
		return false
	}
	if !st.Halted || st.StopMark != it.StopMark {
		return false
	}
	for id, other := range it.board.Statuses {
		sameSlot := other.App == it.App && other.Service == it.Service && other.Slot == it.Slot
		if sameSlot && id != it.ID && !ended(other) {
			return false
		}
	}
	return true
}
