package agent

import (
	"net"
	"net/netip"
)

// DependenciesChanged notifies the agent that the result of Options.MetElsewhere may have changed.
func (a *Agent) DependenciesChanged() { a.work.DependenciesChanged() }

// AddressesChanged notifies the agent that the machine may have an address that a container was missing.
func (a *Agent) AddressesChanged() {
	all, err := net.InterfaceAddrs()
	if err != nil {
		a.opts.Logger.Debug("cannot list the node's addresses", "error", err)
		return
	}
	own := map[netip.Addr]bool{}
	for _, address := range all {
		if prefix, err := netip.ParsePrefix(address.String()); err == nil {
			own[prefix.Addr()] = true
		}
	}
	a.work.SetAddresses(own)
}
