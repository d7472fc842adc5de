package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// loadIdentity loads the node's key and certificate. It treats a lost certificate as expired, because the cluster
// identifies the node by its key.
func (d *daemon) loadIdentity() error {
	var lost, err error
	if d.ident, lost, err = pki.LoadMember(d.dir.Path()); err != nil {
		if file, ok := errors.AsType[*pki.FileError](err); ok {
			return d.withHint(file.Name, err)
		}
		return err
	}
	if d.ident.ID() != d.m.ID {
		mismatch := fmt.Errorf("%s is the key of node %s, but %s belongs to node %s",
			d.dir.Join(pki.NodeKeyFile), d.ident.ID(), datadir.MemberFile, d.m.ID)
		return d.withHint(pki.NodeKeyFile, mismatch)
	}
	if lost != nil {
		d.opts.Logger.Warn("node certificate is missing or unusable; requesting a new one with the node key",
			"reason", lost)
	}
	return nil
}

// signOwn signs this master's certificate with the local CA. It needs no other node, so a master can recover after
// being powered off for a year.
func (d *daemon) signOwn(_ context.Context, csr []byte) ([]byte, error) {
	return d.ca.SignNode(csr, d.profile())
}

// renewExpired renews this master's certificate if it has expired, and reports whether it did. Errors loading the CA
// are reported later, where the CA is required.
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

// certified reports whether this master's certificate contains its current address.
func (d *daemon) certified() bool {
	return slices.ContainsFunc(d.source.Current().IPAddresses, func(ip net.IP) bool {
		addr, ok := netip.AddrFromSlice(ip)
		return ok && addr.Unmap() == d.address.Get()
	})
}

// profile returns the contents of this master's certificate.
func (d *daemon) profile() pki.NodeProfile {
	return pki.NodeProfile{
		ID:       d.m.ID,
		Role:     d.m.Role,
		DNSNames: []string{d.m.Name},
		IPs:      []netip.Addr{d.address.Get()},
		Lifetime: d.opts.CertificateLifetime,
	}
}

// clockEvery is the interval at which masters compare clocks.
const clockEvery = 30 * time.Second

// checkPeerClock compares the local clock with the time reported by the master at the other end of link.
func (d *daemon) checkPeerClock(link *client.Agent, s workload.Standing) {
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
		d.opts.Logger.Warn("system clock is not trusted, but store connections to other masters still depend on it",
			"reason", doubt,
			"hint", "run `timedatectl set-ntp true` or `date -s`")
	case doubt == "" && before != "":
		d.opts.Logger.Info("system clock is trusted again")
	}
}

// compareClocks queries another master's clock periodically and after a step, until ctx is done.
func (d *daemon) compareClocks(ctx context.Context, link *client.Agent) {
	tick := time.NewTicker(clockEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-d.clockWatch.nextStep():
			if !d.clock.Say().Sound {
				continue // an implausible time may be set back before the next comparison
			}
		case <-ctx.Done():
			return
		}
		askCtx, cancel := context.WithTimeout(ctx, masterconn.CallTimeout)
		s, err := link.Stand(askCtx, workload.Standing{Epoch: d.agent.Epoch()})
		cancel()
		if err != nil {
			d.opts.Logger.Debug("cannot query another master's clock", "error", err)
			continue
		}
		d.checkPeerClock(link, s)
	}
}
