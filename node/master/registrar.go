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

// approvalRetry is how soon a pending node should ask again.
const approvalRetry = 2 * time.Second

// maxNodes of a cluster that are not on their way out: several times what
// Piccolo is made for.
const maxNodes = 64

// Register lets a node in. A node is its key: a key that the cluster knows
// gets a new certificate without a token (a board that was off until its
// certificate ran out), a key that was removed is refused, and a new key
// needs a valid join token, as does a known one that wants to be a master and is a
// sub here. proven is the id whose key the sender has proven to hold on its
// connection: a request for a certificate can be copied, the key cannot.
func (m *Master) Register(ctx context.Context, proven string, r workload.Registration) (workload.Admission, error) {
	if err := validate.Registration(r); err != nil {
		return workload.Admission{}, fmt.Errorf("register node %q: %w", topology.Shorten(r.Name), err)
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
		if err := m.apps.MayHold(topology.Node{Name: r.Name, Format: r.Format}); err != nil {
			return workload.Admission{}, fmt.Errorf("register node %s as a master: %w", r.Name, err)
		}
	}
	if err := m.apps.MayJoinNetwork(topology.Node{Name: r.Name, Format: r.Format}); err != nil && r.Token != "" {
		return workload.Admission{}, fmt.Errorf("register node %s: %w", r.Name, err)
	}
	known, err := m.nodes.Collection.Get(ctx, r.NodeID)
	switch {
	case err == nil && known.Value.Status == topology.StatusTerminating:
		return workload.Admission{}, fmt.Errorf("%w: %s is being removed", topology.ErrRemoved, known.Value.Name)
	case err == nil && proven != r.NodeID:
		return workload.Admission{}, fmt.Errorf("register node %s: %w: this key is known here as %s, and the request does not prove that its sender holds it", r.Name, auth.ErrDenied, known.Value.Name)
	case err == nil:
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

// inRole returns the record of a known node in the role that it asks for. Who began
// to join as a master and did not take its seat in time is a sub here, and becomes a
// master with a token for that. Where an administrator approves each node, the token
// is not enough.
func (m *Master) inRole(ctx context.Context, n topology.Node, r workload.Registration) (topology.Node, error) {
	if n.Status == topology.StatusPending || n.Role == r.Role {
		return n, nil
	}
	refusal := fmt.Errorf("%w: it is a %s here, not a %s", store.ErrConflict, n.Role, r.Role)
	c, ok := m.cluster.Get(clusterKey)
	switch {
	case !ok:
		return n, apps.ErrNoCluster
	case r.Token == "": // a member that was away
		return n, refusal
	case r.Role == topology.RoleSub:
		return n, fmt.Errorf("%w: join with --role master, or `piccolo node rm %s` on a master and join as a new node", refusal, n.Name)
	case c.Value.Config.Approval == topology.ApprovalManual:
		return n, fmt.Errorf("%w: join with --role sub, then `piccolo node promote %s` on a master", refusal, n.Name)
	}
	if err := m.useForRole(ctx, r); err != nil {
		return n, err
	}
	return m.changeNode(ctx, n.ID, func(n *topology.Node) error {
		n.Role, n.RoleReason, n.Seat, n.APIPort = r.Role, "", topology.SeatJoining, r.APIPort
		if n.Lost() { // it has just been heard: self-repair gives it its whole time again
			now := m.opts.Now()
			n.LostSince = &now
		}
		return nil
	})
}

// useForRole checks the token with which a sub becomes a master, and uses up one that is for one use.
func (m *Master) useForRole(ctx context.Context, r workload.Registration) error {
	token, err := m.checkToken(ctx, r)
	if err != nil || !token.Value.Once {
		return err
	}
	used, err := token.Value.Use(r.NodeID)
	if err == nil && token.Value.UsedBy != "" { // by this node, which has been demoted since
		err = fmt.Errorf("check join token %s: %w", token.Value.ID, auth.ErrTokenUsed)
	}
	if err == nil {
		_, err = m.tokens.Update(ctx, token.Key, token.Revision, used)
	}
	return err
}

// create makes the record of a new node: requested, and where a token is
// enough approved in the same write. The token's use is counted with it.
func (m *Master) create(ctx context.Context, r workload.Registration) (topology.Node, error) {
	token, err := m.checkToken(ctx, r)
	if err != nil {
		return topology.Node{}, err
	}
	used, err := token.Value.Use(r.NodeID)
	if err != nil {
		return topology.Node{}, err
	}
	writes := []store.Op{m.tokens.OpUpdate(token.Key, token.Revision, used)}
	if used.ExpectedOnly {
		var claim store.Op
		if r, claim, err = m.claimExpected(ctx, r); err != nil {
			return topology.Node{}, err
		}
		writes = append(writes, claim)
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
		return topology.Node{}, fmt.Errorf("%w: it has %d nodes, which is the most: `piccolo node rm` makes place", topology.ErrClusterFull, count)
	}
	c, ok := m.cluster.Get(clusterKey)
	if !ok {
		return topology.Node{}, apps.ErrNoCluster
	}
	now := m.opts.Now()
	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	n := topology.Node{
		ID: r.NodeID, Name: r.Name, IP: r.IP, Role: r.Role, Resources: r.Resources, CreatedAt: now, Labels: labels,
		Version: r.Version, Format: r.Format, FormatOf: r.Version, Platform: r.Platform, GossipPort: r.GossipPort, APIPort: r.APIPort, MachineID: r.MachineID,
	}
	if n.Role == topology.RoleMaster && c.Value.Config.Approval != topology.ApprovalManual {
		n.Seat = topology.SeatJoining
	}
	signals := []topology.Signal{topology.SignalRequested}
	if c.Value.Config.Approval != topology.ApprovalManual {
		signals = append(signals, topology.SignalApproved)
	}
	for _, s := range signals {
		var err error
		if n, err = topology.Apply(n, s, nil, now); err != nil {
			return n, err
		}
	}
	return n, m.nodes.Commit(ctx, append([]store.Op{m.revoked.OpCheck(n.ID, 0), m.nodes.Collection.OpCreate(n.ID, n)}, writes...)...)
}

// nameTaken refuses the name of another node. One that is lost may be the very board with a new card.
func nameTaken(n topology.Node, name string) error {
	remedy := "choose one with --name"
	if n.Lost() && n.Name == name {
		remedy = fmt.Sprintf("if this board takes its place, `piccolo node rm %s` on a master first; else choose one with --name", name)
	}
	return fmt.Errorf("%w: the name %q belongs to another node (%s, %s): %s", store.ErrExists, name, n.ID, n.IP, remedy)
}

// checkToken verifies the join token and returns its record.
func (m *Master) checkToken(ctx context.Context, r workload.Registration) (store.Record[auth.JoinRecord], error) {
	none := store.Record[auth.JoinRecord]{}
	if r.Token == "" {
		return none, fmt.Errorf("%w: this key is not known here and there is no join token: `piccolo token create` on a master makes one", auth.ErrUnauthenticated)
	}
	token, err := auth.ParseJoinToken(r.Token)
	if err != nil {
		return none, fmt.Errorf("%w: %w", auth.ErrDenied, err)
	}
	record, err := m.tokens.Get(ctx, token.ID)
	if err != nil {
		if errors.Is(err, store.ErrNotFound) {
			return none, fmt.Errorf("%w: join token %s is not known here: it was deleted, or it belongs to another cluster", auth.ErrDenied, token.ID)
		}
		return none, err
	}
	return record, record.Value.Check(token, r.Role, m.opts.Now())
}

// admission is the answer to a known node.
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
	a.CA, a.Keyring, a.View = m.opts.CA.PEM(), m.keyring(), m.view()
	return a, nil
}

// sign makes a certificate for the key in csr, which must be the node's own.
func (m *Master) sign(n topology.Node, csr []byte, ip string) ([]byte, error) {
	report, _ := m.reports.Get(n.ID) // with the key, once the node has been attached
	p := pki.NodeProfile{ID: n.ID, Key: report.Value.Key, Role: n.Role, Lifetime: m.opts.CertificateLifetime}
	// A sub serves nobody, and its name and address are its own word: they
	// would make it a server of that name for browsers and curl.
	if addr, err := netip.ParseAddr(ip); err == nil && n.Role == topology.RoleMaster {
		p.IPs, p.DNSNames = append(p.IPs, addr), []string{n.Name}
	}
	chain, err := m.opts.CA.SignNode(csr, p)
	if errors.Is(err, pki.ErrBadCSR) || errors.Is(err, pki.ErrWrongKey) {
		err = topology.Invalidf("%w", err)
	}
	return chain, err
}

// Renew signs a new certificate for a node's own key, over the connection of
// its session.
func (m *Master) Renew(ctx context.Context, connection, id string, csr []byte) (certificate, ca []byte, err error) {
	n, _, err := m.sessionNode(ctx, connection, id)
	if err != nil {
		return nil, nil, err
	}
	if err := validate.CSR(csr); err != nil {
		return nil, nil, fmt.Errorf("renew certificate of node %s: %w", n.Name, err)
	}
	if m.stats.paces.of(id).renewals.reserve(time.Now(), 1) > 0 { // each one may write to this master's card
		return nil, nil, fmt.Errorf("renew certificate of node %s: %w", n.Name, topology.ErrTooOften)
	}
	certificate, err = m.sign(n, csr, n.IP)
	return certificate, m.opts.CA.PEM(), err
}

// Leave takes a node out at its own wish, over the connection of its session.
func (m *Master) Leave(ctx context.Context, connection, id string) error {
	if _, _, err := m.sessionNode(ctx, connection, id); err != nil {
		return err
	}
	n, _, err := m.revoke(ctx, id, topology.SignalRemove, "itself")
	if err != nil {
		return err
	}
	// It is out. The leader releases the rest as well, and first ends the store of a master that leaves by itself.
	if err := m.release(ctx, id); err != nil {
		m.opts.Logger.Info("the leader removes the record of a node that has left", "node", n.Name, "reason", err)
	}
	return nil
}
