package mdns

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// asks is a question as others on the network ask it.
func asks(t testing.TB, name string, typ dnsmessage.Type, class dnsmessage.Class, known ...dnsmessage.Resource) []byte {
	t.Helper()
	m := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: 7},
		Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName(name), Type: typ, Class: class}}, Answers: known,
	}
	b, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func ptr(to string, ttl uint32) dnsmessage.Resource {
	return dnsmessage.Resource{
		Header: dnsmessage.ResourceHeader{Name: dnsmessage.MustNewName(browsed), Class: dnsmessage.ClassINET, TTL: ttl},
		Body:   &dnsmessage.PTRResource{PTR: dnsmessage.MustNewName(to)},
	}
}

func TestResponderAnswersOnlyWhatIsAsked(t *testing.T) {
	t.Parallel()
	instance, host := sample().ID+"."+browsed, sample().ID+"."+domain
	const in, all = dnsmessage.ClassINET, dnsmessage.TypeALL
	for name, c := range map[string]struct {
		packet []byte
		legacy bool
		want   int // answers
		group  bool
		first  dnsmessage.Type
	}{
		"which masters":               {asks(t, browsed, dnsmessage.TypePTR, in), false, 1, true, dnsmessage.TypePTR},
		"which masters, me alone":     {asks(t, browsed, dnsmessage.TypePTR, in|unicast), false, 1, false, dnsmessage.TypePTR},
		"in capitals":                 {asks(t, "_PICCOLO._TCP.local.", dnsmessage.TypePTR, in), false, 1, true, dnsmessage.TypePTR},
		"ordinary DNS":                {asks(t, browsed, dnsmessage.TypePTR, in), true, 1, false, dnsmessage.TypePTR},
		"where it is":                 {asks(t, instance, dnsmessage.TypeSRV, in), false, 1, true, dnsmessage.TypeSRV},
		"its text":                    {asks(t, instance, dnsmessage.TypeTXT, in), false, 1, true, dnsmessage.TypeSRV},
		"its address":                 {asks(t, host, dnsmessage.TypeA, in), false, 1, true, dnsmessage.TypeA},
		"all of it":                   {asks(t, host, all, in), false, 1, true, dnsmessage.TypeA},
		"which services":              {asks(t, serviceTypes, dnsmessage.TypePTR, in), false, 1, true, dnsmessage.TypePTR},
		"it is known already":         {asks(t, browsed, dnsmessage.TypePTR, in, ptr(instance, 100)), false, 0, false, 0},
		"it is about to be forgotten": {asks(t, browsed, dnsmessage.TypePTR, in, ptr(instance, 10)), false, 1, true, dnsmessage.TypePTR},
		"another one is known":        {asks(t, browsed, dnsmessage.TypePTR, in, ptr("n-1."+browsed, 100)), false, 1, true, dnsmessage.TypePTR},
		"another service":             {asks(t, "_http._tcp.local.", dnsmessage.TypePTR, in), false, 0, false, 0},
		"another master":              {asks(t, "n-1."+browsed, dnsmessage.TypeSRV, in), false, 0, false, 0},
		"another class":               {asks(t, browsed, dnsmessage.TypePTR, dnsmessage.ClassCHAOS), false, 0, false, 0},
		"an answer":                   {packet(t, sample(), nil), false, 0, false, 0},
		"nothing":                     {nil, false, 0, false, 0},
	} {
		got := newResponder(sample().zone()).answer(c.packet, 1, c.legacy)
		if len(got) != c.want {
			t.Errorf("%s: %d answers", name, len(got))
			continue
		}
		for _, r := range got {
			var m dnsmessage.Message
			if err := m.Unpack(r.packet); err != nil || !m.Response || r.group != c.group || m.Answers[0].Header.Type != c.first {
				t.Errorf("%s: %+v to the group: %v, %v", name, m, r.group, err)
			}
			if !r.group != (m.ID == 7) || c.legacy != (len(m.Questions) == 1) {
				t.Errorf("%s: id %d, %d questions", name, m.ID, len(m.Questions))
			}
			for _, x := range append(m.Answers, m.Additionals...) {
				if c.legacy && (x.Header.TTL > legacyTTL || x.Header.Class != in) {
					t.Errorf("%s: legacy reply contains %s, want class IN and at most legacyTTL", name, x.GoString())
				}
			}
			if found := answer(r.packet, 7); !c.group && (len(found) != 1 || found[0] != sample()) {
				t.Errorf("%s: who asks reads %+v", name, found)
			}
		}
	}
}

// TestResponderIsNoAmplifier: however often it is asked, a network's group receives
// the same answer once a second, and single askers are answered with a bound.
func TestResponderIsNoAmplifier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newResponder(sample().zone())
		group, alone := asks(t, browsed, dnsmessage.TypePTR, dnsmessage.ClassINET), asks(t, browsed, dnsmessage.TypePTR, dnsmessage.ClassINET|unicast)
		sent := map[string]int{}
		const seconds = 10
		for range seconds * 100 {
			for network := range 2 {
				sent[fmt.Sprint("network ", network)] += len(r.answer(group, network, false))
			}
			sent["alone"] += len(r.answer(alone, 0, false))
			time.Sleep(10 * time.Millisecond)
		}
		for network := range 2 {
			if n := sent[fmt.Sprint("network ", network)]; n != seconds {
				t.Errorf("network %d received %d answers in %d s, want one per second", network, n, seconds)
			}
		}
		if n := sent["alone"]; n > seconds*unicastPace+unicastBurst || n < seconds*unicastPace {
			t.Errorf("%d single answers in %d s", n, seconds)
		}
		// An announcement is an answer too.
		time.Sleep(2 * time.Second)
		if _, err := r.announcement(0, announcementTTL); err != nil {
			t.Fatal(err)
		}
		if n := len(r.answer(group, 0, false)); n != 0 {
			t.Errorf("the responder repeats an answer that it has just announced")
		}
		many := dnsmessage.Message{Questions: make([]dnsmessage.Question, 500)}
		for i := range many.Questions {
			many.Questions[i] = dnsmessage.Question{Name: dnsmessage.MustNewName(browsed), Type: dnsmessage.TypePTR, Class: dnsmessage.ClassINET | unicast}
		}
		b, err := many.Pack()
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := len(r.answer(b, 0, false)); n > maxQuestions {
			t.Errorf("one packet gets %d", n)
		}
	})
}

func FuzzResponder(f *testing.F) {
	f.Add(asks(f, browsed, dnsmessage.TypePTR, dnsmessage.ClassINET, ptr("n-1."+browsed, 100)), true)
	f.Add(packet(f, sample(), nil), false)
	f.Fuzz(func(t *testing.T, b []byte, legacy bool) {
		for _, r := range newResponder(sample().zone()).answer(b, 1, legacy) {
			var m dnsmessage.Message
			if err := m.Unpack(r.packet); err != nil || !m.Response || len(m.Answers) == 0 || len(r.packet) > maxPacket {
				t.Fatalf("%q gets %+v: %v", b, m, err)
			}
		}
	})
}
