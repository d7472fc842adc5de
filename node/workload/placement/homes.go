package placement

import (
	"cmp"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// dataState is the combined effect of the Homes of the data that a container mounts.
type dataState struct {
	// node is the ID of the only node that may run the container, and wait is why it may not run. Both may be empty.
	node, wait string
	// unprepared means that some of the data should have copies, but has no Home yet.
	unprepared bool
	// revisions lists the values of Home.Revision.
	revisions []int
	postponed bool
	failure   string
	standby   []string
	mounts    map[string]workload.MountHome
}

const (
	waitUnprepared = "waiting for its protected data to be set up"
	waitRevision   = "waiting for its data to be prepared"
)

// findProtected collects the keys of the data that should have copies.
func (p *planner) findProtected() {
	p.protected = map[string]bool{}
	for i := range p.Targets {
		standing := p.Targets[i].Standing()
		for source, protection := range standing.Protections {
			if protection.Copies != nil {
				p.protected[workload.VolumeName(standing.Name, source, standing.Volumes[source])] = true
				p.protected[standing.Name+":"+source] = true
			}
		}
	}
}

// dataStateOf returns the dataState of a container of s with the given spec and volumes.
func (p *planner) dataStateOf(
	s *service,
	spec workload.ContainerSpec,
	volumes map[string]workload.Volume,
) (data dataState) {
	if len(p.Homes)+len(p.protected) == 0 {
		return data
	}
	anonymous := p.homeOfAnonymous(s)
	data.node = anonymous.Node
	data.wait = anonymous.Wait
	data.standby = slices.Clip(anonymous.Standby)
	split := false
	for _, m := range spec.Mounts {
		key := m.DataKey(s.app.Record.Name, volumes)
		h := p.Homes[key]
		if !data.unprepared {
			data.unprepared = p.protected[key] && h.Dir == ""
		}
		if h.Postponed {
			data.postponed = true
		}
		data.wait = cmp.Or(data.wait, h.Wait)
		data.failure = cmp.Or(data.failure, h.Failure)
		data.standby = append(data.standby, h.Standby...)
		if h.Revision != 0 {
			data.revisions = append(data.revisions, h.Revision)
		}
		if h.Node != "" && s.def.Mode != workload.ModeGlobal {
			data.node = cmp.Or(data.node, h.Node)
			split = split || data.node != h.Node
		}
		if h.Dir != "" || h.Generation != 0 {
			if data.mounts == nil {
				data.mounts = map[string]workload.MountHome{}
			}
			data.mounts[m.Source] = workload.MountHome{Dir: h.Dir, Generation: h.Generation}
		}
	}
	if split { // any other reason comes first, because a move cannot fetch data from a removed node
		data.wait = cmp.Or(data.wait, "its volumes are on different nodes: move them to one with `piccolo volume move`")
	}
	return data
}

// preparedFor reports whether the data allows new containers of an app revision.
func (data dataState) preparedFor(revision int) bool {
	return !slices.ContainsFunc(data.revisions, func(r int) bool { return r != revision })
}

// unpin drops the pin of a service that follows its data, unless it also mounts a host path that stays behind.
func (p *planner) unpin(s *service, def *workload.Service, volumes map[string]workload.Volume) {
	behind := func(m workload.Mount) bool {
		key := m.DataKey(s.app.Record.Name, volumes)
		return m.Type == workload.MountBind && key != "" && p.Homes[key].Node == ""
	}
	if p.dataStateOf(s, def.Spec, volumes).node != "" && !slices.ContainsFunc(def.Spec.Mounts, behind) {
		def.Placement.Node = ""
	}
}

// applyHomes applies the Homes to an instance.
func (p *planner) applyHomes(it *item) {
	s := it.slot.service
	had := it.Homes
	data := p.dataStateOf(s, it.Spec, it.Volumes)
	it.Homes = data.mounts
	it.Wait = data.wait
	it.homed = data.node != ""
	it.path = p.tiedPath(it)
	it.astray = it.homed && data.node != it.board.Node.ID
	if it.astray {
		it.Homes = had
		it.Wait = cmp.Or(data.wait, "its data is on "+p.nameOf(data.node))
		return
	}
	for source, h := range had {
		if data.unprepared && h.Dir != "" && data.mounts[source].Dir == "" { // never go back to the plain data
			it.Homes = had
			it.Wait = cmp.Or(it.Wait, waitUnprepared)
		}
	}
	awaitsUpdate := !it.want && !s.gone && s.app.moving()
	if awaitsUpdate && !data.preparedFor(s.app.def.Revision) && !data.postpones(s.app) {
		it.Wait = cmp.Or(it.Wait, waitRevision)
	}
}

func (p *planner) nameOf(node string) string {
	if b := p.boardOf(node); b != nil {
		return b.Node.Name
	}
	return "node " + node + ", which is not in the cluster"
}

// awaitsData returns why no node may run the requested instance for now, or "".
func (p *planner) awaitsData(q request) string {
	s := q.slot.service
	data := p.dataStateOf(s, q.def.Spec, q.volumes)
	moves := slices.ContainsFunc(q.slot.items, func(it *item) bool { return it.def == q.def })
	switch {
	case data.wait != "":
		return data.wait
	case data.unprepared:
		return waitUnprepared
	case data.node != "" && p.boardOf(data.node) == nil:
		return "its data is on " + p.nameOf(data.node)
	case q.def == &s.def && s.app.moving() && !moves && !data.preparedFor(s.app.def.Revision):
		return waitRevision
	case q.def == &s.def && s.changed && !moves && p.awaitsSnapshot(s.app):
		return waitRevision
	}
	return ""
}

// awayFromData returns a reason if the Homes rule out b for the requested instance.
func (p *planner) awayFromData(q request, b *board) string {
	data := p.dataStateOf(q.slot.service, q.def.Spec, q.volumes)
	if data.node != "" && data.node != b.Node.ID {
		return "does not have its data, which is on " + p.nameOf(data.node)
	}
	return ""
}

// waitsForData reports whether the slot's instance is stopped, or cannot be placed, because of a Home.
func (p *planner) waitsForData(sl *slot) bool {
	s := sl.service
	return slices.ContainsFunc(sl.items, func(it *item) bool { return it.Wait != "" }) ||
		sl.pending && p.awaitsData(request{slot: sl, def: &s.def, volumes: s.app.def.Volumes}) != ""
}

// converting reports whether a rollout adds or removes the copies of the slot's data, and its instance does not run on
// the converted data yet.
func (p *planner) converting(sl *slot) bool {
	s := sl.service
	a := sl.service.app
	if a.Good == nil || !a.moving() {
		return false
	}
	return slices.ContainsFunc(s.def.Spec.Mounts, func(m workload.Mount) bool {
		if !a.converts(m) {
			return false
		}
		key := m.DataKey(a.Record.Name, a.def.Volumes)
		wantsCopies := p.protected[key]
		hasCopies := p.Homes[key].Dir != ""
		if wantsCopies != hasCopies {
			return true
		}
		return slices.ContainsFunc(sl.items, p.switchingData)
	})
}

// switchingData reports whether the instance has yet to mount its data at the current location, or is still starting.
func (p *planner) switchingData(it *item) bool {
	if it.Wait != "" || it.status.Homes != it.HomesMark() {
		return true
	}
	return !it.serves() && p.failed(it).Plain == "" && !it.idle()
}

// reserveStandby charges each service's memory to the nodes that stand by for its data, and lists its image for them.
func (p *planner) reserveStandby(a *app) {
	for _, s := range a.services {
		if len(s.wanted) == 0 {
			continue
		}
		data := p.dataStateOf(s, s.def.Spec, a.def.Volumes)
		for _, b := range p.boards {
			if !slices.Contains(data.standby, b.Node.ID) {
				continue
			}
			if s.count[b.index] == 0 && b.Node.ID != data.node {
				b.reserve(s.def.Spec.Reservations.Memory)
			}
			p.listStandby(b, a, &s.def)
		}
	}
}

// Candidates returns the IDs of the nodes that can run the given services of an app together, regardless of where their
// data is. Nodes that already run them come first, then a node that they are pinned to or share files with,
// then the least loaded ones.
func (s Situation) Candidates(name string, services []string) []string {
	p := newPlanner(s)
	for _, a := range p.apps {
		p.begin(a)
	}
	p.account()
	a := p.byName[name]
	if a == nil {
		return nil
	}
	var found []*board
	near := map[*board]int{}
	for _, b := range p.boards {
		fits := b.unready() == ""
		for _, it := range slices.Clone(b.items) {
			if it.App == name && slices.Contains(services, it.Service) {
				b.drop(it)
				near[b] += 2
			}
		}
		for _, def := range a.def.Services {
			if !slices.Contains(services, def.Name) {
				continue
			}
			sv := a.byName[def.Name]
			if def.Placement.Node != "" && forbids(&def, &b.Node) == "" {
				near[b]++
			}
			for _, m := range sv.mounts {
				if len(sv.wanted) > 0 && slices.Contains(p.sharedFiles(sv.wanted[0], m.path), b) {
					near[b]++
				}
			}
			if PinnedForData(def) {
				def.Placement.Node = ""
			}
			ofService := func(i workload.Instance) bool { return i.App == name && i.Service == def.Name }
			if !slices.ContainsFunc(p.out.Standby[b.Node.ID], ofService) { // a standby has already reserved it
				b.reserve(def.Spec.Reservations.Memory)
			}
			b.cpu += nano(def.Spec.Reservations.CPU)
			hasMemory := def.Spec.Reservations.Memory == 0 || b.memory <= b.memoryAll
			hasCPU := def.Spec.Reservations.CPU == 0 || b.cpu <= b.cpuAll
			fits = fits && hasMemory && hasCPU
			if !fits {
				continue
			}
			q := request{slot: &slot{service: sv}, def: &def}
			refusal := cmp.Or(
				forbids(&def, &b.Node),
				b.older(sv.requires),
				b.lacks(&def),
				q.unconnected(b),
				b.collides(q).Plain,
			)
			fits = refusal == ""
		}
		if fits {
			found = append(found, b)
		}
	}
	lean.SortStableFunc(found, func(x, y *board) int {
		return cmp.Or(
			cmp.Compare(near[y], near[x]),
			cmp.Compare(x.share, y.share),
			cmp.Compare(len(x.items), len(y.items)),
		)
	})
	var out []string
	for _, b := range found {
		out = append(out, b.Node.ID)
	}
	return out
}

// PinnedForData reports whether a service's pin only records where its writable host paths are. Those can be moved,
// unlike read-only paths and node addresses.
func PinnedForData(s workload.Service) bool {
	fixed := func(m workload.Mount) bool {
		return m.Type == workload.MountBind && m.ReadOnly && !workload.OnEveryBoard(m.Source)
	}
	return len(s.Spec.WrittenPaths()) > 0 &&
		!slices.ContainsFunc(s.Spec.Mounts, fixed) &&
		!slices.ContainsFunc(s.Spec.Ports, func(p workload.PublishedPort) bool {
			return p.HostIP != "" && p.HostIP != "0.0.0.0"
		})
}
