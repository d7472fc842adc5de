package daemon

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/network/web"
	"piccolo.io/piccolo/node/workload"
)

// buildWeb creates the reverse proxy that serves the apps' host names.
func (d *daemon) buildWeb() {
	d.web = web.New(web.Options{
		HTTP:        ":80",
		HTTPS:       ":443",
		Certificate: d.files.Certificate,
		Passwords:   d.files.Passwords,
		OnListen:    d.webListens,
		Logger:      d.opts.Logger,
	})
}

// endpointsChanged is called when the readiness of an instance or a node may have changed.
func (d *daemon) endpointsChanged() {
	d.network.Refresh()
	d.agent.DependenciesChanged()
	d.web.Update(d.network.State)
}

// lanAddress returns the private address at which other nodes reach a node directly, or the zero value. A public one
// may belong to its router.
func (d *daemon) lanAddress(id string) netip.Addr {
	for _, n := range d.agent.View().Nodes {
		if a, _ := netip.ParseAddr(n.IP); n.ID == id && n.TunnelIP == "" && a.IsPrivate() {
			return a
		}
	}
	return netip.Addr{}
}

// localHosts returns the .local names to announce while this node holds a cluster address.
func (d *daemon) localHosts() mdns.Hosts {
	held := d.addresses.Assigned()
	if len(held) == 0 {
		return mdns.Hosts{}
	}
	plan := d.network.State().Network
	var names []string
	for _, w := range plan.Hosts() {
		if strings.HasSuffix(w.Host, ".local") && len(names) < mdns.MaxHosts {
			names = append(names, w.Host)
		}
	}
	if len(names) == 0 {
		return mdns.Hosts{}
	}
	return mdns.Hosts{Names: strings.Join(names, " "), Address: held[0]}
}

// announceHosts announces the .local names over mDNS until ctx is done.
func (d *daemon) announceHosts(ctx context.Context) error {
	if d.opts.NoDiscovery {
		<-ctx.Done()
		return nil
	}
	return mdns.Announce(ctx, d.localHosts, d.hostsChanged, func(err error) {
		d.opts.Logger.Warn("cannot announce .local names on the local network", "error", err)
	})
}

// webListens raises an alert while the reverse proxy cannot listen.
func (d *daemon) webListens(err error) {
	if d.network != nil {
		d.network.SetWebListens(err == nil)
	}
	switch {
	case err == nil:
		d.agent.Warn(workload.AlertHosts, "", "")
	case errors.Is(err, syscall.EADDRINUSE):
		d.agent.Warn(workload.AlertHosts,
			"cannot serve host names on this node because another process is using port 80 or 443: "+err.Error(),
			"run `ssh NODE sudo ss -ltnp` to find the process and stop it; the alert then clears automatically")
	default:
		d.agent.Warn(workload.AlertHosts, "cannot serve host names on this node: "+err.Error(),
			"reinstall this release of piccolo so that its service is allowed to use ports 80 and 443")
	}
}
