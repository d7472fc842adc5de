package mdns

import (
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// A query for one of the names gets the address. Other queries get no reply.
func TestHostsAnswerOnlyTheirNames(t *testing.T) {
	t.Parallel()
	hosts := Hosts{Names: "shop.local wiki.local", Address: netip.MustParseAddr("192.168.1.50")}
	if err := hosts.validate(); err != nil {
		t.Fatal(err)
	}
	r := newResponder(hosts.zone())
	for name, want := range map[string]int{"shop.local.": 1, "WIKI.local.": 1, "other.local.": 0, "shop.": 0} {
		got := r.answer(asks(t, name, dnsmessage.TypeA, dnsmessage.ClassINET), 1, false)
		if len(got) != want {
			t.Errorf("%s: %d answers", name, len(got))
			continue
		}
		for _, a := range got {
			var m dnsmessage.Message
			if err := m.Unpack(a.packet); err != nil || len(m.Answers) != 1 || m.Answers[0].Body.(*dnsmessage.AResource).A != hosts.Address.As4() {
				t.Errorf("%s: reply = %+v, %v; want one answer with %v", name, m, err, hosts.Address)
			}
			if len(m.Additionals) != 1 || !strings.HasSuffix(string(m.Additionals[0].Body.(*dnsmessage.UnknownResource).Data), "\x05local\x00\x00\x01\x40") {
				t.Errorf("%s: that it has no IPv6 address: %+v", name, m.Additionals)
			}
		}
	}
	packet, err := r.announcement(1, announcementTTL)
	var m dnsmessage.Message
	if err != nil || m.Unpack(packet) != nil || len(m.Answers) != 2 {
		t.Errorf("it is announced as %+v: %v", m, err)
	}
	many := Hosts{Names: strings.Repeat(strings.Repeat("a", 60)+".local ", MaxHosts), Address: hosts.Address}
	if packet, err = newResponder(many.zone()).announcement(1, announcementTTL); err != nil || len(packet) > maxPacket {
		t.Errorf("an announcement of %d names has %d bytes: %v", MaxHosts, len(packet), err)
	}
	for _, bad := range []Hosts{{}, {Names: "shop.example.org", Address: hosts.Address}, {Names: "shop.local"}, {Names: many.Names + "b.local", Address: hosts.Address}} {
		if bad.validate() == nil {
			t.Errorf("%.50q at %s is announced", bad.Names, bad.Address)
		}
	}
}
