package setup

import (
	"cmp"
	"context"
	"errors"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// rekey replaces a node's CA with the token's, and makes the node a sub. It keeps the node's key, and so its ID, its
// containers and its volumes.
func rekey(ctx context.Context, o JoinOptions) (JoinResult, error) {
	if o.Role != "" || o.Name != "" || o.Advertise.IsValid() || len(o.Labels) > 0 {
		return JoinResult{}, api.Invalidf("--rekey keeps the node's name, address and labels, and makes it a sub").
			WithHint("omit the other flags; run `piccolo node promote` on a master afterward to make it a master")
	}
	m, err := datadir.ReadMembership(o.WithDefaults().DataDir)
	if err != nil {
		return JoinResult{}, err
	}
	o.Name = m.Name
	token, _, err := o.membership()
	if err != nil {
		return JoinResult{}, err
	}
	if token.Fingerprint == m.Fingerprint {
		return o.again(m)
	}
	o.Options = o.WithDefaults()
	m.Role = topology.RoleSub
	m.APIPort = 0
	e := &enrolment{opts: o, m: m, token: token}
	a, err := e.readmit(ctx)
	if err != nil {
		return JoinResult{}, err
	}
	switching := NewKeysOptions{
		Options:  o.Options,
		Stop:     o.Stop,
		Progress: func(step string) { o.Progress(step, false) },
	}
	err = switchKeys(ctx, switching, func(_ context.Context, _, next *datadir.Dir, m *datadir.Membership) error {
		identity, err := pki.LoadIdentity(next.Path())
		keyring, keyringErr := masterconn.GossipKeyring(a.Keyring)
		if err := cmp.Or(err, keyringErr); err != nil {
			return err
		}
		m.Role = topology.RoleSub
		m.APIPort = 0
		m.EtcdPeerPort = 0
		m.Peers = nil
		m.Pending = datadir.Pending{}
		m.Fingerprint = token.Fingerprint
		m.Masters = []string{e.opts.Master}
		m.Follow(a.View.Epoch)
		return cmp.Or(identity.SaveCertificate(a.Certificate, e.pinned.CAPEM()),
			next.Write(datadir.GossipFile, keyring.Encode()))
	})
	return JoinResult{
		NodeID:   m.ID,
		Name:     a.Name,
		Cluster:  m.Cluster,
		Role:     m.Role,
		Master:   e.opts.Master,
		Warnings: []string{},
	}, err
}

// readmit gets a certificate of the token's CA for the key of a node that its cluster already knows.
func (e *enrolment) readmit(ctx context.Context) (a workload.Admission, err error) {
	identity, _, err := pki.LoadMember(e.opts.DataDir)
	if err == nil {
		_, err = e.pin(ctx)
	}
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, masterconn.JoinTimeout)
	defer cancel()
	link, err := client.DialAgent(ctx, e.opts.Master, e.tls.Clone())
	if err != nil {
		return a, err
	}
	defer link.Close()
	// Ask without the token first. With it, another cluster would add this node.
	r := e.registration(ctx, readiness.Report{})
	r.Token = ""
	if a, err = link.Register(ctx, identity, r); err != nil && api.Classify(err).Kind == api.KindDenied {
		r.Token = e.token.Reveal()
		a, err = link.Register(ctx, identity, r)
	}
	const asNew = "to join as a new node, run `systemctl stop piccolo && piccolo reset`, and join without --rekey"
	switch {
	case errors.Is(err, topology.ErrRemoved):
		return a, api.Conflictf("%w", err).WithHint(asNew)
	case err != nil && r.Token == "" && api.Classify(err).Kind == api.KindUnauthenticated,
		err == nil && a.View.ClusterID != e.m.ClusterID:
		return a, api.Conflictf("the token's cluster does not know this node").
			WithHint("use a token of cluster %s; %s", e.m.Cluster, asNew)
	case err == nil && !a.View.Epoch.Newer(e.m.Epoch):
		return a, api.Conflictf("the token's keys are older than this node's").
			WithHint("use the token that the latest `piccolo recover --new-keys` printed")
	}
	return a, err
}
