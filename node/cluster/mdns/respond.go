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
	// flush is the cache-flush bit in a record's class, which marks the record as unique (RFC 6762, 10.2).
	flush = 1 << 15
	// maxQuestions is the maximum number of questions read from a packet.
	maxQuestions = 16
	// sameAnswer is the minimum interval between multicasts of the same answer on an interface (RFC 6762, 6).
	sameAnswer = time.Second
	// legacyTTL is the TTL in seconds for responses to ordinary DNS clients (RFC 6762, 6.7).
	legacyTTL = 10
	// unicastPace and unicastBurst limit the total rate of unicast replies, because source addresses can be spoofed.
	unicastPace, unicastBurst = 20, 40
)

// topic identifies one of a zone's answers.
type topic int

// aboutNothing is the topic of questions that a zone does not answer.
const aboutNothing topic = 0

// zone provides the records of an announced subject.
type zone interface {
	// topicOf returns the topic that answers q.
	topicOf(q dnsmessage.Question) topic
	// message returns the response for a topic.
	message(about topic, ttl uint32) dnsmessage.Message
	// announced returns the unsolicited announcement and the topics that it covers.
	announced(ttl uint32) ([]topic, dnsmessage.Message)
	// isKnown reports whether the querier has already cached the answer with a sufficient TTL (RFC 6762, 7.1).
	isKnown(about topic, known []dnsmessage.Resource) bool
}

// reply is a packet to send to the querier or to the multicast group.
type reply struct {
	packet []byte
	group  bool
}

// responder builds the replies for one zone. It does no I/O.
type responder struct {
	zone     zone
	unicasts *rate.Limiter

	mu   sync.Mutex
	sent map[sent]time.Time
}

// sent identifies an answer on an interface.
type sent struct {
	network int
	topic   topic
}

func newResponder(z zone) *responder {
	return &responder{zone: z, unicasts: rate.NewLimiter(unicastPace, unicastBurst), sent: map[sent]time.Time{}}
}

// answer returns the replies to a packet. legacy means that the sender is an ordinary DNS client, whose source port is
// not the mDNS port.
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
		if alone && !r.unicasts.Allow() || !alone && !r.mayRepeat(sent{network, topic}) {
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

// answers returns up to maxRecords known answers from a query.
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

// asksFor reports whether q asks for name with one of the given types.
func asksFor(q dnsmessage.Question, name string, types ...dnsmessage.Type) bool {
	if class := q.Class &^ unicast; class != dnsmessage.ClassINET && class != dnsmessage.ClassANY {
		return false
	}
	return strings.EqualFold(q.Name.String(), name) && (q.Type == dnsmessage.TypeALL || slices.Contains(types, q.Type))
}

// record builds a resource record. name must already be validated.
func record(name string, class dnsmessage.Class, ttl uint32, body dnsmessage.ResourceBody) dnsmessage.Resource {
	return dnsmessage.Resource{
		Header: dnsmessage.ResourceHeader{Name: nameOf(name), Class: class, TTL: ttl},
		Body:   body,
	}
}

func nameOf(text string) dnsmessage.Name { n, _ := dnsmessage.NewName(text); return n }

// addressRecord returns a unique A or AAAA record for name.
func addressRecord(name string, a netip.Addr, ttl uint32) dnsmessage.Resource {
	if a.Is4() {
		return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.AResource{A: a.As4()})
	}
	return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.AAAAResource{AAAA: a.As16()})
}

func response(answers, additionals []dnsmessage.Resource) dnsmessage.Message {
	return dnsmessage.Message{
		Header:      dnsmessage.Header{Response: true, Authoritative: true},
		Answers:     answers,
		Additionals: additionals,
	}
}

// mayRepeat reports whether the answer may be multicast now and, if so, records the time.
func (r *responder) mayRepeat(s sent) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if at, ok := r.sent[s]; ok && now.Sub(at) < sameAnswer {
		return false
	}
	r.sent[s] = now
	return true
}

// announcement returns an unsolicited announcement packet. A ttl of 0 makes it a goodbye packet.
func (r *responder) announcement(network int, ttl uint32) ([]byte, error) {
	topics, m := r.zone.announced(ttl)
	for _, t := range topics {
		r.mu.Lock()
		r.sent[sent{network, t}] = time.Now()
		r.mu.Unlock()
	}
	return m.Pack()
}

// forLegacy converts an mDNS response to an ordinary DNS response.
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

// serviceTypes is the name used for service type enumeration (RFC 6763, 9).
const serviceTypes = "_services._dns-sd._udp." + domain

const (
	aboutTypes topic = iota + 1
	aboutService
	aboutInstance
	aboutHost
)

// masterZone provides the records of a master.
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
	return about == aboutService && slices.ContainsFunc(known, func(r dnsmessage.Resource) bool {
		ptr, ok := r.Body.(*dnsmessage.PTRResource)
		return ok && r.Header.TTL >= announcementTTL/2 &&
			strings.EqualFold(r.Header.Name.String(), browsed) && strings.EqualFold(ptr.PTR.String(), z.instance)
	})
}

func (z masterZone) announced(ttl uint32) ([]topic, dnsmessage.Message) {
	m := z.message(aboutService, ttl)
	m.Answers = append(m.Answers, m.Additionals...)
	m.Additionals = nil
	return []topic{aboutService, aboutInstance, aboutHost}, m
}

func (z masterZone) message(about topic, ttl uint32) dnsmessage.Message {
	const own = dnsmessage.ClassINET | flush
	srv := record(z.instance, own, ttl, &dnsmessage.SRVResource{Port: z.m.API.Port(), Target: nameOf(z.host)})
	text := record(z.instance, own, ttl, &dnsmessage.TXTResource{TXT: z.m.text()})
	address := addressRecord(z.host, z.m.API.Addr(), ttl)
	switch about {
	case aboutTypes:
		pointer := record(serviceTypes, dnsmessage.ClassINET, ttl, &dnsmessage.PTRResource{PTR: nameOf(browsed)})
		return response([]dnsmessage.Resource{pointer}, nil)
	case aboutService:
		pointer := record(browsed, dnsmessage.ClassINET, ttl, &dnsmessage.PTRResource{PTR: nameOf(z.instance)})
		return response([]dnsmessage.Resource{pointer}, []dnsmessage.Resource{srv, text, address})
	case aboutInstance:
		return response([]dnsmessage.Resource{srv, text}, []dnsmessage.Resource{address})
	}
	return response([]dnsmessage.Resource{address}, nil)
}

// MaxHosts is the number of names that fit in one announcement.
const MaxHosts = 40

// Hosts is a set of .local names that resolve to one address. It is comparable.
type Hosts struct {
	// Names is a space-separated list of lowercase names, such as shop.local.
	Names   string
	Address netip.Addr
}

func (h Hosts) address() netip.Addr { return h.Address }

func (h Hosts) validate() error {
	names := strings.Fields(h.Names)
	if len(names) == 0 || len(names) > MaxHosts {
		return fmt.Errorf("%w: %d names: must be between 1 and %d", ErrInvalid, len(names), MaxHosts)
	}
	for _, name := range names {
		if _, err := dnsmessage.NewName(name + "."); err != nil || !strings.HasSuffix(name+".", "."+domain) {
			return fmt.Errorf("%w: %.70q is not a valid .local name", ErrInvalid, name)
		}
	}
	if !netmon.Dialable(h.Address) {
		return fmt.Errorf("%w: address %s", ErrInvalid, h.Address)
	}
	return nil
}

// hostZone provides the records of Hosts. Topic n+1 is names[n].
type hostZone struct {
	names   []string
	address netip.Addr
}

func (h Hosts) zone() zone { return hostZone{names: strings.Fields(h.Names), address: h.Address} }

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
	answers := []dnsmessage.Resource{addressRecord(name, z.address, ttl)}
	return response(answers, []dnsmessage.Resource{noOtherAddress(name, ttl)})
}

// noOtherAddress returns an NSEC record stating that name has only an IPv4 address, so that clients do not wait for an
// IPv6 one (RFC 6762, 6.1).
func noOtherAddress(name string, ttl uint32) dnsmessage.Resource {
	var data []byte
	for label := range strings.SplitSeq(name, ".") { // the empty last label terminates the name
		data = append(append(data, byte(len(label))), label...)
	}
	const nsec = 47
	data = append(data, 0, 1, 1<<(7-byte(dnsmessage.TypeA))) // bitmap of types 0 to 7
	return record(name, dnsmessage.ClassINET|flush, ttl, &dnsmessage.UnknownResource{Type: nsec, Data: data})
}

func (z hostZone) announced(ttl uint32) ([]topic, dnsmessage.Message) {
	m := response(nil, nil)
	topics := make([]topic, len(z.names))
	for i := range z.names {
		topics[i] = topic(i + 1)
		m.Answers = append(m.Answers, z.message(topics[i], ttl).Answers...)
	}
	return topics, m
}
