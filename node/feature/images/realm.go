package images

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"piccolo.io/piccolo/topology/lean"
)

// A registry names its token service in the realm of a challenge. The library refuses a realm at a private IP address,
// so that a registry cannot direct requests into the node's network. Its only exception is the registry's own address
// and port, but GitLab issues tokens on another port of that address.
//
// The library has no option for that, so it sees such a realm under the name ownAddress, which guarded translates back.
// The library still checks the scheme, all other hosts, and the token service's redirects.

// ownAddress stands for the IP address of the registry. The domain is reserved, so no real host has this name.
const ownAddress = "registry-address.invalid"

var realmParameter = lean.Regexp(`\brealm="([^"]*)"`)

// aliasRealm replaces the registry's IP address with ownAddress in the realms that are on another of its ports.
func (g guarded) aliasRealm(header http.Header) {
	if _, err := netip.ParseAddr(g.registry.Hostname()); err != nil {
		return
	}
	challenges := header.Values("WWW-Authenticate")
	for i, challenge := range challenges {
		match := realmParameter.FindStringSubmatch(challenge)
		if match == nil {
			continue
		}
		realm, err := url.Parse(match[1])
		onAnotherPort := err == nil && realm.Hostname() == g.registry.Hostname() && realm.Host != g.registry.Host
		if onAnotherPort {
			setHostname(realm, ownAddress)
			challenges[i] = strings.Replace(challenge, match[0], `realm="`+realm.String()+`"`, 1)
		}
	}
}

// withoutAlias returns r, or a copy that goes to the registry's address if r is for ownAddress.
func (g guarded) withoutAlias(r *http.Request) *http.Request {
	if r.URL.Hostname() != ownAddress {
		return r
	}
	r = r.Clone(r.Context())
	setHostname(r.URL, g.registry.Hostname())
	r.Host = r.URL.Host
	return r
}

// setHostname replaces the host of u, and keeps its port.
func setHostname(u *url.URL, name string) {
	u.Host = strings.TrimSuffix(net.JoinHostPort(name, u.Port()), ":")
}
