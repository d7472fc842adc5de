package master

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// approvalRetry is how long a pending node waits before it retries.
const approvalRetry = 2 * time.Second

// maxNodes limits the nodes that are not Terminating. It is several times the size Piccolo is designed for.
const maxNodes = 64

// Register admits a node, which is identified by its key. A known key gets a new certificate without a token, for
// example after its certificate expired while the board was off. A revoked key is rejected. A new key needs a valid
// join token, and so do a sub that asks to become a master and a node that still has the cluster's old keys.
//
// proven is the ID of the key that the sender authenticated with on its connection. It is needed because a certificate
// request can be copied.
func (m *Master) Register(ctx context.Context, proven string, r workload.Registration) (workload.Admission, error) {
	if err := validate.Registration(r); err != nil {
		return workload.Admission{}, fmt.Errorf("register node %q: %w", topology.Shorten(r.Name), err)
	}
	if err := topology.Compatible(r.Name, r.Format); err != nil {
		return workload.Admission{}, err
	}
	if err := m.sameHistory(r.NodeID, r.Epoch); err != nil {
		return workload.Admission{}, err
	}
	select {
	case m.registering <- struct{}{}:
		defer func() { <-m.registering }()
	case <-ctx.Done():
		return workload.Admission{}, fmt.Errorf("register node %s: %w", r.Name, ctx.Err())
	}
	if gone, err := m.revoked.Get(ctx, r.NodeID); err == nil {
		return workload.Admission{}, gone.Value.refusal()
	} else if !errors.Is(err, store.ErrNotFound) {
		return workload.Admission{}, fmt.Errorf("register node %s: %w", r.Name, err)
	}
	if r.Role == topology.RoleMaster && r.Token != "" {
		if err := m.apps.CheckMasterFormat(topology.Node{Name: r.Name, Format: r.Format}); err != nil {
			return workload.Admission{}, fmt.Errorf("register node %s as a master: %w", r.Name, err)
		}
	}
	known, err := m.nodes.Collection.Get(ctx, r.NodeID)
	switch {
	case err == nil && known.Value.Status == topology.StatusTerminating:
		return workload.Admission{}, fmt.Errorf("%w: %s is being removed", topology.ErrRemoved, known.Value.Name)
	case err == nil && proven != r.NodeID:
		return workload.Admission{}, fmt.Errorf(
			"register node %s: %w: this key belongs to node %s, and the sender did not prove that it holds the key",
			r.Name, auth.ErrDenied, known.Value.Name)
	case err == nil:
		if err := m.checkRekeying(ctx, r); err != nil {
			return workload.Admission{}, fmt.Errorf("register node %s: %w", known.Value.Name, err)
		}
		n, err := m.inRole(ctx, known.Value, r)
		if err != nil {
			return workload.Admission{}, fmt.Errorf("register node %s: %w", known.Value.Name, err)
		}
		return m.admission(ctx, n, r)
	case !errors.Is(err, store.ErrNotFound):
		return workload.Admission{}, fmt.Errorf("register node %s: %w", r.Name, err)
	}
	n, err := m.create(ctx, r)
	if err != nil {
		return workload.Admission{}, fmt.Errorf("register node %s: %w", r.Name, err)
	}
	return m.admission(ctx, n, r)
}

// inRole returns the record of a known node with the role it requests. A node that started to join as a master but did
// not become a store member in time is a sub, and can become a master with a master token. With manual approval, the
// token is not sufficient.
func (m *Master) inRole(ctx context.Context, n topology.Node, r workload.Registration) (topology.Node, error) {
	if n.Status == topology.StatusPending || n.Role == r.Role {
		return n, nil
	}
	refusal := fmt.Errorf("%w: the node is registered as a %s, not a %s", store.ErrConflict, n.Role, r.Role)
	c, ok := m.cluster.Get(clusterKey)
	switch {
	case !ok:
		return n, apps.ErrNoCluster
	case r.Token == "": // a returning member
		return n, refusal
	case r.Role == topology.RoleSub:
		return n, fmt.Errorf(
			"%w: join with --role master, or run `piccolo node rm %s` on a master and join as a new node",
			refusal, n.Name)
	case c.Value.Config.Approval == topology.ApprovalManual:
		return n, fmt.Errorf("%w: join with --role sub, then run `piccolo node promote %s` on a master",
			refusal, n.Name)
	}
	if err := m.useForRole(ctx, r); err != nil {
		return n, err
	}
	return m.changeNode(ctx, n.ID, func(n *topology.Node) error {
		n.Role = r.Role
		n.RoleReason = ""
		n.Seat = topology.SeatJoining
		n.APIPort = r.APIPort
		if n.Lost() { // the node just made contact, so restart the self-repair timer
			n.LostSince = new(m.opts.Now())
		}
		return nil
	})
}

// useForRole checks the token with which a sub becomes a master, and consumes it if it is single-use.
func (m *Master) useForRole(ctx context.Context, r workload.Registration) error {
	token, err := m.checkToken(ctx, r)
	if err != nil || !token.Value.Once {
		return err
	}
	used, err := token.Value.Use(r.NodeID)
	if err == nil && token.Value.UsedBy != "" { // used by this node, which was demoted since
		err = fmt.Errorf("check join token %s: %w", token.Value.ID, auth.ErrTokenUsed)
	}
	if err == nil {
		used.LastUsed = m.opts.Now().UTC()
		_, err = m.tokens.Update(ctx, token.Key, token.Revision, used)
	}
	return err
}

// create writes the record of a new node and counts the token's use in the same transaction. Unless approval is manual,
// the node is also approved.
func (m *Master) create(ctx context.Context, r workload.Registration) (topology.Node, error) {
	token, err := m.checkToken(ctx, r)
	if err != nil {
		return topology.Node{}, err
	}
	used, err := token.Value.Use(r.NodeID)
	if err != nil {
		return topology.Node{}, err
	}
	used.LastUsed = m.opts.Now().UTC()
	writes := []store.Op{m.tokens.OpUpdate(token.Key, token.Revision, used)}
	if used.ExpectedOnly {
		var claim []store.Op
		if r, claim, err = m.Hooks.ClaimBoard(ctx, r); err != nil {
			return topology.Node{}, err
		}
		writes = append(writes, claim...)
	}
	count := 0
	for _, other := range m.nodes.All() {
		if other.Value.Status != topology.StatusTerminating {
			count++
		}
		if other.Value.Called(r.Name) {
			return topology.Node{}, nameTaken(other.Value, r.Name)
		}
	}
	if count >= maxNodes {
		return topology.Node{}, fmt.Errorf("%w: the limit of %d nodes is reached: remove one with `piccolo node rm`",
			topology.ErrClusterFull, count)
	}
	c, ok := m.cluster.Get(clusterKey)
	if !ok {
		return topology.Node{}, apps.ErrNoCluster
	}
	now := m.opts.Now()
	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	n := topology.Node{
		ID:         r.NodeID,
		Name:       r.Name,
		IP:         r.IP,
		Role:       r.Role,
		Resources:  r.Resources,
		CreatedAt:  now,
		Labels:     labels,
		Version:    r.Version,
		Format:     r.Format,
		FormatOf:   r.Version,
		Platform:   r.Platform,
		GossipPort: r.GossipPort,
		APIPort:    r.APIPort,
		MachineID:  r.MachineID,
	}
	m.closePublicPorts(&n)
	if n.Role == topology.RoleMaster && c.Value.Config.Approval != topology.ApprovalManual {
		n.Seat = topology.SeatJoining
	}
	signals := []topology.Signal{topology.SignalRequested}
	if c.Value.Config.Approval != topology.ApprovalManual {
		signals = append(signals, topology.SignalApproved)
	}
	for _, s := range signals {
		if n, err = topology.Apply(n, s, nil, now); err != nil {
			return n, err
		}
	}
	create := []store.Op{m.revoked.OpCheck(n.ID, 0), m.nodes.Collection.OpCreate(n.ID, n)}
	return n, m.nodes.Commit(ctx, append(create, writes...)...)
}

// closePublicPorts keeps a new node from publishing ports on a public address. If the node or a master is too old for
// that, a node that advertises such an address publishes no ports at all.
func (m *Master) closePublicPorts(n *topology.Node) {
	if n.PublicIP().IsValid() && m.understandPublicPorts(*n) != nil {
		n.Ports = topology.NoPorts
		return
	}
	n.PublicPorts = topology.Unlisted
}

// nameTaken returns the error for a name that n uses. If n is lost, the joining board may be n with a new SD card.
func nameTaken(n topology.Node, name string) error {
	remedy := "choose a different name with --name"
	if n.Lost() && n.Name == name {
		remedy = fmt.Sprintf("if this board replaces it, run `piccolo node rm %s` on a master first; "+
			"otherwise choose a different name with --name", name)
	}
	return fmt.Errorf("%w: the name %q belongs to another node (%s, %s): %s", store.ErrExists, name, n.ID, n.IP, remedy)
}

// checkToken verifies the join token and returns its record.
func (m *Master) checkToken(ctx context.Context, r workload.Registration) (store.Record[auth.JoinRecord], error) {
	none := store.Record[auth.JoinRecord]{}
	if r.Token == "" {
		return none, fmt.Errorf(
			"%w: unknown node key and no join token: run `piccolo token create` on a master to get one",
			auth.ErrUnauthenticated)
	}
	token, err := auth.ParseJoinToken(r.Token)
	if err != nil {
		return none, fmt.Errorf("%w: %w", auth.ErrDenied, err)
	}
	record, err := m.tokens.Get(ctx, token.ID)
	if err != nil {
		if errors.Is(err, store.ErrNotFound) {
			return none, fmt.Errorf("%w: unknown join token %s: it was deleted or belongs to another cluster",
				auth.ErrDenied, token.ID)
		}
		return none, err
	}
	return record, record.Value.Check(token, r.Role, m.opts.Now())
}

// admission builds the response to a registered node.
func (m *Master) admission(ctx context.Context, n topology.Node, r workload.Registration) (workload.Admission, error) {
	a := workload.Admission{NodeID: n.ID, Name: n.Name, Status: n.Status, MasterTime: m.opts.Now()}
	if n.Status == topology.StatusPending {
		a.RetryAfter = approvalRetry
		return a, nil
	}
	var err error
	if a.Certificate, err = m.sign(n, r.CSR, r.IP); err != nil {
		return a, err
	}
	if a.Plan, err = m.ensurePlan(ctx, n); err != nil {
		return a, err
	}
	a.CA = m.opts.CA.PEM()
	a.Keyring = m.keyring()
	a.View = m.view()
	return a, nil
}

// sign issues a certificate for the key in csr, which must be the node's own.
func (m *Master) sign(n topology.Node, csr []byte, ip string) ([]byte, error) {
	report, _ := m.reports.Get(n.ID) // contains the key once the node has attached
	p := pki.NodeProfile{ID: n.ID, Key: report.Value.Key, Role: n.Role, Lifetime: m.opts.CertificateLifetime}
	// A sub serves no clients, and its name and address are self-reported. Including them would let it pose as that
	// server to browsers and curl.
	if addr, err := netip.ParseAddr(ip); err == nil && n.Role == topology.RoleMaster {
		p.IPs = append(p.IPs, addr)
		p.DNSNames = []string{n.Name}
	}
	chain, err := m.opts.CA.SignNode(csr, p)
	if errors.Is(err, pki.ErrBadCSR) || errors.Is(err, pki.ErrWrongKey) {
		err = topology.Invalidf("%w", err)
	}
	return chain, err
}

// Renew issues a new certificate for a node's key. The call must use the connection of the node's session.
func (m *Master) Renew(ctx context.Context, connection, id string, csr []byte) (certificate, ca []byte, err error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, nil, err
	}
	if err := validate.CSR(csr); err != nil {
		return nil, nil, fmt.Errorf("renew certificate of node %s: %w", n.Name, err)
	}
	if m.stats.paces.of(id).renewals.reserve(time.Now(), 1) > 0 { // each renewal may write to this master's disk
		return nil, nil, fmt.Errorf("renew certificate of node %s: %w", n.Name, topology.ErrTooOften)
	}
	certificate, err = m.sign(n, csr, n.IP)
	return certificate, m.opts.CA.PEM(), err
}

// Leave removes a node at its own request. The call must use the connection of the node's session.
func (m *Master) Leave(ctx context.Context, connection, id string) error {
	if _, _, err := m.sessionNode(ctx, connection, id); err != nil {
		return err
	}
	n, _, err := m.revoke(ctx, id, topology.SignalRemove, "itself")
	if err != nil {
		return err
	}
	// The node is already revoked. If the release fails, the leader completes it: a master that leaves may have its
	// store stopped first.
	if err := m.release(ctx, id); err != nil {
		m.opts.Logger.Info("node left; the leader will remove its record", "node", n.Name, "reason", err)
	}
	return nil
}
