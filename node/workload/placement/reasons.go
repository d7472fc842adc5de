package placement

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// namesShown is the number of names shown when a list of nodes is abbreviated.
const namesShown = 5

// noNetwork is the prefix of the reason for a missing network. The network's name follows.
const noNetwork = "has no network "

// redaction rewrites the part of a reason that may name another app, or one of its services or instances.
type redaction struct {
	pattern     *regexp.Regexp
	replacement string
}

// redactions covers the reasons of the scheduler and of the nodes' runners. The second wording in a pattern is that of
// earlier releases.
var redactions = []redaction{
	{regexp.MustCompile(`( is in use| is taken) by \w+-[\w-]+`), "$1"},
	{regexp.MustCompile(`; on \S+ \S+/\S+ reserves [^;]*`), ""},
	{regexp.MustCompile(`when app \S+ (stops using it|has left it)`), "when another app $1"},
	{regexp.MustCompile(`(waiting|waits) for \S+ (to release|to end, which holds) `), "$1 for another instance $2 "},
	{regexp.MustCompile(`(waiting|waits) for \S+ (to stop: it may|to end, which may) `), "$1 for another instance $2 "},
}

// WithoutOtherApps removes the names of other apps from a text that contains an instance's reason.
func WithoutOtherApps(text string) string {
	for _, r := range redactions {
		text = r.pattern.ReplaceAllString(text, r.replacement)
	}
	return text
}

// explain returns why each node rejects an instance, grouping nodes with the same reason.
func (p *planner) explain(q ask, homes []home) string {
	var order []string
	names := map[string][]string{}
	all := 0
	var tight []*board
	for _, b := range p.boards {
		if q.only != nil && b != q.only {
			continue
		}
		all++
		why := p.refuses(q, b, homes)
		if why == b.short(q) {
			tight = append(tight, b)
		}
		if names[why] == nil {
			order = append(order, why)
		}
		names[why] = append(names[why], b.Node.Name)
	}
	if all == 0 {
		return "no nodes available"
	}
	for _, n := range names {
		slices.Sort(n)
	}
	slices.SortStableFunc(order, func(x, y string) int { return strings.Compare(names[x][0], names[y][0]) })
	parts := make([]string, len(order))
	for i, why := range order {
		parts[i] = sentence(names[why], why, all)
	}
	why := strings.Join(parts, "; ")
	for _, reason := range order {
		if name, ok := strings.CutPrefix(reason, noNetwork); ok {
			why += "; create it with `podman network create " + name + "`"
		}
	}
	if q.only != nil || len(p.candidates(q.slot.service)) < p.ready() {
		why += p.crowding(q, tight)
	}
	return why
}

// sentence formats a reason, such as "board2: has no /dev/ttyUSB0" or "board2 and board3: have …".
func sentence(names []string, why string, all int) string {
	who := andList(names)
	if len(names) == all && all > 2 {
		who = fmt.Sprintf("all %d nodes", all)
	}
	if network, ok := strings.CutPrefix(why, noNetwork); ok {
		return fmt.Sprintf("no network %q on %s", network, who)
	}
	if len(names) > 1 {
		for _, verb := range [][2]string{{"is ", "are "}, {"has ", "have "}, {"does ", "do "}} {
			if rest, ok := strings.CutPrefix(why, verb[0]); ok {
				why = verb[1] + rest
				break
			}
		}
	}
	return who + ": " + why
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
func (p *planner) wait(s *slot, i workload.Instance, why string) {
	s.pending = true
	key := s.key()
	since := p.since(key)
	p.out.Pending = append(p.out.Pending, workload.InstanceStatus{
		ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, Image: i.Spec.Image,
		State: workload.StatePending, Reason: why, Since: p.Now.Add(since - p.Elapsed), Preparing: p.preparing(s.service),
	})
}

// since returns the time of the first attempt for key, or the current time if there was none, and records it for the
// next schedule.
func (p *planner) since(key string) time.Duration {
	since := p.timeOf(p.Progress.Trying, key)
	p.out.Progress.Trying[key] = since
	return since
}
