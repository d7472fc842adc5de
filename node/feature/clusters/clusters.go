package clusters

import (
	"cmp"
	"context"
	"reflect"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// child is the stored record of a child cluster, keyed by its ID.
type child struct {
	Name string `json:"name"`
	// Credential is the hash of the secret that the child authenticates with.
	Credential string            `json:"credential"`
	Labels     map[string]string `json:"labels,omitempty"`
	// Epoch is the epoch in which the child last joined or was labeled.
	Epoch    uint64    `json:"epoch"`
	JoinedAt time.Time `json:"joined_at"`
	// HeardAt is the time of the last recorded contact, and Summary the child's summary at that time.
	HeardAt time.Time               `json:"heard_at,omitzero"`
	Summary workload.ClusterSummary `json:"summary,omitzero"`
}

// parent is the stored record of this cluster's parent.
type parent struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	// As is this cluster's name on the parent.
	As string `json:"as"`
	// CA is the parent's CA in PEM. Masters are its masters as host:port, starting with the one the user specified.
	CA      []byte   `json:"ca"`
	Masters []string `json:"masters"`
	// Secret authenticates this cluster to the parent. It grants no permissions there.
	Secret   string    `json:"secret"`
	JoinedAt time.Time `json:"joined_at"`
	// Apps holds the applied revision of each app from the parent, by app name.
	Apps map[string]workload.ClusterRevision `json:"apps,omitempty"`
	// Policy is the applied revision of the parent's policy, and Rules are its alert rules.
	Policy workload.ClusterRevision `json:"policy,omitzero"`
	Rules  []alerting.Rule          `json:"rules,omitempty"`
}

// parentKey is the key of the only record in the parent collection.
const parentKey = "parent"

// manager manages this cluster's parent and children. It is safe for concurrent use.
type manager struct {
	h        *feature.Host
	children *records.Set[child]
	parent   *records.Set[parent]
	// apps and policy are what this cluster gives to its children.
	apps   *records.Set[clusterApp]
	policy *records.Set[policyRecord]
	// news signals that the summary may have changed, and moved that the parent has changed or was removed.
	news, moved chan struct{}

	mu sync.Mutex
	// sessions holds the children's sessions by ID. It is nil unless this master is the leader.
	sessions map[string]*session
	// given holds the latest attempt to send each app and the policy, keyed by child ID and name.
	given map[[2]string]attempt
	link  link
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	m := &manager{h: h, news: make(chan struct{}, 1), moved: make(chan struct{}, 1)}
	m.children = feature.Open[child](h, records.Kind{
		Prefix:    "clusters",
		Tag:       "cluster-child",
		Noun:      "child cluster",
		List:      "piccolo cluster ls",
		Limit:     maxChildren,
		Unplanned: true,
	})
	m.parent = feature.Open[parent](h, records.Kind{
		Prefix:    "parent",
		Tag:       "cluster-parent",
		Noun:      "parent cluster",
		List:      "piccolo cluster ls",
		Limit:     1,
		Unplanned: true,
	})
	// A removed app keeps a small record for children that are away, so removing apps could not clear a limit.
	m.apps = feature.Open[clusterApp](h, records.Kind{
		Prefix:    "clusterapps",
		Tag:       "cluster-app",
		Noun:      "cluster app",
		List:      "piccolo cluster app ls",
		Unplanned: true,
	})
	m.policy = feature.Open[policyRecord](h, records.Kind{
		Prefix:    "clusterpolicy",
		Tag:       "cluster-policy",
		Noun:      "cluster policy",
		List:      "piccolo cluster policy show",
		Limit:     1,
		Unplanned: true,
	})
	m.children.OnChange(m.childChanged)
	m.parent.OnChange(m.parentChanged)
	m.apps.Watch(m.wakeSessions)
	m.policy.Watch(m.wakeSessions)
	op.Handle(h.Router, api.ListClusters, m.listClusters)
	op.Handle(h.Router, api.GetCluster, m.getCluster)
	op.Handle(h.Router, api.PatchCluster, m.patchCluster)
	op.Handle(h.Router, api.ListClusterApps, m.listClusterApps)
	op.Handle(h.Router, deploy.GetClusterAppMounts, m.clusterAppMounts)
	op.Handle(h.Router, api.PutClusterApp, m.putClusterApp)
	op.HandleAction(h.Router, api.RemoveClusterApp, m.removeClusterApp)
	op.Handle(h.Router, GetPolicy, m.getPolicy)
	op.Handle(h.Router, PutPolicy, m.putPolicy)
	op.Handle(h.Router, api.RegisterCluster, m.registerCluster)
	op.HandleAction(h.Router, api.RemoveCluster, m.removeCluster)
	op.Handle(h.Router, api.JoinParent, m.joinParent)
	op.HandleAction(h.Router, api.LeaveParent, m.leaveParent)
	const summarized = master.NodesChanged | master.ReportsChanged | master.AppsChanged | master.AlertsChanged
	h.Add(master.Controller{Lead: m.lead, Wake: func() { wake.Up(m.news) }, WakeOn: summarized})
	h.ReleasedAlerts(childLost, childTimeout, func() []workload.Alert { return lostChildren(m.childStates()) })
	h.Alerts(m.childAlerts)
	h.Alerts(m.stoppedUpdates)
	h.Reconcile(m.judgeTrials, 0, m.apps, m.children)
	h.KeepImages(m.imageUsers)
	h.InheritedRules = m.inheritedRules
	h.Hooks.Related = m.names
	h.APIHooks.Children = m
}

func (m *manager) parentChanged(_ string, old, new *parent) {
	wake.Up(m.news)
	if old == nil || new == nil || old.Secret != new.Secret { // otherwise only the masters, apps or policy changed
		wake.Up(m.moved)
		m.h.TopologyChanged()
	}
	if !reflect.DeepEqual(cmp.Or(old, &parent{}).Rules, cmp.Or(new, &parent{}).Rules) {
		m.h.RulesChanged()
	}
}

// own returns this cluster, or false if its record is unreadable.
func (m *manager) own() (topology.ClusterTopology, bool) {
	t := m.h.Topology()
	return t, t.ID != ""
}

// names returns the names of the parent ("" if there is none) and of the children.
func (m *manager) names() (parent string, children []string) {
	p, _ := m.parent.Get(parentKey)
	for _, c := range m.children.Values() {
		children = append(children, c.Name)
	}
	return p.Value.Name, children
}

// lead accepts sessions from children and maintains the session with the parent until the term ends.
func (m *manager) lead(ctx context.Context, term store.Term) error {
	m.mu.Lock()
	m.sessions = map[string]*session{}
	m.given = map[[2]string]attempt{}
	m.mu.Unlock()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return m.keepParent(ctx) })
	g.Go(func() error {
		<-ctx.Done()
		m.endSessions()
		return nil
	})
	return g.Wait()
}
