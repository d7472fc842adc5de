package topology

import (
	"slices"
	"strconv"
	"strings"
)

// PortList lists the published ports that a node serves, for both TCP and UDP. It holds numbers and ranges such as
// "80,443,8000-8010", or NoPorts. An empty list means all ports.
type PortList string

// NoPorts is the PortList of a node that serves no published ports.
const NoPorts PortList = "none"

const (
	// AllPorts is the list of a user who has chosen all ports.
	AllPorts PortList = "1-65535"
	// Unlisted is Node.PublicPorts until a user lists the node's ports. It includes none.
	Unlisted PortList = "unlisted"
)

// maxPortList is the maximum length of a PortList in characters.
const maxPortList = 500

// Validate checks the length and syntax of the list.
func (l PortList) Validate() error {
	if l == "" || l == NoPorts {
		return nil
	}
	if len(l) > maxPortList {
		return Invalidf("port list is too long (%d characters): the limit is %d; use ranges such as 8000-8010",
			len(l), maxPortList)
	}
	for item := range strings.SplitSeq(string(l), ",") {
		if _, _, ok := portRange(item); !ok {
			return Invalidf("invalid port or range %q: ports must be between 1 and 65535; "+
				"use a list such as 80,443,8000-8010, or none", Shorten(item))
		}
	}
	return nil
}

// Has reports whether the list includes a port.
func (l PortList) Has(port int) bool {
	for item := range strings.SplitSeq(string(l), ",") {
		if first, last, ok := portRange(item); ok && first <= port && port <= last {
			return true
		}
	}
	return l == ""
}

// HasWeb reports whether the list includes ports 80 and 443. A node serves websites on both or on neither.
func (l PortList) HasWeb() bool { return l.Has(80) && l.Has(443) }

// With returns the ports of l and of the list other, sorted and with adjacent ones joined to ranges.
func (l PortList) With(other PortList) PortList {
	if l == "" || other == "" {
		return ""
	}
	var firsts, lasts []int
	for item := range strings.SplitSeq(string(l+","+other), ",") {
		if first, last, ok := portRange(item); ok {
			firsts = append(firsts, first)
			lasts = append(lasts, last)
		}
	}
	if len(firsts) == 0 {
		return NoPorts
	}
	// Sorting both ends separately leaves the gaps between the ranges as they are.
	slices.Sort(firsts)
	slices.Sort(lasts)
	var items []string
	start := 0
	for i, last := range lasts {
		if i+1 < len(firsts) && firsts[i+1] <= last+1 {
			continue
		}
		item := strconv.Itoa(firsts[start])
		if last > firsts[start] {
			item += "-" + strconv.Itoa(last)
		}
		items = append(items, item)
		start = i + 1
	}
	return PortList(strings.Join(items, ","))
}

func portRange(text string) (first, last int, ok bool) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	a, errFrom := strconv.ParseUint(from, 10, 16)
	b, errTo := strconv.ParseUint(to, 10, 16)
	return int(a), int(b), errFrom == nil && errTo == nil && a > 0 && a <= b
}
