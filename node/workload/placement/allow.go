package placement

import (
	"cmp"
	"fmt"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// forbids says why a service may never run on a node, whatever the node's state;
// empty where it may.
func forbids(s *workload.Service, n topology.Node) string {
	if p := s.Placement.Node; p != "" && p != n.ID && !n.Called(p) {
		return "is not " + p + ", which the service is pinned to"
	}
	for _, c := range s.Placement.Constraints {
		if !holds(c, n) {
			return "does not meet " + c.String()
		}
	}
	if p := s.Spec.Platform; p != "" && !runsPlatform(n.Platform, p) {
		return fmt.Sprintf("is %s, the image is for %s", platformName(n.Platform), p)
	}
	if p, closed := s.Spec.Unoffered(n.Ports); closed {
		return fmt.Sprintf("does not offer port %s (`piccolo node set --ports`)", p)
	}
	return ""
}

// holds compares as Swarm does: without regard to case, and a label that is not
// there is empty.
func holds(c workload.Constraint, n topology.Node) bool {
	value, known := "", true
	switch c.Key {
	case "node.id":
		value = n.ID
	case "node.hostname":
		return n.Called(strings.ToLower(c.Value)) != c.Not
	case workload.SiteConstraint:
		value = n.Site()
	case "node.role":
		return strings.EqualFold(roleName(c.Value), string(n.Role)) != c.Not
	case "node.platform.os":
		value = n.Platform.OS
	case "node.platform.arch":
		return strings.EqualFold(archName(c.Value), archName(n.Platform.Arch)) != c.Not
	default:
		var label string
		label, known = strings.CutPrefix(c.Key, "node.labels.")
		value = n.Labels[label]
	}
	return known && strings.EqualFold(value, c.Value) != c.Not
}

// roleName takes Swarm's words for the two roles too.
func roleName(s string) string {
	switch strings.ToLower(s) {
	case "manager":
		return string(topology.RoleMaster)
	case "worker":
		return string(topology.RoleSub)
	}
	return s
}

// archName takes the kernel's words for architectures too.
func archName(s string) string {
	switch strings.ToLower(s) {
	case "x86_64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return s
}

// runsPlatform compares os/arch[/variant]; a board runs older variants too.
func runsPlatform(p topology.Platform, want string) bool {
	part := append(strings.Split(want, "/"), "", "")
	arch, variant := archName(part[1]), part[2]
	return part[0] == p.OS && (arch == "" || arch == p.Arch) && (variant == "" || p.Variant == "" || variant <= p.Variant)
}

func platformName(p topology.Platform) string {
	return strings.TrimSuffix(p.OS+"/"+p.Arch+"/"+p.Variant, "/")
}

// lacks says which device of the service the board does not have.
func (b *board) lacks(s *workload.Service) string {
	if len(s.Spec.Devices) > 0 && !b.Reported {
		return "has not told its devices yet"
	}
	for _, d := range s.Spec.Devices {
		if !b.has[d.Source] {
			return "has no " + d.Source
		}
	}
	return ""
}

// unready says why a board takes no new instance.
func (b *board) unready() string {
	n := b.Node
	switch {
	case n.Status == topology.StatusReady && !b.Lost:
		return ""
	case n.Status == topology.StatusReady:
		return "is lost"
	case n.Status == topology.StatusNotReady && len(n.Reasons) > 0:
		return fmt.Sprintf("is NotReady (%s)", n.Reasons)
	}
	return "is " + n.Status.Word()
}

// older says that the board's piccolo does not understand what an instance has. What
// runs there already stays: it is better than nothing.
func (b *board) older(r workload.Requirement) string {
	if b.Node.Format >= r.Format {
		return ""
	}
	return "has an older piccolo, which does not know " + r.Key
}

// refusal is what does not depend on the other instances: why the board does
// not take the service at all.
func (s *service) refusal(b *board) string {
	if s.static == nil {
		s.static, s.staticDone = make([]string, len(s.count)), make([]bool, len(s.count))
	}
	if !s.staticDone[b.index] {
		s.static[b.index] = cmp.Or(forbids(&s.def, b.Node), b.unready(), b.older(s.requires), b.lacks(&s.def))
		s.staticDone[b.index] = true
	}
	return s.static[b.index]
}

// mustLeave says why an instance cannot stay on its board: the board is in
// Maintenance, or is not one that the service may be on.
func (p *planner) mustLeave(it *item) string {
	b := it.board
	switch {
	case it.slot.service.def.Mode == workload.ModeGlobal, b.Lost, it.pinned(), it.finished():
		return ""
	case b.Node.Status == topology.StatusMaintenance:
		return b.Node.Name + " is in Maintenance"
	}
	if why := p.calledBack(it); why != "" || it.def == nil {
		return why
	}
	if why := it.slot.service.apart(it.def, b); why != "" {
		return b.Node.Name + " " + why
	}
	why := cmp.Or(forbids(it.def, b.Node), it.misses(it.def))
	if why == "" {
		return ""
	}
	return b.Node.Name + " " + why
}

// misses says which device of its service the board has lost, once the instance
// suffers from it: a plug that is out for a moment moves nothing.
func (it *item) misses(s *workload.Service) string {
	if !it.board.Reported || it.board.idleNow() || it.serves() {
		return ""
	}
	return it.board.lacks(s)
}
