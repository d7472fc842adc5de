package runner

import (
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// DependenciesChanged notifies the Runner that the result of Options.MetElsewhere may have changed.
func (w *Runner) DependenciesChanged() { w.changed(func(*inbox) {}) }

// unmetElsewhere returns the dependency on another node that a cold start waits for, or noReason. The wait is limited,
// because that node may never return. The masters order the start of a new container, with Hold.
func (w *Runner) unmetElsewhere(u *unit) workload.Text {
	if !u.cold || w.opts.MetElsewhere == nil {
		return noReason
	}
	for _, d := range u.prerequisites() {
		if !slices.Contains(u.want.Awaits, d.Service) || w.opts.MetElsewhere(u.want.App, d) {
			continue
		}
		if u.coldUntil == 0 {
			u.coldUntil = w.now + workload.DependencyTimeout
		}
		if w.now < u.coldUntil {
			w.deadline(u.coldUntil)
			return waitingElsewhere(d.Service, workload.DependencyTimeout)
		}
	}
	return noReason
}

func waitingElsewhere(service string, limit time.Duration) workload.Text {
	return workload.Say("waiting up to ", span(limit), " for ", service, " on another node")
}

// SetAddresses sets the machine's IP addresses. The caller must not modify own afterward.
func (w *Runner) SetAddresses(own map[netip.Addr]bool) {
	w.changed(func(in *inbox) { in.addresses = own })
}

// readAddresses ends the backoff of the units that publish a port on an address that has just appeared,
// such as a VPN's.
func (w *Runner) readAddresses(in inbox) {
	if in.addresses == nil {
		return
	}
	appeared := func(p workload.PublishedPort) bool {
		address, err := netip.ParseAddr(p.HostIP)
		return err == nil && in.addresses[address.Unmap()] && !w.addresses[address.Unmap()]
	}
	for _, u := range w.order {
		if u.want != nil && slices.ContainsFunc(u.want.Spec.Ports, appeared) {
			u.retryAt = min(u.retryAt, w.now)
			u.delays = nil
		}
	}
	w.addresses = in.addresses
}
