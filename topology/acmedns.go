package topology

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// Values of ACMEDNS.Provider.
const (
	DNSCloudflare = "cloudflare"
	DNSRFC2136    = "rfc2136"
)

// ACMEDNS selects the DNS-01 challenge for the hostnames in some zones, which then need not be reachable
// from the internet.
type ACMEDNS struct {
	// Provider is cloudflare or rfc2136.
	Provider string `json:"provider"`
	// Zones is a comma-separated list of DNS zones, such as example.org.
	Zones string `json:"zones"`
	// Server is the HOST[:PORT] that accepts updates. Only rfc2136 has one.
	Server string `json:"server,omitempty"`
	// Secret names the secret with the API token or TSIG key.
	Secret string `json:"secret"`
}

// ZoneNames returns the zones in lowercase, without a final dot.
func (d ACMEDNS) ZoneNames() []string {
	zones := strings.Fields(strings.ReplaceAll(strings.ToLower(d.Zones), ",", " "))
	for i := range zones {
		zones[i] = strings.TrimSuffix(zones[i], ".")
	}
	return zones
}

// ZoneOf returns the innermost zone that contains host, or "".
func (d ACMEDNS) ZoneOf(host string) (found string) {
	for _, zone := range d.ZoneNames() {
		if strings.HasSuffix("."+host, "."+zone) && len(zone) > len(found) {
			found = zone
		}
	}
	return found
}

// Address returns Server with its port, which is 53 by default.
func (d ACMEDNS) Address() string {
	if _, _, err := net.SplitHostPort(d.Server); err == nil {
		return d.Server
	}
	return net.JoinHostPort(strings.Trim(d.Server, "[]"), "53")
}

func (d ACMEDNS) validate() error {
	if d == (ACMEDNS{}) {
		return nil
	}
	domain := regexp.MustCompile(`^(?i)[a-z0-9-]+(\.[a-z0-9-]+)*\.?$`)
	host, port, _ := net.SplitHostPort(d.Address())
	_, notIP := netip.ParseAddr(host)
	_, notPort := strconv.ParseUint(port, 10, 16)
	switch {
	case d.Provider != DNSCloudflare && d.Provider != DNSRFC2136:
		return fmt.Errorf("invalid provider %q: must be %s or %s", Shorten(d.Provider), DNSCloudflare, DNSRFC2136)
	case d.Provider == DNSCloudflare && d.Server != "":
		return errors.New("server applies only to rfc2136")
	case d.Provider == DNSRFC2136 && (notPort != nil || notIP != nil && !domain.MatchString(host)):
		return fmt.Errorf("invalid server %q: must be HOST or HOST:PORT", Shorten(d.Server))
	case d.Secret == "":
		return errors.New("secret is missing: name the secret with the API token or TSIG key")
	case len(d.ZoneNames()) == 0 || len(d.Zones) > maxURL:
		return fmt.Errorf("zones must be a comma-separated list of zones such as example.org, of at most %d bytes",
			maxURL)
	}
	for _, zone := range d.ZoneNames() {
		if !domain.MatchString(zone) {
			return fmt.Errorf("invalid zone %q: must be a domain such as example.org", Shorten(zone))
		}
	}
	return nil
}
