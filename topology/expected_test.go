package topology

import (
	"errors"
	"strings"
	"testing"
)

func TestExpectedNodeNeedsOneValidSerialOrMAC(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ serial, mac, want string }{
		{" 100000003D1D1C2A\r\n", "", "100000003d1d1c2a"},
		{"", "DC-A6-32-01-02-03", "dc:a6:32:01:02:03"},
		{"", "dca6.3201.0203", "dc:a6:32:01:02:03"},
		{"", "", ""},
		{"1", "dc:a6:32:01:02:03", ""},
		{"0000000000000000", "", ""},
		{"Serial : 1", "", ""},
		{"\x1b[2J", "", ""},
		{strings.Repeat("1", 65), "", ""},
		{"", "dc:a6:32:01:02", ""},
		{"", "00:00:00:00:00:00", ""},
		{"", "ff:ff:ff:ff:ff:ff", ""},
	} {
		e, err := ExpectedNode{Name: "kitchen", Serial: c.serial, MAC: c.mac}.Normalize()
		if c.want == "" && !errors.Is(err, ErrInvalid) || c.want != "" && (err != nil || e.Serial+e.MAC != c.want) {
			t.Errorf("%q %q: %+v, %v; want %q", c.serial, c.mac, e, err, c.want)
		}
	}
}

func TestFindExpectedPrefersSerialOverMAC(t *testing.T) {
	t.Parallel()
	list := []ExpectedNode{{MAC: "dc:a6:32:01:02:03"}, {Serial: "100000003d1d1c2a"}, {Serial: "abcdef01"}, {Serial: "77aa"}}
	for _, c := range []struct {
		board Hardware
		want  int
	}{
		{Hardware{}, -1},
		{Hardware{MACs: []string{"", "rubbish"}}, -1},
		{Hardware{Serial: "1", MACs: []string{"02:00:00:00:00:01", "DC:A6:32:01:02:03"}}, 0},
		{Hardware{Serial: "100000003D1D1C2A", MACs: []string{"dc:a6:32:01:02:03"}}, 1},
		{Hardware{Serial: "10000000abcdef01"}, 2},
		{Hardware{Serial: "00000000000077aa"}, 3},
		{Hardware{Serial: "10000000000077aa"}, -1},
		{Hardware{Serial: "200000003d1d1c2a"}, -1},
	} {
		if got := FindExpected(list, c.board); got != c.want {
			t.Errorf("%v is %d, want %d", c.board, got, c.want)
		}
	}
}
