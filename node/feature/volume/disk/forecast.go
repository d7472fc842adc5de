package disk

import (
	"slices"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
)

// ForForecast describes the disks.
func (s *Service) ForForecast() (disks []loss.Disk) {
	for _, r := range s.All() {
		disks = append(disks, s.forForecast(r))
	}
	return disks
}

func (s *Service) forForecast(r Record) loss.Disk {
	d := loss.Disk{
		ID:         r.ID,
		App:        r.App,
		Volumes:    map[string]string{},
		Writer:     r.Writer,
		Mirrored:   r.Settings.Copies > 0,
		Copies:     r.Nodes()[1:],
		Successors: successors(r.Record, s.facts(r)),
		MaxLoss:    r.MaxLoss,
	}
	for _, v := range r.Volumes {
		if v.onDisk() {
			d.Volumes[v.Key] = v.Name
		}
	}
	return d
}

// successors asks the rules which copy would take over from the writer, which one if that were lost too, and so on. It
// modifies f.Nodes.
func successors(r state.Record, f state.Facts) (nodes []string) {
	if !r.Verified(f.Cluster) {
		return nil
	}
	r.Successor = ""
	lost := r.Writer
	for range r.Copies {
		f.Nodes[lost] = state.Node{Lost: true, LostFor: max(f.MoveAfter, state.BootTime)}
		next, _ := state.Step(r, f)
		if next.Successor == "" {
			break
		}
		lost = next.Successor
		nodes = append(nodes, lost)
	}
	return nodes
}

// Expected describes the disks that an app would have after its deploy, if the best nodes have the space.
func (s *Service) Expected(app workload.App) (disks []loss.Disk) {
	for _, g := range groups(app, s.All()) {
		settings, maxLoss := g.settings()
		d := loss.Disk{App: app.Name}
		if len(g.disks) > 0 {
			d = s.forForecast(g.disks[0])
		}
		if len(g.disks) == 0 || g.disks[0].Settings.Copies != settings.Copies {
			nodes := s.expectedNodes(g)
			if len(nodes) <= settings.Copies { // the deploy is refused
				continue
			}
			d.Writer = nodes[0]
			d.Copies = nodes[1 : 1+settings.Copies]
			d.Successors = d.Copies
		}
		d.Mirrored = settings.Copies > 0
		d.MaxLoss = maxLoss
		d.Volumes = map[string]string{}
		for _, data := range g.data {
			d.Volumes[data.Key] = data.Name
		}
		disks = append(disks, d)
	}
	return disks
}

// expectedNodes returns the writer that a group's disk has or would get, followed by the best nodes for its copies.
func (s *Service) expectedNodes(g group) (nodes []string) {
	candidates := s.candidates(g)
	settings, _ := g.settings()
	if len(g.disks) > 0 {
		nodes = slices.Clone(g.disks[0].Nodes())
	} else if origin, _ := s.plainDataNode(g.app, g.data[0]); origin != "" && len(candidates) > 0 {
		movesAway := settings.Copies > 0 && (s.neededForQuorum(origin) || s.neededForQuorum(candidates[0]))
		if !movesAway {
			nodes = []string{origin}
		}
	}
	for _, id := range candidates {
		if !slices.Contains(nodes, id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// Confirm keeps the state protected only if the forecast says that each volume of the app's disk follows its services
// to another node.
func (d *DiskInfo) Confirm(app string, risks map[string]loss.DataRisk) {
	for _, name := range d.Volumes {
		risk := risks[app+"/"+name]
		if d.State != stateProtected || risk.Fate == loss.Follows {
			continue
		}
		d.State = stateUnprotected
		d.Cause = risk.Cause
		d.Problem = risk.Reason
		d.Hint = risk.Remedy.Text
		if risk.Cause == "" {
			d.Problem = "the masters cannot tell whether it would fail over"
			d.Hint = "run `piccolo forecast`"
		}
	}
}

// Movable reports whether the disk and its services could continue on a current copy, as long as there is a quorum.
func (d DiskInfo) Movable() bool { return d.State == stateProtected || d.Cause == loss.NoQuorum }
