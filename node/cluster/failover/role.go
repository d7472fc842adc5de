package failover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// WantRole sets the role requested by a plan. The latest call wins, because a node starts with its cached plan and may
// then receive a newer one.
func (c *Controller) WantRole(role topology.Role) { wake.Latest(c.role, role) }

// ChangeRole waits until a different role is requested and switches to it. It returns ErrRestart after a switch or when
// a restart is requested.
func (c *Controller) ChangeRole(ctx context.Context) error {
	for {
		want := c.m.Role
		for want == c.m.Role {
			select {
			case want = <-c.role:
			case <-c.removed:
				want = topology.RoleSub
			case <-c.restart:
				return ErrRestart
			case <-ctx.Done():
				return nil
			}
		}
		if c.opts.Node.Leaving() { // a leaving node does not change roles
			<-ctx.Done()
			return nil
		}
		if !c.isRemoved() {
			c.logger.Info("changing role", "role", want)
		}
		switch {
		case c.tryRole(ctx, want):
			return ErrRestart
		case ctx.Err() != nil:
			return nil // the next start reads the plan again
		}
		c.logger.Info("role change canceled by a newer plan", "role", c.m.Role)
	}
}

// tryRole retries a role change until it succeeds, a newer plan cancels it, a restart is requested, or ctx is done. It
// reports whether to restart.
func (c *Controller) tryRole(ctx context.Context, want topology.Role) bool {
	pause := &backoff.ExponentialBackOff{
		InitialInterval:     200 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          1.5,
		MaxInterval:         10 * time.Second,
	}
	for {
		err := c.changeRole(ctx, want)
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		c.logger.Warn("cannot change role yet; retrying", "role", want, "error", err)
		select {
		case now := <-c.role:
			if now == c.m.Role && !c.isRemoved() {
				return false
			}
		case <-c.restart:
			return true
		case <-time.After(pause.NextBackOff()):
		case <-ctx.Done():
			return false
		}
	}
}

// isRemoved reports whether this master was removed from the store, regardless of the plan.
func (c *Controller) isRemoved() bool { return isClosed(c.removed) }

func (c *Controller) changeRole(ctx context.Context, role topology.Role) error {
	ctx, cancel := context.WithTimeout(ctx, masterconn.JoinTimeout)
	defer cancel()
	if role == topology.RoleSub && c.isRemoved() {
		if again, err := c.followAfterRemoval(ctx); again || err != nil {
			return err
		}
	}
	m, err := c.opts.Dir.Membership()
	if err != nil {
		return err
	}
	m.Role = role
	m.Peers = nil
	m.Address = c.opts.Node.Address().String()
	m.Masters = nil
	for _, n := range c.opts.Node.View().Nodes {
		if n.Role == topology.RoleMaster && n.ID != m.ID && n.APIPort > 0 {
			m.Masters = append(m.Masters, workload.HostPort(n.IP, n.APIPort))
		}
	}
	if role == topology.RoleMaster {
		err = c.becomeMaster(ctx, &m)
	} else {
		err = c.becomeSub(&m)
	}
	if err != nil {
		return err
	}
	_, err = c.opts.Dir.Change(func(now *datadir.Membership) {
		now.Role = m.Role
		now.Address = m.Address
		now.Masters = m.Masters
		now.Peers = m.Peers
		now.APIPort = m.APIPort
		now.EtcdPeerPort = m.EtcdPeerPort
		now.Follow(now.Epoch)
	})
	return err
}

// becomeMaster obtains a master certificate, the masters' secrets and membership in the store.
func (c *Controller) becomeMaster(ctx context.Context, m *datadir.Membership) error {
	link := c.opts.Links.Current()
	if link == nil {
		return errors.New("no master is reachable")
	}
	if !m.Fixed {
		m.Address = link.Own
	}
	m.APIPort = c.opts.Config.APIPort
	m.EtcdPeerPort = c.opts.Config.EtcdPeerPort
	csr, err := c.opts.Identity.CSR()
	if err != nil {
		return err
	}
	chain, err := c.opts.Links.Renew(ctx, csr)
	if err != nil {
		return err
	}
	if err := c.opts.Source.Replace(chain); err != nil {
		return err
	}
	if peer, err := pki.CertificatePeer(c.opts.Source.Current()); err != nil || peer.Role != topology.RoleMaster {
		return fmt.Errorf("the new certificate does not have the master role: %w",
			errors.Join(err, topology.ErrTransition))
	}
	peerAddress := workload.HostPort(m.Address, m.EtcdPeerPort)
	m.Peers, err = masterconn.JoinStore(ctx, c.opts.Dir, c.opts.Source, c.opts.Clock, m.Masters, peerAddress, false)
	return err
}

// becomeSub signs a sub certificate for this node while it still has the CA key.
func (c *Controller) becomeSub(m *datadir.Membership) error {
	if len(m.Masters) == 0 {
		return errors.New("no other master is known")
	}
	m.APIPort, m.EtcdPeerPort = 0, 0
	csr, err := c.opts.Identity.CSR()
	if err != nil {
		return err
	}
	ca, err := pki.LoadCA(c.opts.Dir.Path(), c.opts.Clock)
	if err != nil {
		return err
	}
	profile := pki.NodeProfile{ID: m.ID, Role: topology.RoleSub, Lifetime: c.opts.Config.CertificateLifetime}
	chain, err := ca.SignNode(csr, profile)
	if err != nil {
		return err
	}
	return c.opts.Source.Replace(chain)
}
