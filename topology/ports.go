package topology

import (
	"strconv"
	"strings"
)

// PortList lists the published ports that a node serves, for both TCP and UDP. It holds numbers and ranges such as
// "80,443,8000-8010", or NoPorts. An empty list means all ports.
type PortList string

// NoPorts is the PortList of a node that serves no published ports.
const NoPorts PortList = "none"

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

func portRange(text string) (first, last int, ok bool) {
	from, to, isRange := strings.Cut(text, "-")
	if !isRange {
		to = from
	}
	a, errFrom := strconv.ParseUint(from, 10, 16)
	b, errTo := strconv.ParseUint(to, 10, 16)
	return int(a), int(b), errFrom == nil && errTo == nil && a > 0 && a <= b
}
