package setup

import (
	"net/netip"
	"testing"

	"piccolo.io/piccolo/node/host/netmon"
)

func TestPublicAddressReturnsOnlyPublicIPv4(t *testing.T) {
	parse := func(text string) netip.Addr { a, _ := netip.ParseAddr(text); return a }
	for _, c := range []struct{ advertised, own, want string }{
		{"", "203.0.113.5", "203.0.113.5"},
		{"100.64.0.7", "203.0.113.5", "203.0.113.5"},
		{"203.0.113.5", "172.31.0.4", "203.0.113.5"},
		{"", "192.168.1.7", ""},
		{"", "100.64.0.7", ""},
		{"", "2001:db8::7", ""},
	} {
		if got := publicAddress(parse(c.advertised), []netmon.Place{{Addr: parse(c.own)}}); got != parse(c.want) {
			t.Errorf("%+v: public address = %s, want %q", c, got, c.want)
		}
	}
}
