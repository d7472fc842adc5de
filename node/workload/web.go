package workload

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Web is how people reach a service by the name of a host: every node answers for it.
type Web struct {
	// Host is a name such as shop.example.org, in lower case.
	Host string `json:"host"`
	// Port of the container, where it speaks HTTP.
	Port int `json:"port"`
	// H2C: the service speaks only HTTP/2, without TLS. gRPC requests are sent so in any case.
	H2C bool `json:"h2c,omitempty"`
	// TrustedProxies are the addresses and networks whose X-Forwarded headers are believed,
	// separated by commas. It is no slice so that Web stays comparable.
	TrustedProxies string `json:"trusted_proxies,omitempty"`
	// Secret has one's own certificate with its key; empty for the cluster's.
	Secret string `json:"secret,omitempty"`
	// Certificate is the version of the one that browsers are shown, empty for none yet, and
	// Trusted says that they know who signed it. Both are set by the masters.
	Certificate string `json:"certificate,omitempty"`
	Trusted     bool   `json:"trusted,omitempty"`
	// Challenge is one that every node answers, nil for none. The masters set it.
	Challenge *Challenge `json:"challenge,omitempty"`
}

// ChallengePath is where a host answers a challenge, before its token.
const ChallengePath = "/.well-known/acme-challenge/"

// Challenge of an ACME directory, which proves that a host leads to this cluster.
type Challenge struct {
	Token    string `json:"token"`
	Response string `json:"response"`
}

// CertificateFile is what a node asks for to have the certificate with its key.
func (w Web) CertificateFile() (FileKind, SecretUse) {
	if w.Secret != "" {
		return KindSecret, SecretUse{Name: w.Secret, Version: w.Certificate}
	}
	return KindCertificate, SecretUse{Name: w.Host, Version: w.Certificate}
}

// Certificate is that of a host, as the masters keep it.
type Certificate struct {
	// Version is another one with each certificate.
	Version string `json:"version"`
	// PEM has the chain and the key.
	PEM []byte `json:"pem"`
	// From and Until when it is valid.
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
	// Trusted: an ACME directory has signed it.
	Trusted bool `json:"trusted,omitempty"`
	// Directory is that directory's URL. It is empty in a certificate that an older release ordered.
	Directory string `json:"directory,omitempty"`
	// Challenge that the host answers now, nil for none.
	Challenge *Challenge `json:"challenge,omitempty"`
	// Problem is why no ACME directory has signed a newer one, empty for none.
	Problem string `json:"problem,omitempty"`
}

// NewCertificate reads a chain with its key, both in PEM.
func NewCertificate(text []byte) (Certificate, error) {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return Certificate{}, err
	}
	sum := sha256.Sum256(text)
	return Certificate{Version: hex.EncodeToString(sum[:6]), PEM: text, From: pair.Leaf.NotBefore, Until: pair.Leaf.NotAfter}, nil
}

// CheckCertificate refuses a chain with its key, both in PEM, that browsers would not accept for a host.
func CheckCertificate(text []byte, host string, now time.Time) error {
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return errors.New("it needs the certificate, those of its issuers, and the key, in PEM one after the other")
	}
	if err := pair.Leaf.VerifyHostname(host); err != nil {
		return fmt.Errorf("its certificate is for %s, not for %s", strings.Join(pair.Leaf.DNSNames, ", "), host)
	}
	if now.After(pair.Leaf.NotAfter) {
		return fmt.Errorf("its certificate ran out on %s", pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	return nil
}

// RenewAt is when a third of its time is left.
func (c Certificate) RenewAt() time.Time { return c.Until.Add(-c.Until.Sub(c.From) / 3) }

// AlertHosts is the kind of alert of a node that does not answer for hosts.
const AlertHosts = "HostsUnanswered"

// WebPorts are those on which every node answers for hosts.
func WebPorts() []PublishedPort {
	return []PublishedPort{{HostPort: 80, Protocol: "tcp"}, {HostPort: 443, Protocol: "tcp"}}
}

// maxHost is less than the name system allows: a file has the name, too.
const maxHost = 160

var webHostPattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$`)

// ValidateHost checks the name of a host that people type into a browser.
func ValidateHost(name string) error {
	if _, err := netip.ParseAddr(name); err == nil {
		return fmt.Errorf("%s is an address: use a name such as shop.example.org", name)
	}
	if len(name) > maxHost || !webHostPattern.MatchString(name) {
		return fmt.Errorf("%.70q is no host's name: use a-z, 0-9, '-' and '.', as in shop.example.org", name)
	}
	return nil
}

func (w *Web) validate(f findings) {
	if w == nil {
		return
	}
	f.check(ValidateHost(w.Host))
	if w.Port < 1 || w.Port > 65535 {
		f.add("port %d is not from 1 to 65535", w.Port)
	}
	_, err := w.Proxies()
	f.check(err)
}

// Proxies parses TrustedProxies.
func (w Web) Proxies() ([]netip.Prefix, error) {
	if w.TrustedProxies == "" {
		return nil, nil
	}
	var out []netip.Prefix
	for text := range strings.SplitSeq(w.TrustedProxies, ",") {
		p, err := netip.ParsePrefix(text)
		if a, notAddress := netip.ParseAddr(text); notAddress == nil {
			p, err = a.Prefix(a.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("trusted proxy %.70q is neither an address nor a network such as 192.168.1.0/24", text)
		}
		out = append(out, p)
	}
	return out, nil
}

// Requires is what a node must understand to answer for the host.
func (w Web) Requires() Requirement {
	var r Requirement
	r.need(1, "x-piccolo: {host: …}", true)
	r.need(2, "x-piccolo: {protocol: h2c}", w.H2C)
	r.need(2, "x-piccolo: {trusted_proxies: …}", w.TrustedProxies != "")
	return r
}

// hosts are different in one app.
func (a App) hosts(f findings) {
	of := map[string]string{}
	for _, s := range a.Services {
		if s.Web == nil {
			continue
		}
		if other := of[s.Web.Host]; other != "" {
			f.add("service %s: host %.70s is that of %s, too", s.Name, s.Web.Host, other)
		}
		of[s.Web.Host] = s.Name
	}
}

// Hosts are the names of hosts that the app's services have, in order.
func (a App) Hosts() []string {
	var out []string
	for _, s := range a.Services {
		if s.Web != nil {
			out = append(out, s.Web.Host)
		}
	}
	slices.Sort(out)
	return out
}

// CleanHost is a host's name as it is compared.
func CleanHost(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
