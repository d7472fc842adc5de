package inventory

import (
	"iter"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Node holds the facts about a member of the cluster.
type Node struct {
	*topology.Node
	Lost bool
	// Volumes, Shares and Statuses come from its last report.
	Volumes  []string
	Shares   workload.Shares
	Statuses iter.Seq[workload.InstanceStatus]
	// Paths lists the host paths that services have written to, and Planned the instances in its plan.
	Paths   []workload.KeptPath
	Planned []workload.Instance
}

// Location is the outcome of a choice among the versions of a piece. It names nodes by their IDs.
type Location struct {
	// Node has the live version. Old lists the nodes with old versions, and Saved those whose writes exist elsewhere.
	Node       string
	Old, Saved []string
	// Clone is set if the live version is on a card that its node no longer has.
	Clone Clone
	// OnDisk means that Node is the writer of a protected disk.
	OnDisk bool
}

// Clone is an earlier clone of a card, from which a node has started.
type Clone struct {
	Node string `json:"node"`
	// After is the last time at which the card is known to have been current.
	After time.Time `json:"after"`
}

// Cluster holds the facts from which the versions are derived. It is not safe for concurrent use.
type Cluster struct {
	// Nodes omits the nodes that are being removed.
	Nodes []Node
	// Removed is the data that removed nodes had, and that is still missing.
	Removed []workload.LeftData
	// Location returns the Location of a workload.Data.Key, if there is one.
	Location func(key string) (Location, bool)

	// holdings lists what the nodes have, by key. It is nil until a piece is needed.
	holdings map[string][]holding
}

// holding is what one node has of a piece.
type holding struct {
	node *Node
	// stored means that the node is known to have files.
	stored bool
	// users lists the instances that mount those files, and diskUsers those that mount a protected disk instead.
	users, diskUsers []*workload.Instance
}

func (c *Cluster) index() {
	c.holdings = map[string][]holding{}
	for n := range c.Nodes {
		node := &c.Nodes[n]
		of := func(key string) *holding {
			list := c.holdings[key]
			if len(list) == 0 || list[len(list)-1].node != node {
				list = append(list, holding{node: node})
				c.holdings[key] = list
			}
			return &list[len(list)-1]
		}
		for _, name := range node.Volumes {
			of(name).stored = true
		}
		for _, path := range node.Paths {
			of(path.Key()).stored = true
		}
		for at := range node.Planned {
			i := &node.Planned[at]
			for _, m := range i.Spec.Mounts {
				key := m.DataKey(i.App, i.Volumes)
				waitsForPath := m.Type == workload.MountBind && i.DataOn != "" && !node.hasCreated(i)
				if key == "" || waitsForPath {
					continue
				}
				if h := of(key); i.Homes[m.Source].Dir != "" {
					h.diskUsers = append(h.diskUsers, i)
				} else {
					h.users = append(h.users, i)
				}
			}
		}
	}
}

// hasCreated reports whether the node has created the container of a planned instance.
func (n *Node) hasCreated(i *workload.Instance) bool {
	for status := range n.Statuses {
		if status.ID == i.ID {
			return status.Container != "" || status.Completed || status.State.Runs()
		}
	}
	return false
}

func (n *Node) version(source Source) Version {
	return Version{Source: source, Node: n.ID, Place: n.Name, Lost: n.Lost}
}

func (h holding) version(source Source) Version {
	v := h.node.version(source)
	v.users = h.users
	v.unconfirmed = !h.stored && !slices.ContainsFunc(h.users, h.node.hasCreated)
	return v
}

func (c *Cluster) node(id string) *Node {
	for n := range c.Nodes {
		if c.Nodes[n].ID == id {
			return &c.Nodes[n]
		}
	}
	return nil
}

// Piece returns a named volume or a host path with the versions that nodes have. The app is the one that mounts it.
func (c *Cluster) Piece(app *workload.App, d workload.Data) Piece {
	if c.holdings == nil {
		c.index()
	}
	p := Piece{Data: d, Kind: KindOf(app, d)}
	p.Disposable = p.Kind == Floating || isDisposable(app, d)
	l, located := c.Location(d.Key)
	p.Located = located && (l.OnDisk || !p.Spreads())
	if p.Located {
		p.Versions = c.locatedVersions(p, l)
		return p
	}
	p.Versions = c.reportedVersions(p)
	if located { // only the Location records the old copies of a host path
		for _, old := range c.locatedVersions(p, l)[1:] {
			if _, listed := p.On(old.Node); !listed {
				p.Versions = append(p.Versions, old)
			}
		}
	}
	return p
}

// locatedVersions returns the versions of a piece that has a Location, the live one first.
func (c *Cluster) locatedVersions(p Piece, l Location) []Version {
	live := Version{Source: Live, Node: l.Node, Removed: true}
	if n := c.node(l.Node); n != nil {
		live = n.version(Live)
	}
	for _, removed := range c.Removed {
		if removed.Node == l.Node {
			live.Place = removed.Name
		}
	}
	if n := c.node(l.Clone.Node); n != nil {
		live.Place = n.Name
		live.otherCard = true
	}

	versions := []Version{live}
	nameIsBack := slices.ContainsFunc(c.Nodes, func(n Node) bool { return n.Name == live.Place })
	for n := range c.Nodes {
		node := &c.Nodes[n]
		recorded := slices.Contains(l.Old, node.ID)
		at := slices.IndexFunc(c.holdings[p.Key], func(h holding) bool { return h.node == node })
		h := holding{node: node}
		if at >= 0 {
			h = c.holdings[p.Key][at]
		}
		// Nodes report all their volumes, but no host paths.
		hasFiles := h.stored || recorded && p.Path != ""
		onFileServer := p.Path != "" && node.Shares.Locate(p.Path) != "" // those are the live files
		if node.ID == l.Node {
			versions[0].users = slices.Concat(h.users, h.diskUsers)
		} else if hasFiles && !onFileServer {
			old := node.version(Old)
			old.users = h.users
			old.Unsaved = !p.Disposable && !slices.Contains(l.Saved, node.ID)
			isSameBoard := node.Name == live.Place || !nameIsBack && !recorded
			old.returned = live.Removed && old.Unsaved && isSameBoard
			if node.ID == l.Clone.Node {
				old.Cloned = true
				old.Written = l.Clone.After
				old.returned = false
			}
			versions = append(versions, old)
		}
	}
	return versions
}

// reportedVersions returns the versions of a piece that has no Location.
func (c *Cluster) reportedVersions(p Piece) (versions []Version) {
	holdings := c.holdings[p.Key]
	inUse := slices.ContainsFunc(holdings, func(h holding) bool { return len(h.users) > 0 })

	// If the only version is in use, a removed node had another one.
	var superseded []string
	if !inUse || p.Kind != Single {
		for _, removed := range c.Removed {
			if had(removed, p.Data) {
				versions = append(versions, Version{Source: Live, Node: removed.Node, Place: removed.Name, Removed: true})
				superseded = append(superseded, removed.Volumes[p.Key].Others...)
			}
		}
	}

	wasRemoved := len(versions) > 0
	for _, h := range holdings {
		// A board that joins again has no recorded paths, so this node had the path before the removal.
		predatesRemoval := slices.Contains(superseded, h.node.ID) || wasRemoved && p.Path != "" && p.Kind == Single
		source := Live
		switch {
		case len(h.users) > 0:
		case !h.stored:
			continue
		case inUse && p.Kind == Single, predatesRemoval:
			source = Old
		case inUse:
			source = Spare
		}
		v := h.version(source)
		v.Unsaved = source == Old && !p.Disposable
		versions = append(versions, v)
	}
	return versions
}

// had reports whether a removed node had some data. Its record has host paths only as the slots that wrote to them.
func had(removed workload.LeftData, d workload.Data) bool {
	if d.Path == "" {
		_, hadVolume := removed.Volumes[d.Key]
		return hadVolume
	}
	return slices.ContainsFunc(removed.Slots, func(slot string) bool {
		return slices.ContainsFunc(d.Services, func(service string) bool { return workload.IsSlotOf(slot, d.App, service) })
	})
}

// Anonymous returns the anonymous volumes that hold data of a service, with their live versions.
func (c *Cluster) Anonymous(app string, s *workload.Service) (pieces []Piece) {
	add := func(target string, v Version) {
		at := slices.IndexFunc(pieces, func(p Piece) bool { return p.Target == target })
		if at < 0 {
			at = len(pieces)
			d := workload.Data{Key: workload.AnonymousKey(app, s.Name), App: app, Name: s.Name, Services: []string{s.Name}}
			pieces = append(pieces, Piece{Data: d, Target: target})
		}
		if _, listed := pieces[at].On(v.Node); !listed {
			pieces[at].Versions = append(pieces[at].Versions, v)
		}
	}

	for n := range c.Nodes {
		node := &c.Nodes[n]
		for at := range node.Planned {
			i := &node.Planned[at]
			if i.App != app || i.Service != s.Name {
				continue
			}
			for _, target := range node.anonymousData(s, i.Slot, app) {
				add(target, holding{node: node, stored: true, users: []*workload.Instance{i}}.version(Live))
			}
		}
	}
	for _, removed := range c.Removed {
		for _, slot := range removed.Slots {
			for _, target := range removed.Anonymous[slot] {
				if workload.IsSlotOf(slot, app, s.Name) && s.KeepsAnonymous(target) {
					add(target, Version{Source: Live, Node: removed.Node, Place: removed.Name, Removed: true})
				}
			}
		}
	}
	return pieces
}

// anonymousData returns the sorted targets of the written anonymous volumes of a slot. They pass from one instance of
// the slot to the next, so any of its reports counts.
func (n *Node) anonymousData(s *workload.Service, slot, app string) (targets []string) {
	for status := range n.Statuses {
		if status.App == app && status.Service == s.Name && status.Slot == slot {
			targets = append(targets, s.AnonymousData(status)...)
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}
