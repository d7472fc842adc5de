package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Permits reports whether n meets the pin and the constraints of p.
func Permits(p workload.Placement, n topology.Node) bool {
	return forbids(&workload.Service{Placement: p}, &n) == ""
}

// forbids returns why a service may never run on a node, regardless of the node's state, or "" if it may.
func forbids(s *workload.Service, n *topology.Node) string {
	if p := s.Placement.Node; p != "" && p != n.ID && !n.Called(p) {
		return "is not " + p + ", which the service is pinned to"
	}
	for _, c := range s.Placement.Constraints {
		if !holds(c, *n) {
			return "does not meet " + c.String()
		}
	}
	if p := s.Spec.Platform; p != "" && !RunsPlatform(n.Platform, p) {
		return fmt.Sprintf("is %s, but the image is for %s", platformName(n.Platform), p)
	}
	if n.Ports == "" { // the common case, which need not copy the spec or parse addresses
		return ""
	}
	if p, closed := s.Spec.Unoffered(n.Ports); closed {
		return fmt.Sprintf("does not allow port %s (see `piccolo node set --ports`)", p)
	}
	return ""
}

// holds reports whether n meets c. As in Swarm, the comparison ignores case and a missing label is empty.
func holds(c workload.Constraint, n topology.Node) bool {
	value := ""
	known := true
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

// roleName maps Swarm's role names to Piccolo's.
func roleName(s string) string {
	switch strings.ToLower(s) {
	case "manager":
		return string(topology.RoleMaster)
	case "worker":
		return string(topology.RoleSub)
	}
	return s
}

// archName maps the kernel's architecture names to Go's.
func archName(s string) string {
	switch strings.ToLower(s) {
	case "x86_64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return s
}

// RunsPlatform reports whether p can run images for want (os/arch[/variant]). Older variants are compatible.
func RunsPlatform(p topology.Platform, want string) bool {
	part := append(strings.Split(want, "/"), "", "")
	arch := archName(part[1])
	variant := part[2]
	archMatches := arch == "" || arch == p.Arch
	variantRuns := variant == "" || p.Variant == "" || variant <= p.Variant
	return part[0] == p.OS && archMatches && variantRuns
}

func platformName(p topology.Platform) string {
	return strings.TrimSuffix(p.OS+"/"+p.Arch+"/"+p.Variant, "/")
}

// lacks returns a reason if b is missing a device that the service needs.
func (b *board) lacks(s *workload.Service) string {
	if len(s.Spec.Devices)+len(s.Spec.CDI) > 0 && !b.Reported {
		return "has not reported its devices yet"
	}
	for _, d := range s.Spec.Devices {
		if !slices.Contains(b.Devices, d.Source) {
			return "has no " + d.Source
		}
	}
	for _, name := range s.Spec.CDI {
		if !slices.Contains(b.Devices, name) {
			return "has no CDI device " + name
		}
	}
	return ""
}

// unready returns why b accepts no new instances, or "" if it does.
func (b *board) unready() string {
	n := &b.Node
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

// older returns a reason if the node's piccolo version is too old for r. Instances that already run there stay, since
// that is better than none.
func (b *board) older(r workload.Requirement) string {
	if b.Node.Format >= r.Format {
		return ""
	}
	return "has an older piccolo version that does not support " + r.Key
}

// refusal returns why b cannot run the service regardless of other instances, or "".
func (s *service) refusal(b *board) string {
	return cmp.Or(forbids(&s.def, &b.Node), b.unready(), b.older(s.requires), b.lacks(&s.def))
}

// eligible returns the nodes without a refusal for the service. The result is cached and must not be modified.
func (p *planner) eligible(s *service) []*board {
	if s.eligible == nil {
		s.eligible = except(p.boards, func(b *board) bool { return s.refusal(b) != "" })
	}
	return s.eligible
}

// except returns the nodes that do not match. It copies the list only if some do.
func except(boards []*board, match func(*board) bool) []*board {
	if !slices.ContainsFunc(boards, match) {
		return boards
	}
	return slices.DeleteFunc(slices.Clone(boards), match)
}

// mustLeave returns why an instance must move off its node, such as Maintenance or a placement rule, or "" if it may
// stay.
func (p *planner) mustLeave(it *item) string {
	b := it.board
	switch {
	case b.Lost, it.immovable(), it.finished():
		return ""
	case !it.Instance.Stopped && (it.midRun() || b.Node.Status == topology.StatusMaintenance && it.unconfirmed()):
		return ""
	case b.Node.Status == topology.StatusMaintenance:
		return b.Node.Name + " is in Maintenance"
	}
	if why := p.yieldsToCopy(it); why != "" || it.def == nil {
		return why
	}
	if why := cmp.Or(it.slot.service.apart(it.def, b), forbids(it.def, &b.Node), it.misses(it.def)); why != "" {
		return b.Node.Name + " " + why
	}
	return ""
}

// misses returns a reason if the node has lost a device that the service needs and the instance has stopped serving.
// Briefly unplugging a device therefore moves nothing.
func (it *item) misses(s *workload.Service) string {
	if !it.board.Reported || it.board.idleNow() || it.serves() {
		return ""
	}
	return it.board.lacks(s)
}
