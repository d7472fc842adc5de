package mdns

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

func sample() Master {
	return Master{ID: "n-0123456789ab", Name: "main", Cluster: "home", Fingerprint: "00112233445566ff", API: netip.MustParseAddrPort("10.0.0.1:7443")}
}

// packet is an answer as a master's responder makes it, before spoil had its way.
func packet(t testing.TB, m Master, spoil func(*dnsmessage.Message)) []byte {
	t.Helper()
	name := func(s string) dnsmessage.Name { return dnsmessage.MustNewName(s) }
	h := func(s string, typ dnsmessage.Type) dnsmessage.ResourceHeader {
		return dnsmessage.ResourceHeader{Name: name(s), Type: typ, Class: dnsmessage.ClassINET, TTL: 120}
	}
	instance, host := m.ID+"."+browsed, m.ID+".local."
	msg := dnsmessage.Message{
		Header:  dnsmessage.Header{ID: 7, Response: true, Authoritative: true},
		Answers: []dnsmessage.Resource{{Header: h(browsed, dnsmessage.TypePTR), Body: &dnsmessage.PTRResource{PTR: name(instance)}}},
		Additionals: []dnsmessage.Resource{
			{Header: h(instance, dnsmessage.TypeSRV), Body: &dnsmessage.SRVResource{Port: m.API.Port(), Target: name(host)}},
			{Header: h(instance, dnsmessage.TypeTXT), Body: &dnsmessage.TXTResource{TXT: m.text()}},
		},
	}
	if a := m.API.Addr(); a.Is4() {
		msg.Additionals = append(msg.Additionals, dnsmessage.Resource{Header: h(host, dnsmessage.TypeA), Body: &dnsmessage.AResource{A: a.As4()}})
	} else {
		msg.Additionals = append(msg.Additionals, dnsmessage.Resource{Header: h(host, dnsmessage.TypeAAAA), Body: &dnsmessage.AAAAResource{AAAA: a.As16()}})
	}
	if spoil != nil {
		spoil(&msg)
	}
	b, err := msg.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestAnswerIgnoresInvalidPackets(t *testing.T) {
	t.Parallel()
	v6 := sample()
	v6.API = netip.MustParseAddrPort("[fd00::1]:7443")
	for _, m := range []Master{sample(), v6} {
		if got := answer(packet(t, m, nil), 7); !slices.Equal(got, []Master{m}) {
			t.Errorf("%+v, want %+v", got, m)
		}
	}
	text := func(s ...string) func(*dnsmessage.Message) {
		return func(m *dnsmessage.Message) { m.Additionals[1].Body = &dnsmessage.TXTResource{TXT: s} }
	}
	for name, spoil := range map[string]func(*dnsmessage.Message){
		"a question":                 func(m *dnsmessage.Message) { m.Response = false },
		"to another query":           func(m *dnsmessage.Message) { m.ID = 8 },
		"another version":            text("v=2", "n=main", "c=home", "f=00112233445566ff"),
		"no text":                    text(""),
		"a name to trick a terminal": text("v=1", "n=\x1b[2Jmain", "c=home", "f=00112233445566ff"),
		"a cluster with a line end":  text("v=1", "n=main", "c=ho\nme", "f=00112233445566ff"),
		"a name that is too long":    text("v=1", "n="+strings.Repeat("m", 200), "c=home", "f=00112233445566ff"),
		"half a fingerprint":         text("v=1", "n=main", "c=home", "f=0011"),
		"no fingerprint":             text("v=1", "n=main", "c=home"),
		"a fingerprint in capitals":  text("v=1", "n=main", "c=home", "f=00112233445566FF"),
		"too many strings":           text(append([]string{"v=1", "n=main", "c=home", "f=00112233445566ff"}, slices.Repeat([]string{"x"}, 30)...)...),
		"port 0":                     func(m *dnsmessage.Message) { m.Additionals[0].Body.(*dnsmessage.SRVResource).Port = 0 },
		"loopback":                   func(m *dnsmessage.Message) { m.Additionals[2].Body = &dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}} },
		"everybody": func(m *dnsmessage.Message) {
			m.Additionals[2].Body = &dnsmessage.AResource{A: [4]byte{255, 255, 255, 255}}
		},
		"multicast":  func(m *dnsmessage.Message) { m.Additionals[2].Body = &dnsmessage.AResource{A: [4]byte{224, 0, 0, 1}} },
		"no address": func(m *dnsmessage.Message) { m.Additionals = m.Additionals[:2] },
		"another service": func(m *dnsmessage.Message) {
			m.Additionals[0].Header.Name = dnsmessage.MustNewName("n-0123456789ab._other._tcp.local.")
		},
		"too many records": func(m *dnsmessage.Message) { m.Answers = slices.Repeat(m.Answers, maxRecords) },
	} {
		if got := answer(packet(t, sample(), spoil), 7); len(got) != 0 {
			t.Errorf("%s: answer = %+v, want none", name, got)
		}
	}
	more := packet(t, sample(), text("v=1", "later=x", "c=home", "f=00112233445566ff", "n=main"))
	if got := answer(more, 7); !slices.Equal(got, []Master{sample()}) {
		t.Errorf("a later version's keys: %+v", got)
	}
	several := packet(t, sample(), func(m *dnsmessage.Message) {
		m.Additionals = slices.Insert(m.Additionals, 2, dnsmessage.Resource{Header: m.Additionals[2].Header, Body: &dnsmessage.AResource{A: [4]byte{169, 254, 0, 1}}})
	})
	if got := answer(several, 7); !slices.Equal(got, []Master{sample()}) {
		t.Errorf("with a link-local address first: %+v", got)
	}
}

func TestOfMatchesTheFingerprintPrefix(t *testing.T) {
	t.Parallel()
	m := sample()
	if !m.Of(m.Fingerprint+"0011223344556677") || m.Of("f"+m.Fingerprint) || m.Of("") || (Master{}).Of("0011") {
		t.Error("the prefix of a fingerprint is not distinguished from others")
	}
}

// FuzzAnswer: whatever comes in, what comes out has the form of an announcement.
func FuzzAnswer(f *testing.F) {
	whole := packet(f, sample(), nil)
	f.Add(whole, uint16(7))
	f.Add(whole[:len(whole)-3], uint16(7))
	f.Add([]byte{}, uint16(0))
	f.Fuzz(func(t *testing.T, b []byte, id uint16) {
		found := answer(b, id)
		if len(found) > maxRecords {
			t.Fatalf("%d masters of one packet", len(found))
		}
		for _, m := range found {
			if err := m.validate(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// FuzzText: a text that is taken is short and can be shown on a terminal, and what a master says can be read.
func FuzzText(f *testing.F) {
	f.Add("v=1\x00n=main\x00c=home\x00f=00112233445566ff")
	f.Add("v=1\x00n=a\x1b[0m\x00c\x00f==")
	f.Fuzz(func(t *testing.T, joined string) {
		m := Master{ID: "n-1", API: netip.MustParseAddrPort("10.0.0.1:1")}
		if m.readText(strings.Split(joined, "\x00")) != nil || m.validate() != nil {
			return
		}
		for _, s := range []string{m.Name, m.Cluster, m.Fingerprint} {
			if len(s) > 63 || strings.ContainsFunc(s, func(r rune) bool { return r != '-' && !lowerDigit(r) }) {
				t.Fatalf("%q was taken", s)
			}
		}
		again := Master{ID: m.ID, API: m.API}
		if err := again.readText(m.text()); err != nil || again != m {
			t.Fatalf("%+v is read as %+v: %v", m, again, err)
		}
	})
}
