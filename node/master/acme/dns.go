package acme

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

const (
	// providerTime limits a check or a cleanup. It is below the timeout of an API call.
	providerTime = 8 * time.Second
	// propagationTime limits the wait for the zone's name servers, which are asked after each propagationPause.
	propagationTime  = time.Minute
	propagationPause = 2 * time.Second
	// recordTTL is in seconds, and is Cloudflare's minimum.
	recordTTL = 60
)

// provider changes TXT records. Names have no final dot.
type provider interface {
	// check verifies the credentials for a zone, and leaves it unchanged.
	check(ctx context.Context, zone string) error
	// set replaces a record, including one left by an interrupted order. An empty value removes it.
	set(ctx context.Context, zone, name, value string) error
	nameServers(ctx context.Context, zone string) ([]string, error)
}

// DNS answers DNS-01 challenges.
type DNS struct {
	Config topology.ACMEDNS
	// Secret is the content of Config.Secret.
	Secret []byte
	// Client makes the requests to Cloudflare. The default is http.DefaultClient.
	Client *http.Client
	// NameServer, if set, is the address that is asked instead of each of the zone's name servers.
	NameServer string
}

func (d DNS) provider() (provider, error) {
	secret := strings.TrimSpace(textfile.Decode(string(d.Secret)))
	if d.Config.Provider == topology.DNSCloudflare {
		return newCloudflare(cmp.Or(d.Client, http.DefaultClient), secret)
	}
	return newRFC2136(d.Config.Address(), secret)
}

// Check verifies that the provider accepts the secret for every zone.
func (d DNS) Check(ctx context.Context) error {
	p, err := d.provider()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, providerTime)
	defer cancel()
	var checks errgroup.Group
	for _, zone := range d.Config.ZoneNames() {
		checks.Go(func() error {
			if err := p.check(ctx, zone); err != nil {
				return fmt.Errorf("zone %s: %w", zone, err)
			}
			return nil
		})
	}
	return checks.Wait()
}

// withRecord publishes a host's challenge while validate runs.
func (d DNS) withRecord(ctx context.Context, host, value string, validate func() error) error {
	p, err := d.provider()
	if err != nil {
		return err
	}
	zone := d.Config.ZoneOf(host)
	name := "_acme-challenge." + host
	if err := p.set(ctx, zone, name, value); err != nil {
		return fmt.Errorf("create DNS record %s: %w", name, err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), providerTime)
		defer cancel()
		_ = p.set(ctx, zone, name, "") // the next order replaces a leftover
	}()
	servers, err := p.nameServers(ctx, zone)
	if err != nil {
		return fmt.Errorf("find the name servers of %s: %w", zone, err)
	}
	d.await(ctx, servers, name, value)
	return validate()
}

// await waits until all servers have the record, because an ACME server asks only once. A timeout is not an error: many
// home networks block or redirect direct queries.
func (d DNS) await(ctx context.Context, servers []string, name, value string) {
	ctx, cancel := context.WithTimeout(ctx, propagationTime)
	defer cancel()
	has := func(server string) bool {
		question := new(dns.Msg).SetQuestion(name+".", dns.TypeTXT)
		question.RecursionDesired = false
		client := &dns.Client{Net: "tcp"}
		address := cmp.Or(d.NameServer, net.JoinHostPort(server, "53"))
		answer, _, err := client.ExchangeContext(ctx, question, address)
		return err == nil && slices.ContainsFunc(answer.Answer, func(r dns.RR) bool {
			txt, ok := r.(*dns.TXT)
			return ok && slices.Contains(txt.Txt, value)
		})
	}
	for len(servers) > 0 && wake.Sleep(ctx, propagationPause) {
		servers = slices.DeleteFunc(servers, has)
	}
}
