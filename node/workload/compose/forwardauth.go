package compose

import (
	"fmt"
	"net"
	"net/url"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// forwardAuth converts forward_auth, which is an address, or a mapping with an address and headers.
func (s *service) forwardAuth(value any) (f workload.ForwardAuth, ok bool) {
	const key = "forward_auth"
	keys, isMapping := value.(map[string]any)
	if !isMapping {
		keys = map[string]any{"address": value}
	}
	for name := range keys {
		if !s.must(name == "address" || name == "headers", "unknown key "+name+": use address or headers", key) {
			return f, false
		}
	}
	address, _ := keys["address"].(string)
	f.Address = withClusterName(address, s.names)
	f.Headers = commaList(keys["headers"])
	err := f.Validate()
	return f, s.must(err == nil, fmt.Sprint(err), key)
}

// withClusterName replaces a URL's host if it is a key of names, which maps the services' names in the file to those in
// the cluster.
func withClusterName(address string, names map[string]string) string {
	u, err := url.Parse(address)
	if err != nil || names[u.Hostname()] == "" {
		return address
	}
	return withHost(*u, names[u.Hostname()])
}

func withHost(u url.URL, host string) string {
	u.Host = strings.TrimSuffix(net.JoinHostPort(host, u.Port()), ":")
	return u.String()
}
