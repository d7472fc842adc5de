package acme

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/miekg/dns"
)

// clockSkew is how many seconds the server's clock may differ, as RFC 8945 recommends.
const clockSkew = 300

// rfc2136 sends dynamic updates that are signed with a TSIG key.
type rfc2136 struct{ server, algorithm, name, key string }

// newRFC2136 accepts a key as `nsupdate -y` takes it, which Knot's keymgr also prints, or a key file of BIND.
func newRFC2136(server, secret string) (provider, error) {
	const (
		algorithm   = `(hmac-sha(?:1|224|256|384|512))`
		nsupdateKey = `(?i)` + algorithm + `:([\w.-]+):(\S+)`
		bindKeyFile = `(?i)key\s+"?([\w.-]+)"?\s*\{\s*algorithm\s+` + algorithm + `;\s*secret\s+"(\S+)"`
	)
	p := rfc2136{server: server}
	if m := regexp.MustCompile(nsupdateKey).FindStringSubmatch(secret); m != nil {
		p.algorithm, p.name, p.key = m[1], m[2], m[3]
	} else if m := regexp.MustCompile(bindKeyFile).FindStringSubmatch(secret); m != nil {
		p.algorithm, p.name, p.key = m[2], m[1], m[3]
	}
	if key, err := base64.StdEncoding.DecodeString(p.key); err != nil || len(key) == 0 {
		return nil, errors.New(
			"the secret must be a TSIG key such as hmac-sha256:NAME:BASE64, or the output of tsig-keygen")
	}
	p.algorithm = dns.CanonicalName(p.algorithm)
	p.name = dns.CanonicalName(p.name)
	return p, nil
}

// check sends an empty update, because the key may be limited to certain names.
func (p rfc2136) check(ctx context.Context, zone string) error {
	_, err := p.send(ctx, new(dns.Msg).SetUpdate(zone+"."))
	return err
}

func (p rfc2136) set(ctx context.Context, zone, name, value string) error {
	header := dns.RR_Header{Name: name + ".", Rrtype: dns.TypeTXT, Ttl: recordTTL}
	record := []dns.RR{&dns.TXT{Hdr: header, Txt: []string{value}}}
	update := new(dns.Msg).SetUpdate(zone + ".")
	update.RemoveRRset(record)
	if value != "" {
		update.Insert(record)
	}
	_, err := p.send(ctx, update)
	return err
}

func (p rfc2136) nameServers(ctx context.Context, zone string) (servers []string, err error) {
	answer, err := p.send(ctx, new(dns.Msg).SetQuestion(zone+".", dns.TypeNS)) // the key may select the server's view
	if err != nil {
		return nil, err
	}
	for _, r := range answer.Answer {
		if ns, ok := r.(*dns.NS); ok {
			servers = append(servers, ns.Ns)
		}
	}
	return servers, nil
}

func (p rfc2136) send(ctx context.Context, m *dns.Msg) (*dns.Msg, error) {
	client := dns.Client{Net: "tcp", Timeout: providerTime, TsigSecret: map[string]string{p.name: p.key}}
	signed := m.SetTsig(p.name, p.algorithm, clockSkew, time.Now().Unix())
	answer, _, err := client.ExchangeContext(ctx, signed, p.server)
	if answer == nil || answer.Rcode == dns.RcodeSuccess {
		if err != nil {
			return nil, fmt.Errorf("no valid answer from DNS server %s: %w", p.server, err)
		}
		return answer, nil
	}
	code := answer.Rcode
	advice := "check that it is the zone's primary server, and lets the key update TXT records"
	if signature := answer.IsTsig(); signature != nil && signature.Error != 0 {
		code = int(signature.Error)
		advice = "check the key's name, algorithm and value, and that it may update the zone"
	}
	if code == dns.RcodeBadTime {
		advice = "check its clock and those of the masters"
	}
	return nil, fmt.Errorf("DNS server %s refused the request (%s): %s", p.server, dns.RcodeToString[code], advice)
}
