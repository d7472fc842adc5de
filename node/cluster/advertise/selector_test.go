package advertise

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/netmon"
)

// places reads "192.168.1.10@eth0 fd00::1@eth0".
func places(text string) []netmon.Place {
	var out []netmon.Place
	for p := range strings.FieldsSeq(text) {
		addr, on, _ := strings.Cut(p, "@")
		out = append(out, netmon.Place{Addr: netip.MustParseAddr(addr), Interface: on})
	}
	return out
}

// A node follows its interface at once, goes to another one or to another
// family only when its address stays away, and returns.
func TestSelectorPrefersItsInterface(t *testing.T) {
	t.Parallel()
	type step struct {
		after time.Duration // since the step before
		own   string
		want  string
	}
	const s, home = time.Second, "192.168.1.10@eth0"
	for name, c := range map[string]struct {
		from  string
		way   string // the address of the default route
		steps []step
	}{
		"SLAAC is quicker than DHCP": {home, "", []step{{0, "fd00::1@eth0", home}, {20 * s, home + " fd00::1@eth0", home}}},
		"DHCP is late, and there are others": {home, "10.8.0.2", []step{
			{0, "10.42.0.1@wlan0", home}, {2 * s, "10.42.0.1@wlan0 10.8.0.2@wg0", home}, {50 * s, home + " 10.42.0.1@wlan0 10.8.0.2@wg0", home},
		}},
		"a new lease": {home, "10.8.0.2", []step{{0, "192.168.1.11@eth0 10.8.0.2@wg0", "192.168.1.11@eth0"}}},
		"a new network, after a gap": {home, "", []step{
			{0, "", home}, {time.Hour, "fd00::1@eth0", home}, {s, "10.0.0.7@eth0 fd00::1@eth0", "10.0.0.7@eth0"},
		}},
		"the cable stays out for a while": {home, "10.8.0.2", []step{
			{0, "10.42.0.1@wlan0 10.8.0.2@wg0", home}, {awayAfter, "10.42.0.1@wlan0 10.8.0.2@wg0", "10.8.0.2@wg0"},
			{time.Hour, "10.42.0.1@wlan0", "10.8.0.2@wg0"}, {awayAfter, "10.42.0.1@wlan0", "10.42.0.1@wlan0"},
			{time.Hour, home + " 10.42.0.1@wlan0", home}, {time.Hour, "10.42.0.1@wlan0", home},
		}},
		"the cable comes back with a new lease": {home, "", []step{
			{0, "10.42.0.1@wlan0", home}, {awayAfter, "10.42.0.1@wlan0", "10.42.0.1@wlan0"}, {s, "10.42.0.1@wlan0 192.168.1.11@eth0", "192.168.1.11@eth0"},
		}},
		"each gap has its own time": {home, "", []step{
			{0, "10.42.0.1@wlan0", home}, {awayAfter - s, home, home}, {s, "10.42.0.1@wlan0", home}, {awayAfter - s, "10.42.0.1@wlan0", home},
		}},
		"the address is on a bridge now":         {home, "", []step{{0, "192.168.1.10@br0 192.168.1.12@eth0", "192.168.1.10@br0"}}},
		"of several the one of the route":        {home, "10.0.0.7", []step{{0, "10.0.0.6@eth0 10.0.0.7@eth0", "10.0.0.7@eth0"}}},
		"it is not known which interface it was": {"192.168.1.10", "", []step{{0, "10.42.0.1@wlan0", "10.42.0.1@wlan0"}}},
	} {
		a, now := selector{current: places(c.from)[0]}, time.Now()
		ways := func() []netip.Addr {
			way, _ := netip.ParseAddr(c.way)
			return []netip.Addr{way}
		}
		for i, step := range c.steps {
			now = now.Add(step.after)
			again := a.update(places(step.own), ways, now)
			if want := places(step.want)[0]; a.current != want {
				t.Fatalf("%s, step %d: it is at %v, want %v", name, i+1, a.current, want)
			}
			if waits := !a.since.IsZero(); waits != (again > 0) || again > awayAfter {
				t.Errorf("%s, step %d: it waits: %v, and looks again after %v", name, i+1, waits, again)
			}
		}
	}
}
