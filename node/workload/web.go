package workload

import (
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// Web routes HTTP requests for a hostname to a service. Every node serves the hostname.
type Web struct {
	// Host is a lowercase hostname such as shop.example.org.
	Host string `json:"host"`
	// Path limits the route to requests at or below a path such as /api. The longest matching path of a host wins.
	Path string `json:"path,omitempty"`
	// Port is the container's HTTP port. It is 0 if Access is set.
	Port int `json:"port"`
	// Access restricts who may use the website.
	Access WebAccess `json:"access,omitzero"`
	// H2C means that the service accepts only cleartext HTTP/2. gRPC requests always use it.
	H2C bool `json:"h2c,omitempty"`
	// TLS means that the service accepts only HTTPS. Its certificate is not verified.
	TLS bool `json:"tls,omitempty"`
	// TrustedProxies is a comma-separated list of the addresses and networks whose X-Forwarded headers are trusted. It
	// is a string so that Web stays comparable.
	TrustedProxies string `json:"trusted_proxies,omitempty"`
	// Secret names a secret with a custom certificate and key. If it is empty, the cluster provides the certificate.
	Secret string `json:"secret,omitempty"`
	// Certificate is the version of the certificate being served, or empty if there is none yet. Trusted reports
	// whether browsers trust its issuer. The masters set both.
	Certificate string `json:"certificate,omitempty"`
	Trusted     bool   `json:"trusted,omitempty"`
	// Challenge is the pending ACME challenge that every node answers, or nil. The masters set it.
	Challenge *Challenge `json:"challenge,omitempty"`
}

// ChallengePath is the URL path of an ACME challenge, without the token.
const ChallengePath = "/.well-known/acme-challenge/"

// Challenge is an ACME challenge, which proves that a hostname points to this cluster.
type Challenge struct {
	Token    string `json:"token"`
	Response string `json:"response"`
}

// CertificateFile returns the file that a node fetches to get the certificate and its key.
func (w Web) CertificateFile() (FileKind, SecretUse) {
	if w.Secret != "" {
		return KindSecret, SecretUse{Name: w.Secret, Version: w.Certificate}
	}
	return KindCertificate, SecretUse{Name: w.Host, Version: w.Certificate}
}

// secrets returns the names of the secrets that the nodes need to serve the website, which may be nil.
func (w *Web) secrets() []string {
	if w == nil {
		return nil
	}
	return slices.DeleteFunc([]string{w.Secret, w.Access.BasicAuth}, func(name string) bool { return name == "" })
}

// Certificate is a host's TLS certificate as stored by the masters.
type Certificate struct {
	// Version differs for each certificate.
	Version string `json:"version"`
	// PEM holds the chain and the key.
	PEM []byte `json:"pem"`
	// From and Until are the validity period.
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
	// Trusted means that an ACME server issued the certificate.
	Trusted bool `json:"trusted,omitempty"`
	// Directory is the ACME directory URL. It is empty if an older release ordered the certificate.
	Directory string `json:"directory,omitempty"`
	// Challenge is the host's pending challenge, or nil.
	Challenge *Challenge `json:"challenge,omitempty"`
	// Problem, if set, explains why a newer ACME certificate could not be obtained.
	Problem string `json:"problem,omitempty"`
	// Retries counts the deploys that have asked the leader to repeat a failed order.
	Retries int `json:"retries,omitempty"`
}

// NewCertificate parses a PEM certificate chain and key.
func NewCertificate(text []byte) (Certificate, error) {
	text = textfile.Decode(text)
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return Certificate{}, err
	}
	sum := sha256.Sum256(text)
	return Certificate{
		Version: hex.EncodeToString(sum[:6]),
		PEM:     text,
		From:    pair.Leaf.NotBefore,
		Until:   pair.Leaf.NotAfter,
	}, nil
}

// CheckCertificate returns an error unless text holds a PEM certificate chain and key that are valid for host and have
// not expired.
func CheckCertificate(text []byte, host string, now time.Time) error {
	text = textfile.Decode(text)
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		return errors.New("must contain the certificate, its intermediate certificates and the private key in PEM format")
	}
	if err := pair.Leaf.VerifyHostname(host); err != nil {
		return fmt.Errorf("certificate is valid for %s, not %s", strings.Join(pair.Leaf.DNSNames, ", "), host)
	}
	if now.After(pair.Leaf.NotAfter) {
		return fmt.Errorf("certificate expired on %s", pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	return nil
}

// RenewAt returns the time at which a third of the validity period remains.
func (c Certificate) RenewAt() time.Time { return c.Until.Add(-c.Until.Sub(c.From) / 3) }

// AlertHosts is the alert kind for a node that cannot serve hostnames.
const AlertHosts = "HostsUnanswered"

// WebPorts returns the ports on which every node serves hostnames.
func WebPorts() []PublishedPort {
	return []PublishedPort{{HostPort: 80, Protocol: "tcp"}, {HostPort: 443, Protocol: "tcp"}}
}

// maxHost is below the DNS limit because the hostname is also used in a file name.
const maxHost = 160

var webHostPattern = lean.Regexp(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$`)

// ValidateHost validates the hostname of a website.
func ValidateHost(name string) error {
	if _, err := netip.ParseAddr(name); err == nil {
		return fmt.Errorf("%s is an IP address: use a hostname such as shop.example.org", name)
	}
	if len(name) > maxHost || !webHostPattern.MatchString(name) {
		return fmt.Errorf("invalid hostname %.70q: use a-z, 0-9, '-' and '.', as in shop.example.org", name)
	}
	return nil
}

const maxWebPath = 200

var webPathPattern = lean.Regexp(`^(/[A-Za-z0-9._~-]+)*$`)

// ValidateWebPath validates Web.Path. The empty path stands for the whole host.
func ValidateWebPath(p string) error {
	if len(p) > maxWebPath || !webPathPattern.MatchString(p) || p != "" && path.Clean(p) != p {
		return fmt.Errorf("invalid path %.70q: must be like /api or /api/v1, "+
			"with at most %d letters, digits, '.', '_', '~' and '-'", p, maxWebPath)
	}
	return nil
}

func (w *Web) validate(f findings) {
	if w == nil {
		return
	}
	f.check(ValidateHost(w.Host))
	f.check(ValidateWebPath(w.Path))
	if port := w.Target(); port < 1 || port > 65535 {
		f.add("invalid port %d: must be between 1 and 65535", port)
	}
	if w.H2C && w.TLS {
		f.add("h2c and tls cannot be combined")
	}
	w.validateAccess(f)
	_, err := w.Proxies()
	f.check(err)
}

// Proxies parses TrustedProxies.
func (w Web) Proxies() ([]netip.Prefix, error) {
	return parseNetworks("trusted proxy", w.TrustedProxies)
}

// parseNetworks parses a comma-separated list of addresses and networks.
func parseNetworks(noun, list string) ([]netip.Prefix, error) {
	if list == "" {
		return nil, nil
	}
	var out []netip.Prefix
	for text := range strings.SplitSeq(list, ",") {
		p, err := netip.ParsePrefix(text)
		if a, notAddress := netip.ParseAddr(text); notAddress == nil {
			p, err = a.Prefix(a.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("invalid %s %.70q: must be an IP address or a network such as 192.168.1.0/24",
				noun, text)
		}
		out = append(out, p)
	}
	return out, nil
}

// hosts checks that services that share a hostname have different paths and the same certificate.
func (a App) hosts(f findings) {
	services := map[string]string{} // by route
	secrets := map[string]string{}  // by host
	for _, s := range a.Services {
		if s.Web == nil {
			continue
		}
		route := s.Web.Host + s.Web.Path
		if other := services[route]; other != "" {
			f.of(PartService, s.Name).add("host %.70s is already used by service %s", route, other)
		} else if secret, shared := secrets[s.Web.Host]; shared && secret != s.Web.Secret {
			f.of(PartService, s.Name).add("all services of host %.70s must name the same certificate", s.Web.Host)
		}
		services[route] = s.Name
		secrets[s.Web.Host] = s.Web.Secret
	}
}

// Hosts returns the sorted hostnames of the app's services.
func (a App) Hosts() []string {
	var out []string
	for _, s := range a.Services {
		if s.Web != nil {
			out = append(out, s.Web.Host)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// CleanHost normalizes a hostname for comparison.
func CleanHost(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
