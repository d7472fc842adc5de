package master

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// revocation is the record of a removed node. It is used to reject the node's key and to explain why.
type revocation struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
	By   string    `json:"by"`
	Why  string    `json:"why"`
}

// refusal returns the error that is sent to the removed node.
func (r revocation) refusal() error {
	return fmt.Errorf("%w: %s was %s by %s on %s",
		topology.ErrRemoved, r.Name, r.Why, r.By,
		r.At.UTC().Format(time.DateTime+" UTC"))
}

// changeNode is the only writer of a node record after its creation. It returns once this master's mirror has the
// change.
func (m *Master) changeNode(
	ctx context.Context,
	id string,
	change func(*topology.Node) error,
	opts ...store.WriteOption,
) (topology.Node, error) {
	var out topology.Node
	revision, _, err := m.nodes.Collection.Modify(ctx, id, func(n *topology.Node) error {
		status := n.Status
		if err := change(n); err != nil {
			return err
		}
		if n.Status != status {
			m.stampHeartbeat(n)
		}
		out = n.Clone()
		return nil
	}, opts...)
	if err != nil {
		return out, err
	}
	return m.withLive(out), m.nodes.Wait(ctx, revision)
}

// transition applies one signal in place.
func (m *Master) transition(n *topology.Node, signal topology.Signal, reasons topology.Reasons) error {
	next, err := topology.Apply(*n, signal, reasons, m.opts.Now())
	if err != nil {
		return err
	}
	m.stampHeartbeat(&next)
	*n = next
	return nil
}

// stampHeartbeat copies the last heartbeat time into a record that is being written anyway for a status change.
func (m *Master) stampHeartbeat(n *topology.Node) {
	if l, ok := m.stats.get(n.ID); ok && !l.at.IsZero() {
		n.LastHeartbeat = new(l.at)
	}
}

// EditNode changes the name, the labels, the log level or the offered ports of a node.
func (m *Master) EditNode(ctx context.Context, id string, edit func(*topology.Node) error) (topology.Node, error) {
	return m.changeNode(ctx, id, func(n *topology.Node) error {
		before := n.Clone()
		if err := edit(n); err != nil {
			return err
		}
		after := *n
		*n = before
		n.Name = after.Name
		n.FormerNames = after.FormerNames
		n.Labels = after.Labels
		n.LogLevel = after.LogLevel
		n.Ports = after.Ports
		n.PublicPorts = after.PublicPorts
		newLimit := n.PublicPorts != before.PublicPorts && n.PublicPorts != topology.AllPorts
		if newLimit && before.PublicLimit() == "" {
			if err := m.understandPublicPorts(*n); err != nil {
				return err
			}
		}
		if n.Ports != before.Ports {
			if err := m.mayOffer(*n); err != nil {
				return err
			}
		}
		if n.Name == before.Name {
			return nil
		}
		return m.mayRename(before, n.Name)
	})
}

// mayOffer rejects a port list that could not be enforced, because a container on the node publishes another port
// directly.
func (m *Master) mayOffer(n topology.Node) error {
	plan, _ := m.plans.Get(n.ID)
	for _, i := range plan.Value.Instances {
		if p, closed := i.Spec.Unoffered(n.Ports); closed {
			return topology.Invalidf("%s/%s publishes port %s directly on %s: "+
				"add the port to the list, or move the service to another node first",
				i.App, i.Service, p, n.Name)
		}
	}
	return nil
}

// understandPublicPorts returns an error if a node would ignore its PublicPorts, or a master would drop them.
func (m *Master) understandPublicPorts(n topology.Node) error {
	affected := m.nodes.Masters()
	if !slices.ContainsFunc(affected, func(master topology.Node) bool { return master.ID == n.ID }) {
		affected = append(affected, topology.Node{Name: n.Name, Format: n.Format})
	}
	return topology.Understood(affected, topology.PublicPortsFormat, "a list of public ports")
}

// mayRename rejects a name that another node has or had.
func (m *Master) mayRename(n topology.Node, name string) error {
	for _, other := range m.nodes.Values() {
		if other.ID != n.ID && other.Called(name) {
			return fmt.Errorf("rename node %s: %w: the name %q belongs to node %s (%s)",
				n.Name, store.ErrExists, name, other.Name, other.ID)
		}
	}
	return nil
}

// SignalNode applies an administrator's signal to a node.
func (m *Master) SignalNode(ctx context.Context, id string, signal topology.Signal, by string) (topology.Node, error) {
	switch signal {
	case topology.SignalRemove, topology.SignalRejected, topology.SignalExpired:
		return m.terminate(ctx, id, signal, by)
	}
	return m.changeNode(ctx, id, func(n *topology.Node) error { return m.transition(n, signal, n.Reasons) })
}

// SignalWith is like SignalNode, and commits more operations with the change. The signal must not remove the node.
func (m *Master) SignalWith(ctx context.Context, id string, signal topology.Signal, with ...store.Op) error {
	transition := func(n *topology.Node) error { return m.transition(n, signal, n.Reasons) }
	_, err := m.changeNode(ctx, id, transition, store.WithOps(with...))
	return err
}

// SetRole promotes a sub to master or demotes a master to sub.
func (m *Master) SetRole(ctx context.Context, id string, role topology.Role) (topology.Node, error) {
	n, err := m.members.SetRole(ctx, id, role)
	if err != nil {
		return n, err
	}
	return m.withLive(n), nil
}

// removedNotice is the time an agent gets to receive its removal notice before its session is closed.
const removedNotice = time.Second

// terminate removes a node from the cluster. An attached node is notified first; any other node is released
// immediately.
func (m *Master) terminate(ctx context.Context, id string, signal topology.Signal, by string) (topology.Node, error) {
	n, gone, err := m.revoke(ctx, id, signal, by)
	if err != nil {
		return n, err
	}
	s := m.sessions.Get(id)
	if s == nil {
		return n, m.release(ctx, id)
	}
	s.Post(workload.Notice{Removed: gone.refusal().Error()})
	// The node is released when the session or the grace period ends.
	time.AfterFunc(removedNotice, func() { s.End(topology.ErrRemoved) })
	return n, nil
}

// revoke marks a node Terminating, revokes its key and requests a gossip key rotation in one transaction. An expired
// join request leaves no revocation, and a pending node needs no rotation because it never received the keys.
func (m *Master) revoke(
	ctx context.Context,
	id string,
	signal topology.Signal,
	by string,
) (topology.Node, revocation, error) {
	why := map[topology.Signal]string{topology.SignalRemove: "removed", topology.SignalRejected: "rejected"}[signal]
	var n topology.Node
	var gone revocation
	for try := 1; ; try++ {
		r, err := m.nodes.Collection.Get(ctx, id)
		if err != nil {
			return n, gone, err
		}
		n = r.Value
		if err := m.transition(&n, signal, n.Reasons); err != nil {
			return n, gone, err
		}
		ops, err := m.members.MayRemove(ctx, n)
		if err != nil {
			return n, gone, err
		}
		ops = append(ops, m.nodes.Collection.OpUpdate(id, r.Revision, n, store.ForRemoval()))
		gone = revocation{Name: n.Name, At: m.opts.Now(), By: by, Why: why}
		if why != "" {
			ops = append(ops, m.revoked.OpCreate(id, gone))
		}
		if r.Value.Status != topology.StatusPending {
			due, err := m.opKeysDue(ctx)
			if err != nil {
				return n, gone, err
			}
			ops = append(append(ops, due), m.apps.OpsLeave(n)...)
		}
		if err := m.nodes.Commit(ctx, ops...); !errors.Is(err, store.ErrConflict) || try == loop.Tries {
			return n, gone, err
		}
	}
}

// release deletes all records of a Terminating node except its revocation. A node that may still run exclusive
// instances is kept until the scheduler has unassigned them, which happens after its lease expires.
func (m *Master) release(ctx context.Context, id string, fence ...store.Op) error {
	// An alert or report may be created or deleted concurrently.
	return loop.Retry(func() error { return m.releaseOnce(ctx, id, fence) }, store.ErrConflict, store.ErrNotFound)
}

func (m *Master) releaseOnce(ctx context.Context, id string, fence []store.Op) error {
	r, err := m.nodes.Collection.Get(ctx, id)
	if errors.Is(err, store.ErrNotFound) { // released concurrently, which the mirror may not have seen yet
		return m.fresh.Pass(ctx)
	}
	if err != nil {
		return err
	}
	if _, err := topology.Apply(r.Value, topology.SignalReleased, nil, m.opts.Now()); err != nil {
		return err
	}
	ops := append(slices.Clone(fence), m.nodes.Collection.OpDelete(id, r.Revision))
	if p, ok := m.plans.Get(id); ok {
		if apps.HasExclusive(p.Value.Instances) {
			return nil
		}
		ops = append(ops, m.plans.Collection.OpDelete(id, store.AnyRevision))
	}
	if _, ok := m.reports.Get(id); ok {
		ops = append(ops, m.reports.Collection.OpDelete(id, store.AnyRevision))
	}
	for _, a := range m.alerts.All() {
		if a.Value.Node == id && endsWithNode(a.Value) {
			ops = append(ops, m.alerts.Collection.OpDelete(a.Key, store.AnyRevision))
		}
	}
	if err := m.nodes.Commit(ctx, ops...); err != nil {
		return fmt.Errorf("release node %s: %w", r.Value.Name, err)
	}
	return nil
}

// PutTopology replaces the cluster's name and configuration.
func (m *Master) PutTopology(ctx context.Context, t topology.ClusterTopology) (topology.ClusterTopology, error) {
	revision := t.Revision
	t.MasterNodes = nil
	t.SubNodes = nil
	t.ParentCluster = ""
	t.ChildClusters = nil
	t.Revision = 0
	if err := m.checkLogTarget(t.Config.Logs); err != nil {
		return t, err
	}
	if err := m.apps.Certs.CheckDNS(ctx, t.Config); err != nil {
		return t, err
	}
	if r, ok := m.cluster.Get(clusterKey); ok && r.Revision == revision && reflect.DeepEqual(r.Value, t) {
		return m.withNodes(t, revision), nil
	}
	var err error
	if revision != 0 {
		revision, err = m.cluster.Collection.Update(ctx, clusterKey, revision, t)
	} else {
		revision, _, err = m.cluster.Collection.Put(ctx, clusterKey, t)
	}
	if errors.Is(err, store.ErrConflict) {
		return t, fmt.Errorf(
			"change topology: %w: it has changed since it was read: read it again, or omit the revision",
			topology.ErrTransition)
	}
	if err != nil {
		return t, fmt.Errorf("change topology: %w", err)
	}
	if err := m.cluster.Wait(ctx, revision); err != nil {
		return t, err
	}
	return m.withNodes(t, revision), nil
}

// checkLogTarget rejects a log target whose secrets are missing.
func (m *Master) checkLogTarget(t topology.LogTarget) error {
	if now, _ := m.config(); t.To == "" || t == now.Logs {
		return nil
	}
	for _, name := range []string{t.Secret, t.CA} {
		if _, err := m.apps.File(workload.KindSecret, name); name != "" && err != nil {
			return topology.Invalidf("logs: secret %q not found: create it with `piccolo secret create`",
				topology.Shorten(name))
		}
	}
	return nil
}
