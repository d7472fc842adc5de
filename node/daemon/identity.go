package daemon

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// loadIdentity takes a lost certificate for one that ran out: this node's key
// is what the cluster knows it by.
func (d *daemon) loadIdentity() error {
	var lost, err error
	if d.ident, lost, err = pki.LoadMember(d.dir.Path()); err != nil {
		return d.withPKIHint(err)
	}
	if d.ident.ID() != d.m.ID {
		return d.withHint(pki.NodeKeyFile, fmt.Errorf("use %s: it is the key of node %s, but %s is of node %s", d.dir.Join(pki.NodeKeyFile), d.ident.ID(), datadir.MemberFile, d.m.ID))
	}
	if lost != nil {
		d.opts.Logger.Warn("this node's certificate is lost; its key gets it a new one", "reason", lost)
	}
	return nil
}

// signOwn makes a new certificate for this master's own key: it holds the CA
// and needs nobody, so that it comes back from a year in a drawer.
func (d *daemon) signOwn(_ context.Context, csr []byte) ([]byte, error) {
	return d.ca.SignNode(csr, d.profile())
}

// renewExpired gives this master a new certificate if the one that it has has run out, and
// reports whether it did. What is wrong with its CA is told where that is needed.
func (d *daemon) renewExpired() (bool, error) {
	if d.clock.Now().Before(d.source.Current().NotAfter) {
		return false, nil
	}
	ca, err := pki.LoadCA(d.dir.Path(), d.clock)
	if err != nil {
		return false, nil
	}
	return true, d.replaceOwn(ca)
}

func (d *daemon) replaceOwn(ca *pki.CA) error {
	csr, err := d.ident.CSR()
	if err != nil {
		return err
	}
	chain, err := ca.SignNode(csr, d.profile())
	if err != nil {
		return err
	}
	return d.source.Renew(chain)
}

// certified reports whether this master's certificate names its address.
func (d *daemon) certified() bool {
	for _, ip := range d.source.Current().IPAddresses {
		if addr, ok := netip.AddrFromSlice(ip); ok && addr.Unmap() == d.address.Get() {
			return true
		}
	}
	return false
}

// profile is what this master's own certificate says.
func (d *daemon) profile() pki.NodeProfile {
	return pki.NodeProfile{ID: d.m.ID, Role: d.m.Role, DNSNames: []string{d.m.Name}, IPs: []netip.Addr{d.address.Get()}, Lifetime: d.opts.CertificateLifetime}
}

// clockEvery is how often a master asks each other one what its clock says.
const clockEvery = 30 * time.Second

// confer takes what the master at the other end of link says of its clock.
func (d *daemon) confer(link *client.Agent, s workload.Standing) {
	if s.Wall.IsZero() || d.m.Role != topology.RoleMaster {
		return
	}
	peer, err := pki.CertificatePeer(link.Master)
	if err != nil || peer.ID == d.m.ID {
		return
	}
	before := d.clock.Doubt()
	d.clock.Confer(peer.ID, pki.Word{Wall: s.Wall, Sound: s.Sound})
	switch doubt := d.clock.Doubt(); {
	case doubt != "" && before == "":
		d.opts.Logger.Warn("this machine's clock is not believed; the store's connections to other masters go by it anyway", "reason", doubt, "hint", "`timedatectl set-ntp true`, or `date -s`")
	case doubt == "" && before != "":
		d.opts.Logger.Info("this machine's clock is believed again")
	}
}

// compareClocks asks a master now and then what its clock says, until ctx ends.
func (d *daemon) compareClocks(ctx context.Context, link *client.Agent) {
	tick := time.NewTicker(clockEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		askCtx, cancel := context.WithTimeout(ctx, masterconn.CallTimeout)
		s, err := link.Stand(askCtx, workload.Standing{Epoch: d.agent.Epoch()})
		cancel()
		if err != nil {
			d.opts.Logger.Debug("another master does not say what its clock says", "error", err)
			continue
		}
		d.confer(link, s)
	}
}
