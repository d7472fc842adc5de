package topology

import (
	"slices"
	"strings"
	"testing"
)

func TestPortListAcceptsOnlyPortsAndRanges(t *testing.T) {
	ports := []int{0, 80, 443, 8000, 8010, 8011}
	for list, want := range map[PortList][]int{"": ports, "none": {}, "443": {443}, "80,8000-8010": {80, 8000, 8010}} {
		got := slices.DeleteFunc(slices.Clone(ports), func(p int) bool { return !list.Has(p) })
		if err := list.Validate(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q has %v, want %v: %v", list, got, want, err)
		}
	}
	for _, list := range []PortList{"0", "65536", "80,", "90-80", "80-", "http", "53/udp", "none,80", PortList(strings.Repeat("80,", 200) + "80")} {
		if list.Validate() == nil {
			t.Errorf("%q is accepted", list)
		}
	}
}
