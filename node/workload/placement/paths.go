package placement

import (
	"cmp"
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// pathUse is a slot's use of a host path on a node.
type pathUse struct {
	workload.KeptPath
	board  *board
	writes bool
	// past means that the use comes from Board.Paths instead of a plan.
	past bool
}

func (u pathUse) of(s *service) bool { return u.App == s.app.Record.Name && u.Service == s.name }

// hostMount is a mount whose files are at a host path.
type hostMount struct {
	path   string
	writes bool
	// target is the path in the container.
	target string
	// home is the Home.Node of the files, if any.
	home string
}

// hostMounts returns a container's mounts of host paths, except those that a protected disk replaces.
func (p *planner) hostMounts(
	s *service,
	spec workload.ContainerSpec,
	volumes map[string]workload.Volume,
) (out []hostMount) {
	for _, m := range spec.Mounts {
		if path := m.HostPath(volumes); path != "" {
			if key := m.DataKey(s.app.Record.Name, volumes); !p.protected[key] && p.Homes[key].Dir == "" {
				out = append(out, hostMount{path: path, writes: !m.ReadOnly, target: m.Target, home: p.Homes[key].Node})
			}
		}
	}
	return out
}

// roams reports whether a service accepts whatever files its node has.
func roams(s *workload.Service) bool {
	return s != nil && (s.Placement.Floating || s.Mode == workload.ModeGlobal)
}

// addPaths indexes the host paths of an instance.
func (p *planner) addPaths(it *item) {
	s := it.slot.service
	for _, m := range p.hostMounts(s, it.Spec, it.Volumes) {
		if it.slot.number() > 0 && !roams(s.app.Wanted.Service(s.name)) {
			p.paths = append(p.paths, pathUse{
				KeptPath: it.kept(m.path),
				board:    cmp.Or(p.boardOf(m.home), it.board),
				writes:   m.writes,
			})
		}
	}
}

func (it *item) kept(path string) workload.KeptPath {
	return workload.KeptPath{App: it.App, Service: it.Service, Slot: it.Slot, Path: path}
}

// unused reports whether the instance is known not to have written to a path yet, as when its first image is missing.
func (it *item) unused(path string) bool {
	switch {
	case it.slot.service.good != nil: // an earlier instance may have written to it
		return false
	case !it.known || it.board.Lost: // there is no current report
		return false
	case it.status.Container != "" || it.status.Completed:
		return false
	}
	return !slices.Contains(it.board.Paths, it.kept(path))
}

// tiedPath returns a host path that keeps the instance on its node, or "". A pin takes precedence over paths.
//
// A single instance may leave its files only if their node fails. During planned work they are not lost, so it stays,
// unless they are disposable.
func (p *planner) tiedPath(it *item) string {
	s := it.slot.service
	plannedWork := it.board.Node.Status == topology.StatusMaintenance && s.single()
	if roams(&s.def) && !plannedWork || s.def.Placement.Node != "" {
		return ""
	}
	for _, m := range p.hostMounts(s, it.Spec, it.Volumes) {
		writer := func(u pathUse) bool {
			return u.board == it.board && u.writes && !u.past && workload.PathsOverlap(u.Path, m.path)
		}
		onFileServer := it.board.Shares.Locate(m.path) != ""
		givenUp := roams(&s.def) && slices.Contains(s.def.Disposable, m.target)
		if onFileServer || givenUp || it.unused(m.path) {
			continue
		}
		if m.writes || slices.ContainsFunc(p.paths, writer) {
			return m.path
		}
	}
	return ""
}

// ownFiles returns the nodes on which a slot has written to a path. The record takes precedence during a rollout, so
// that the rollback of a new pin returns to the files.
func (p *planner) ownFiles(sl *slot, path string) []*board {
	var recorded, planned []*board
	for _, u := range p.paths {
		if u.past && u.of(sl.service) && u.Slot == sl.name && u.Path == path {
			recorded = append(recorded, u.board)
		}
	}
	for _, it := range sl.items {
		wrote := func(m hostMount) bool { return m.writes && workload.PathsOverlap(m.path, path) && !it.unused(m.path) }
		if slices.ContainsFunc(p.hostMounts(sl.service, it.Spec, it.Volumes), wrote) {
			planned = append(planned, it.board)
		}
	}
	if len(planned) == 0 || len(recorded) > 0 && sl.service.app.moving() {
		return recorded
	}
	return planned
}

// sharedFiles returns the nodes on which other slots write, or wrote, to a path. If they differ, the closest match
// wins.
func (p *planner) sharedFiles(sl *slot, path string) []*board {
	s := sl.service
	var ranked [5][]*board
	for _, u := range p.paths {
		inside := workload.PathWithin(u.Path, path)
		sameApp := u.App == s.app.Record.Name
		rank := 0
		switch {
		case !u.writes, !workload.PathsOverlap(u.Path, path):
			continue
		case u.of(s) && (!u.past || s.def.Replicas > 1): // replicas have their own files, as with a named volume
			continue
		case u.Path == path && sameApp:
		case inside && sameApp:
			rank = 1
		case inside && !u.past:
			rank = 2
		case inside:
			rank = 3
		case sameApp || !u.past:
			rank = 4
		default:
			continue
		}
		ranked[rank] = append(ranked[rank], u.board)
	}
	for _, boards := range ranked {
		if len(boards) > 0 {
			return boards
		}
	}
	return nil
}

// reaching returns the nodes that see the same files at path as one of the given nodes.
func (p *planner) reaching(boards []*board, path string) map[*board]bool {
	out := map[*board]bool{}
	for _, on := range boards {
		out[on] = true
		if remote := on.Shares.Locate(path); remote != "" {
			for _, b := range p.boards {
				if b.Shares.Locate(path) == remote {
					out[b] = true
				}
			}
		}
	}
	return out
}

// mounting returns the nodes that mount a file server at or above path. A root file system on NFS is not shared.
func (p *planner) mounting(path string) []*board {
	return slices.DeleteFunc(slices.Clone(p.boards), func(b *board) bool {
		return b.Shares.Locate(path) == "" || b.Shares["/"] != ""
	})
}

// pathHomes adds the locations of the requested instance's host paths to those of its volumes. A pin overrides them,
// so a deploy checks a new one first. Constraints and Homes separate a slot only from the files of other services.
func (p *planner) pathHomes(q request, homes []home) []home {
	s := q.slot.service
	mounts := p.hostMounts(s, q.def.Spec, q.volumes)
	if len(mounts) == 0 || roams(q.def) || roams(&s.def) || q.def.Placement.Node != "" {
		return homes
	}
	homed := p.dataStateOf(s, q.def.Spec, q.volumes).node != ""
	join := func(path string, boards map[*board]bool) {
		maps.DeleteFunc(boards, func(b *board, _ bool) bool { return forbids(q.def, &b.Node) != "" })
		if len(boards) == 0 || homed {
			return
		}
		for _, it := range q.slot.items { // an update does not move a service that already runs apart from the others
			mountsPath := func(m workload.Mount) bool { return m.HostPath(it.Volumes) == path }
			if slices.ContainsFunc(it.Spec.Mounts, mountsPath) {
				boards[it.board] = true
			}
		}
		homes = append(homes, home{path: path, boards: boards})
	}
	for _, m := range mounts {
		if m.home != "" {
			continue
		}
		if own := p.ownFiles(q.slot, m.path); len(own) > 0 {
			homes = append(homes, home{path: m.path, boards: p.reaching(own, m.path)})
		} else if shared := p.sharedFiles(q.slot, m.path); len(shared) > 0 {
			join(m.path, p.reaching(shared, m.path))
		} else if m.writes {
			join(m.path, p.reaching(p.mounting(m.path), m.path))
		}
	}
	path, boards := p.sharers(s)
	if !slices.ContainsFunc(homes, func(h home) bool { return h.local() }) {
		join(path, boards)
	}
	return homes
}

// local reports whether the home is the location of existing files that are not on a file server.
func (h home) local() bool {
	for b := range h.boards {
		if b.Shares.Locate(h.path) == "" {
			return true
		}
	}
	return false
}

// sharers returns the nodes of the nearest placed service that shares local files with s, directly or through services
// that are not placed yet, and the path of s that leads to it.
func (p *planner) sharers(s *service) (string, map[*board]bool) {
	via := map[*service]string{s: ""}
	boards := map[*board]bool{}
	for queue := []*service{s}; len(queue) > 0; queue = queue[1:] {
		for _, a := range p.apps {
			for _, o := range a.services {
				if _, seen := via[o]; seen || len(o.wanted) == 0 || roams(&o.def) {
					continue
				}
				path := p.sharedPath(queue[0], o)
				if path == "" {
					continue
				}
				via[o] = cmp.Or(via[queue[0]], path)
				queue = append(queue, o)
				for _, u := range p.paths {
					if u.of(o) {
						boards[u.board] = true
					}
				}
				if len(boards) > 0 {
					return via[o], boards
				}
			}
		}
	}
	return "", nil
}

// sharedPath returns a local path of s that overlaps with one of o, if one of the two services writes to it.
func (p *planner) sharedPath(s, o *service) string {
	for _, m := range s.mounts {
		for _, n := range o.mounts {
			if (m.writes || n.writes) && workload.PathsOverlap(m.path, n.path) && len(p.mounting(m.path)) == 0 {
				return m.path
			}
		}
	}
	return ""
}

// keepPaths computes Schedule.Paths. A path is recorded once a container has mounted it, and is forgotten when a
// completed change has given its slot other files for that path.
func (p *planner) keepPaths() {
	anyService := func(k workload.KeptPath) workload.KeptPath {
		k.Service = "" // a service may be renamed
		return k
	}
	recorded := map[workload.KeptPath]bool{} // in the previous schedule
	settled := map[workload.KeptPath]bool{}  // written by a slot whose rollout has ended
	used := map[*board][]workload.KeptPath{} // to be recorded now
	for _, u := range p.paths {
		recorded[u.KeptPath] = recorded[u.KeptPath] || u.past
	}
	for _, b := range p.boards {
		for _, it := range b.items {
			s := it.slot.service
			done := !s.app.moving() && s.app.rollout.State != workload.RolloutPaused
			for _, path := range it.Spec.WrittenPaths() {
				k := it.kept(path)
				if it.status.Container == "" && !slices.Contains(b.Paths, k) {
					continue
				}
				settled[anyService(k)] = done && !s.def.Placement.Floating // it leaves files on each of its nodes
				isLocal := it.Homes[path].Dir == "" && b.Shares.Locate(path) == ""
				if isLocal && s.def.Mode != workload.ModeGlobal && (done || !recorded[k]) {
					used[b] = append(used[b], k)
				}
			}
		}
	}
	p.out.Paths = map[string][]workload.KeptPath{}
	for _, b := range p.boards {
		list := slices.DeleteFunc(slices.Clone(b.Paths), func(k workload.KeptPath) bool {
			return settled[anyService(k)] && !slices.Contains(used[b], k)
		})
		for _, k := range used[b] {
			if slices.Contains(list, k) {
				continue
			}
			list = append(list, k)
			if len(list) > workload.MaxKeptPaths {
				mayForget := func(o workload.KeptPath) bool { return o == k || !slices.Contains(used[b], o) }
				oldest := slices.IndexFunc(list, mayForget)
				list = slices.Delete(list, oldest, oldest+1)
			}
		}
		p.out.Paths[b.Node.ID] = list
	}
}

// Separation describes a service whose placement rules exclude the node on which another one writes to its host path.
type Separation struct {
	Service, Path string
	Node          topology.Node
	// Why is a phrase that follows the node's name, such as "does not meet node.hostname==board2".
	Why string
}

// Apart returns the services of an app whose placement rules exclude every node that has the files of a host path.
func (s Situation) Apart(name string) (out []Separation) {
	p := newPlanner(s)
	a := p.byName[name]
	p.begin(a)
	for _, sv := range a.services {
		if len(sv.wanted) == 0 || roams(&sv.def) {
			continue
		}
		for _, m := range sv.mounts {
			on := p.ownFiles(sv.wanted[0], m.path)
			if len(on) == 0 {
				on = p.sharedFiles(sv.wanted[0], m.path)
			}
			reach := p.reaching(on, m.path)
			allowed := func(b *board) bool { return reach[b] && forbids(&sv.def, &b.Node) == "" }
			if len(on) > 0 && m.home == "" && !slices.ContainsFunc(p.boards, allowed) {
				out = append(out, Separation{
					Service: sv.name,
					Path:    m.path,
					Node:    on[0].Node,
					Why:     forbids(&sv.def, &on[0].Node),
				})
			}
		}
	}
	return out
}
