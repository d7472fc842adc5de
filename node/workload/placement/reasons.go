package placement

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// namesShown is the number of names shown when a list of nodes is abbreviated.
const namesShown = 5

// rejection is why a node cannot take an instance.
type rejection struct {
	kind rejectionKind
	// phrase follows the node's name, as in "has no /dev/ttyUSB0".
	phrase string
}

type rejectionKind int

const (
	accepted rejectionKind = iota
	unsuitable
	noNetwork
	noRoom
	collision
)

// explain returns why each node rejects an instance, grouping nodes with the same reason.
func (p *planner) explain(q request, homes []home) workload.Text {
	var order []rejection
	names := map[rejection][]string{}
	first := map[rejection]*board{}
	all := 0
	var tight []*board
	for _, b := range p.boards {
		if b.assumedLost || (q.only != nil && b != q.only) {
			continue
		}
		all++
		why := p.refuses(q, b, homes)
		if why.kind == noRoom {
			tight = append(tight, b)
		}
		if names[why] == nil {
			order = append(order, why)
			first[why] = b
		}
		names[why] = append(names[why], b.Node.Name)
	}
	if all == 0 {
		return workload.Say("no nodes available")
	}
	for _, n := range names {
		slices.Sort(n)
	}
	lean.SortStableFunc(order, func(x, y rejection) int { return strings.Compare(names[x][0], names[y][0]) })
	var out workload.Text
	separator := ""
	hints := ""
	for _, why := range order {
		b := first[why]
		who := andList(names[why])
		if len(names[why]) == all && all > 2 {
			who = fmt.Sprintf("all %d nodes", all)
		}
		part := workload.Say(who, ": ", conjugate(why.phrase, len(names[why])))
		switch why.kind {
		case noRoom:
			part.Code = workload.ReasonNoRoom
		case collision:
			if marked := b.collides(q); marked.Marks != "" {
				part = workload.Say(who, ": ", marked)
			}
		case noNetwork:
			part = workload.Say(fmt.Sprintf("no network %q on %s", q.missingNetwork(b), who))
			hints += "; create it with `podman network create " + q.missingNetwork(b) + "`"
		}
		out = workload.Say(out, separator, part)
		separator = "; "
	}
	if q.only != nil || len(p.candidates(q.slot.service)) < p.ready() {
		return workload.Say(out, hints, workload.AboutOthers(p.crowding(q, tight)))
	}
	return workload.Say(out, hints)
}

// conjugate adapts a phrase such as "has no /dev/ttyUSB0" to a number of nodes.
func conjugate(phrase string, nodes int) string {
	for _, verb := range [][2]string{{"is ", "are "}, {"has ", "have "}, {"does ", "do "}} {
		if rest, ok := strings.CutPrefix(phrase, verb[0]); ok && nodes > 1 {
			return verb[1] + rest
		}
	}
	return phrase
}

// andList joins one or more names as "a, b and c", abbreviating long lists.
func andList(names []string) string {
	switch n := len(names); {
	case n == 1:
		return names[0]
	case n > namesShown+1:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesShown], ", "), n-namesShown)
	default:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
}

// wait records that a slot's next instance cannot be placed.
func (p *planner) wait(s *slot, i workload.Instance, why workload.Text) {
	s.pending = true
	key := s.key()
	since := p.since(key)
	p.out.Pending = append(p.out.Pending, workload.InstanceStatus{
		ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, Image: i.Spec.Image,
		State: workload.StatePending, Reason: why.Plain, ReasonCode: why.Code, ReasonMarks: why.Marks,
		Since: p.Now.Add(since - p.Elapsed), Preparing: p.preparing(s.service),
	})
}

// since returns the time of the first attempt for key, or the current time if there was none, and records it for the
// next schedule.
func (p *planner) since(key string) time.Duration {
	since := p.timeOf(p.Progress.Trying, key)
	p.out.Progress.Trying[key] = since
	return since
}
