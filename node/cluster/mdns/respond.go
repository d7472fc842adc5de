package mdns

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/time/rate"

	"piccolo.io/piccolo/node/host/netmon"
)

const (
	// flush in a record's class says that nobody else has a record of that name (RFC 6762, 10.2).
	flush = 1 << 15
	// maxQuestions of one packet are looked at.
	maxQuestions = 16
	// sameAnswer is the least pause before the same answer goes to the same network's group again (RFC 6762, 6).
	sameAnswer = time.Second
	// legacyTTL in seconds is what who does not speak mDNS may remember an answer for (RFC 6762, 6.7).
	legacyTTL = 10
	// unicastPace and unicastBurst bound the answers to single askers, in all: their addresses may be made up.
	unicastPace, unicastBurst = 20, 40
)

// topic is what is asked for, as a zone numbers it; each has one answer.
type topic int

// aboutNothing is what is none of a zone's business.
const aboutNothing topic = 0

// zone has the records of what is announced.
type zone interface {
	// topicOf is what a question is about.
	topicOf(q dnsmessage.Question) topic
	// message is the answer to one topic.
	message(about topic, ttl uint32) dnsmessage.Message
	// announced are the topics that are told without being asked, all by one message.
	announced(ttl uint32) ([]topic, dnsmessage.Message)
	// isKnown reports whether who asks knows the answer already, and for long enough (RFC 6762, 7.1).
	isKnown(about topic, known []dnsmessage.Resource) bool
}

// reply is what is to be sent to one packet's sender, or to the group.
type reply struct {
	packet []byte
	group  bool
}

// responder decides what to answer to questions about one zone. It has no network of its own.
type responder struct {
	zone     zone
	unicasts *rate.Limiter

	mu   sync.Mutex
	said map[said]time.Time
}

// said is one answer on one network.
type said struct {
	network int
	topic   topic
}

func newResponder(z zone) *responder {
	return &responder{zone: z, unicasts: rate.NewLimiter(unicastPace, unicastBurst), said: map[said]time.Time{}}
}

// answer reads a packet that has come from a network, and returns what to say. legacy: its sender does not speak mDNS
// itself, it has asked from a port of its own.
func (r *responder) answer(packet []byte, network int, legacy bool) []reply {
	var p dnsmessage.Parser
	h, err := p.Start(packet)
	if err != nil || h.Response || h.OpCode != 0 {
		return nil
	}
	var asked []dnsmessage.Question
	for len(asked) < maxQuestions {
		q, err := p.Question()
		if err != nil {
			break
		}
		asked = append(asked, q)
	}
	var known []dnsmessage.Resource
	if p.SkipAllQuestions() == nil {
		known = answers(&p)
	}
	var out []reply
	for _, q := range asked {
		topic := r.zone.topicOf(q)
		if topic == aboutNothing || r.zone.isKnown(topic, known) {
			continue
		}
		alone := legacy || q.Class&unicast != 0
		if alone && !r.unicasts.Allow() || !alone && !r.mayRepeat(said{network, topic}) {
			continue
		}
		m := r.zone.message(topic, announcementTTL)
		if alone {
			m.ID = h.ID
		}
		if legacy {
			m = forLegacy(m, q)
		}
		if b, err := m.Pack(); err == nil {
			out = append(out, reply{packet: b, group: !alone})
		}
	}
	return out
}

// answers are those that who asks knows already, as many as are read.
func answers(p *dnsmessage.Parser) []dnsmessage.Resource {
	var out []dnsmessage.Resource
	for range maxRecords {
		r, err := p.Answer()
		if err != nil {
			break
		}
		out = append(out, r)
	}
	return out
}

// asksFor reports whether a question is for records of this name, of one of these types.
func asksFor(q dnsmessage.Question, name string, types ...dnsmessage.Type) bool {
	if class := q.Class &^ unicast; class != dnsmessage.ClassINET && class != dnsmessage.ClassANY {
		return false
	}
	return strings.EqualFold(q.Name.String(), name) && (q.Type == dnsmessage.TypeALL || slices.Contains(types, q.Type))
}

// record has a name that was checked before.
func record(name string, class dnsmessage.Class, ttl uint32, body dnsmessage.ResourceBody) dnsmessage.Resource {
	return dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: nameOf(name), Class: class, TTL: ttl}, Body: body}
}

func nameOf(text string) dnsmessage.Name { n, _ := dnsmessage.NewName(text); return n }

// addressRecord says where a name is; nobody else has one of that name.
func addressRecord(name string, a netip.Addr, ttl uint32) dnsmessage.Resource {
	if a.Is4() {
		return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.AResource{A: a.As4()})
	}
	return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.AAAAResource{AAAA: a.As16()})
}

func response(answers, additionals []dnsmessage.Resource) dnsmessage.Message {
	return dnsmessage.Message{Header: dnsmessage.Header{Response: true, Authoritative: true}, Answers: answers, Additionals: additionals}
}

// mayRepeat reports whether the group of a network may hear this answer now, and notes that it does.
func (r *responder) mayRepeat(s said) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if at, ok := r.said[s]; ok && now.Sub(at) < sameAnswer {
		return false
	}
	r.said[s] = now
	return true
}

// announcement is what a network's group is told without being asked; with a ttl of 0 it is a goodbye.
func (r *responder) announcement(network int, ttl uint32) ([]byte, error) {
	topics, m := r.zone.announced(ttl)
	for _, t := range topics {
		r.mu.Lock()
		r.said[said{network, t}] = time.Now()
		r.mu.Unlock()
	}
	return m.Pack()
}

// forLegacy makes an answer one of ordinary DNS.
func forLegacy(m dnsmessage.Message, q dnsmessage.Question) dnsmessage.Message {
	q.Class &^= unicast
	m.Questions = []dnsmessage.Question{q}
	for _, section := range [][]dnsmessage.Resource{m.Answers, m.Additionals} {
		for i := range section {
			section[i].Header.TTL = min(section[i].Header.TTL, legacyTTL)
			section[i].Header.Class &^= flush
		}
	}
	return m
}

// serviceTypes is asked by who wants to know which services there are (RFC 6763, 9).
const serviceTypes = "_services._dns-sd._udp." + domain

const (
	aboutTypes topic = iota + 1
	aboutService
	aboutInstance
	aboutHost
)

// masterZone has the records of a master.
type masterZone struct {
	m              Master
	instance, host string
}

func (m Master) zone() zone {
	return masterZone{m: m, instance: m.ID + "." + browsed, host: m.ID + "." + domain}
}

func (z masterZone) topicOf(q dnsmessage.Question) topic {
	switch {
	case asksFor(q, browsed, dnsmessage.TypePTR):
		return aboutService
	case asksFor(q, z.instance, dnsmessage.TypeSRV, dnsmessage.TypeTXT):
		return aboutInstance
	case asksFor(q, z.host, dnsmessage.TypeA, dnsmessage.TypeAAAA):
		return aboutHost
	case asksFor(q, serviceTypes, dnsmessage.TypePTR):
		return aboutTypes
	}
	return aboutNothing
}

func (z masterZone) isKnown(about topic, known []dnsmessage.Resource) bool {
	if about != aboutService {
		return false
	}
	for _, r := range known {
		ptr, ok := r.Body.(*dnsmessage.PTRResource)
		if ok && r.Header.TTL >= announcementTTL/2 && strings.EqualFold(r.Header.Name.String(), browsed) && strings.EqualFold(ptr.PTR.String(), z.instance) {
			return true
		}
	}
	return false
}

func (z masterZone) announced(ttl uint32) ([]topic, dnsmessage.Message) {
	m := z.message(aboutService, ttl)
	m.Answers, m.Additionals = append(m.Answers, m.Additionals...), nil
	return []topic{aboutService, aboutInstance, aboutHost}, m
}

func (z masterZone) message(about topic, ttl uint32) dnsmessage.Message {
	const own = dnsmessage.ClassINET | flush
	srv := record(z.instance, own, ttl, &dnsmessage.SRVResource{Port: z.m.API.Port(), Target: nameOf(z.host)})
	text := record(z.instance, own, ttl, &dnsmessage.TXTResource{TXT: z.m.text()})
	address := addressRecord(z.host, z.m.API.Addr(), ttl)
	switch about {
	case aboutTypes:
		return response([]dnsmessage.Resource{record(serviceTypes, dnsmessage.ClassINET, ttl, &dnsmessage.PTRResource{PTR: nameOf(browsed)})}, nil)
	case aboutService:
		return response([]dnsmessage.Resource{record(browsed, dnsmessage.ClassINET, ttl, &dnsmessage.PTRResource{PTR: nameOf(z.instance)})}, []dnsmessage.Resource{srv, text, address})
	case aboutInstance:
		return response([]dnsmessage.Resource{srv, text}, []dnsmessage.Resource{address})
	}
	return response([]dnsmessage.Resource{address}, nil)
}

// MaxHosts is how many names fit into one announcement.
const MaxHosts = 40

// Hosts are names in .local that lead to one address. They can be compared.
type Hosts struct {
	// Names such as shop.local, in lower case, with a space between them.
	Names   string
	Address netip.Addr
}

func (h Hosts) address() netip.Addr { return h.Address }

func (h Hosts) validate() error {
	names := strings.Fields(h.Names)
	if len(names) == 0 || len(names) > MaxHosts {
		return fmt.Errorf("%w: %d names, from 1 to %d can be announced", ErrInvalid, len(names), MaxHosts)
	}
	for _, name := range names {
		if _, err := dnsmessage.NewName(name + "."); err != nil || !strings.HasSuffix(name+".", "."+domain) {
			return fmt.Errorf("%w: %.70q is no name in .local", ErrInvalid, name)
		}
	}
	if !netmon.Dialable(h.Address) {
		return fmt.Errorf("%w: address %s", ErrInvalid, h.Address)
	}
	return nil
}

// hostZone has their records: topic n+1 is the n-th name.
type hostZone struct {
	names   []string
	address netip.Addr
}

func (h Hosts) zone() zone { return hostZone{strings.Fields(h.Names), h.Address} }

func (z hostZone) topicOf(q dnsmessage.Question) topic {
	for i, name := range z.names {
		if asksFor(q, name+".", dnsmessage.TypeA, dnsmessage.TypeAAAA) {
			return topic(i + 1)
		}
	}
	return aboutNothing
}

func (z hostZone) isKnown(topic, []dnsmessage.Resource) bool { return false }

func (z hostZone) message(about topic, ttl uint32) dnsmessage.Message {
	name := z.names[about-1] + "."
	return response([]dnsmessage.Resource{addressRecord(name, z.address, ttl)}, []dnsmessage.Resource{noOtherAddress(name, ttl)})
}

// noOtherAddress says that a name has an IPv4 address and nothing else, so that nobody waits for one
// by IPv6 (RFC 6762, 6.1): an NSEC record.
func noOtherAddress(name string, ttl uint32) dnsmessage.Resource {
	var data []byte
	for label := range strings.SplitSeq(name, ".") { // the last is empty, and ends the name
		data = append(append(data, byte(len(label))), label...)
	}
	const nsec = 47
	data = append(data, 0, 1, 1<<(7-byte(dnsmessage.TypeA))) // the types from 0 to 7
	return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.UnknownResource{Type: nsec, Data: data})
}

func (z hostZone) announced(ttl uint32) ([]topic, dnsmessage.Message) {
	m, topics := response(nil, nil), make([]topic, len(z.names))
	for i := range z.names {
		topics[i] = topic(i + 1)
		m.Answers = append(m.Answers, z.message(topics[i], ttl).Answers...)
	}
	return topics, m
}
