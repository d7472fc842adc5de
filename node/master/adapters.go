package master

import (
	"context"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/master/certs"
	"piccolo.io/piccolo/node/master/history"
	"piccolo.io/piccolo/node/master/membership"
	"piccolo.io/piccolo/node/master/monitor"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Apps returns the manager of apps and their placement.
func (m *Master) Apps() *apps.Manager { return m.apps }

func (m *Master) newApps() *apps.Manager {
	return apps.New(apps.Options{
		Store:      m.opts.Store,
		Config:     m.config,
		Nodes:      m.nodes,
		Plans:      m.plans,
		Reports:    m.reports,
		Leases:     m.leases,
		Sessions:   adapters{m},
		Contested:  m.hasPlanConflict,
		Fresh:      m.Fresh,
		Ready:      m.ready,
		Watchers:   m.opts.Publisher,
		LogEvent:   m.log,
		OnApps:     func() { m.Notify(AppsChanged) },
		OnImages:   m.opts.OnImages,
		Origin:     m.opts.Origin,
		Registries: m.opts.Registries,
		Now:        m.opts.Now,
		Logger:     m.opts.Logger,
		Wired:      func(node string) bool { return m.opts.Prober.Profile(node) == gossip.ProfileLAN },
		Failing:    func(app string) bool { return m.alerts.Has(alertID(appDown, app)) },
		AlertsUse:  func(secret string) bool { return m.Hooks.AlertsUse(secret) },
		Network:    m.opts.Network,
		Range:      m.opts.Range,
		OwnPorts:   m.opts.OwnPorts,
		Issuers:    certs.Issuers{SignHost: m.opts.CA.SignHost, Account: m.opts.CA.AccountKey},
		Rekeyed:    m.opts.Rekeyed,
		OldKeys:    m.oldKeys.Has,
		Upgrade:    func(n topology.Node) *upgradeplan.UpgradeOrder { return m.Hooks.UpgradeOrder(n) },
	})
}

// Audit returns the audit log.
func (m *Master) Audit() *history.Audit { return m.audit }

// Self returns the ID of this master's node.
func (m *Master) Self() string { return m.opts.Self }

// Usage returns the usage history of nodes and services.
func (m *Master) Usage() *usage.History { return m.usage }

// UsageSince returns a node's usage over the last span.
func (m *Master) UsageSince(node string, span time.Duration) metrics.UsageHistory {
	return m.usage.Since(node, span, time.Since(m.usage.Began), m.opts.Now().UTC())
}

func (m *Master) newMonitor() *monitor.Manager {
	return monitor.New(monitor.Options{
		Self:     m.opts.Self,
		Nodes:    m.nodes,
		Leases:   m.leases,
		Prober:   m.opts.Prober,
		Sessions: m.sessions,
		Cluster:  adapters{m},
		Publish:  m.publishNode,
		Now:      m.opts.Now,
		Logger:   m.opts.Logger,
	})
}

// Stopped returns when this master last noticed that it had stalled for two seconds or more, or the zero time if it has
// not since it started serving.
func (m *Master) Stopped() time.Time { return m.monitor.Stopped() }

func (m *Master) newMembers() *membership.Manager {
	return membership.New(membership.Options{
		Store:        m.opts.Store,
		Config:       m.config,
		Nodes:        m.nodes,
		Cluster:      adapters{m},
		Fresh:        m.Fresh,
		LogEvent:     m.log,
		Suspended:    m.suspended,
		SeatLimit:    m.opts.SeatLimit,
		ReplaceAfter: m.opts.ReplaceAfter,
		PairPatience: m.opts.PairPatience,
		Now:          m.opts.Now,
		Logger:       m.opts.Logger,
	})
}

// log adds a line to the cluster log, and to the history if this master is the leader.
func (m *Master) log(e workload.Event) {
	m.opts.Publisher.Log(e)
	m.history.LogEvent(e)
}

// Events returns the history since the given time, oldest first. node is a name or ID, or "" for all nodes. The
// result includes at least the newest limit entries of each node.
func (m *Master) Events(ctx context.Context, node string, since time.Time, limit int) ([]history.Event, error) {
	return m.history.Events(ctx, node, since, limit)
}

// Record adds an entry to the audit log without waiting for the disk.
func (m *Master) Record(e auth.AuditEntry) { m.audit.Record(e) }

// config returns the cluster configuration, or false if it is unreadable.
func (m *Master) config() (topology.Config, bool) {
	c, ok := m.cluster.Get(clusterKey)
	return c.Value.Config, ok
}

// adapters implements the interfaces that the subpackages need from Master.
type adapters struct{ *Master }

func (p adapters) CheckConnection(ctx context.Context, connection, node string) error {
	_, _, err := p.sessionNode(ctx, connection, node)
	return err
}

func (p adapters) Attached(node string) bool { return p.sessions.Attached(node) }

func (p adapters) Reported(node string) bool { return p.sessions.Reported(node) }

func (p adapters) ConfirmReported(ctx context.Context, node string) bool {
	return p.sessions.ConfirmReported(ctx, node)
}

func (p adapters) Leased(node string) time.Time {
	f, _ := p.stats.get(node)
	return f.leased
}

func (p adapters) LeaseTTL() time.Duration { return p.leaseTTL() }

func (p adapters) Applied(node string) int64 {
	f, _ := p.stats.get(node)
	return f.applied
}

func (p adapters) Restarting(node string) (restarting, attached bool) { return p.restarting(node) }

func (p adapters) LastHeard(n topology.Node) *time.Time { return p.lastHeard(n) }

func (p adapters) ChangeNode(
	ctx context.Context,
	id string,
	change func(*topology.Node) error,
	opts ...store.WriteOption,
) (topology.Node, error) {
	return p.changeNode(ctx, id, change, opts...)
}

func (p adapters) HasBadLinks(node string) bool {
	return p.alerts.Has(alertID(monitor.DegradedLink, node))
}

func (p adapters) CheckMasterFormat(n topology.Node) error { return p.apps.CheckMasterFormat(n) }

func (p adapters) Raise(ctx context.Context, a workload.Alert) bool {
	return p.raiseUnlessSuspended(ctx, a)
}

func (p adapters) Clear(ctx context.Context, kind, node string) bool {
	return p.clear(ctx, alertID(kind, node))
}

func (p adapters) Facts(n topology.Node) topology.Facts {
	var f topology.Facts
	if report, ok := p.reports.Get(n.ID); ok {
		f.Reported = true
		f.Conditions = report.Value.Conditions
	}
	plan, planned := p.plans.Get(n.ID)
	l, _ := p.stats.get(n.ID)
	f.Configured = planned && !l.at.IsZero() && (l.applied >= plan.Revision || p.hasPlanConflict(n.ID))
	return f
}

func (p adapters) End(ctx context.Context, n topology.Node, fence store.Op) error {
	if n.Status == topology.StatusPending {
		_, err := p.SignalNode(ctx, n.ID, topology.SignalExpired, "")
		return err
	}
	return p.release(ctx, n.ID, fence)
}

func (p adapters) TunnelIP(node string) (ip string, may bool) { return p.apps.TunnelIP(node) }

func (p adapters) MayReturn(node string) bool {
	return p.stats.paces.of(node).returns.reserve(time.Now(), 1) == 0
}

// notices supplies the view and keys that are sent to one node.
type notices struct {
	m    *Master
	node string
}

func (n notices) View() workload.View { return n.m.view() }

func (n notices) Keyring() *workload.Keyring {
	keys := n.m.keyring() // read before the node check, because a rotation follows the removal
	if r, ok := n.m.nodes.Get(n.node); !ok || r.Value.Status == topology.StatusTerminating {
		return nil
	}
	return &keys
}
