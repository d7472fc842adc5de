package topology

import (
	"strconv"
	"strings"
)

// PortList names the published ports that a node offers, for TCP and UDP alike: numbers and ranges such as
// "80,443,8000-8010", or NoPorts. The empty list stands for all ports.
type PortList string

// NoPorts is the list of a node that offers no published port.
const NoPorts PortList = "none"

// maxPortList bounds a list, in characters.
const maxPortList = 500

// Validate refuses a list that Has cannot read.
func (l PortList) Validate() error {
	if l == "" || l == NoPorts {
		return nil
	}
	if len(l) > maxPortList {
		return Invalidf("the list of ports has %d characters, at most %d are allowed: use ranges such as 8000-8010", len(l), maxPortList)
	}
	for item := range strings.SplitSeq(string(l), ",") {
		if _, _, ok := portRange(item); !ok {
			return Invalidf("%q is neither a port from 1 to 65535 nor a range of ports: write a list such as 80,443,8000-8010, or none", Shorten(item))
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

// HasWeb reports whether the list includes both ports of websites. A node answers on both or on neither.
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
