package daemon

import (
	"errors"
	"net/http"
	"slices"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/console"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// subConsole returns middleware that adds the console to a sub's HTTP server, or nil if it is disabled.
func (d *daemon) subConsole() func(http.Handler) http.Handler {
	if !d.opts.SubConsole {
		return nil
	}
	return func(nodes http.Handler) http.Handler { return console.OnSub(d.m.Name, toMaster{d}, nodes) }
}

// toMaster forwards a browser request to the attached master, falling back to the others. It presents no client
// certificate, so the request has only the permissions of its own cookie.
type toMaster struct{ d *daemon }

func (t toMaster) RoundTrip(r *http.Request) (*http.Response, error) {
	var masters []string
	if status := t.d.agent.Status(); status.Master != "" {
		masters = append(masters, "https://"+status.Master)
	}
	for _, n := range t.d.agent.View().Nodes {
		url := "https://" + workload.HostPort(n.IP, n.APIPort)
		if n.Role == topology.RoleMaster && n.APIPort > 0 && !slices.Contains(masters, url) {
			masters = append(masters, url)
		}
	}
	if len(masters) == 0 {
		return nil, errors.New("no known masters")
	}
	config, err := pki.ClientTLS(pki.ClientOptions{Source: t.d.source, Anonymous: true, Clock: t.d.clock})
	if err != nil {
		return nil, err
	}
	c, err := client.NewHTTP(client.HTTPOptions{Server: masters[0], Fallbacks: masters[1:], TLS: config})
	if err != nil {
		return nil, err
	}
	return c.Relay().RoundTrip(r)
}
