package featuretest

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// Cluster is a running cluster of one master. It stops with the test.
type Cluster struct {
	// Master gives access to the control plane, for example to register nodes.
	Master *master.Master
	CA     *pki.CA

	t        *testing.T
	features []func(*feature.Host)
	service  *api.Service
	skipped  atomic.Int64 // nanoseconds
}

// Start starts a cluster with the given features.
func Start(t *testing.T, features ...func(*feature.Host)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, features: features}
	clock, err := pki.NewClock(pki.ClockOptions{})
	c.Must(err)
	c.CA, err = pki.NewCA("home", clock)
	c.Must(err)
	storeOptions := storetest.Options(t)
	storeOptions.Name = selfID
	member, _ := storetest.Start(t, storeOptions)
	m, err := master.New(master.Options{
		Store: member, CA: c.CA, Self: selfID, ClusterID: "c-1", Seed: c.seed(), Prober: stub{}, Publisher: stub{},
		Secrets: func() (workload.Secrets, error) { return workload.Secrets{}, nil }, OnImages: func() {},
		Registries: func(r workload.ImageRef) []string { return []string{r.Host()} },
		Now:        c.Now, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	})
	c.Must(err)
	c.Master = m
	c.service = c.serve(m, api.Options{
		Self: stub{topology.RoleMaster}, Knowledge: knowledge{m}, Freshness: m, Administration: m, Alerting: m, Tokens: m,
		AppRecords: m.Apps(), AppStatus: m.Apps(), Audit: m.Audit(), Notifier: m.Notifier(), Streams: m,
		FileStore: m.Apps(), HostVolumes: m.Apps(),
	})
	runtest.Run(t, "the master", m.Run)
	select {
	case <-m.Ready():
	case <-time.After(runtest.Patience):
		t.Fatal("the master did not start")
	}
	return c
}

const selfID = "n-000000000001"

func (c *Cluster) seed() *master.Seed {
	return &master.Seed{
		Cluster: topology.ClusterTopology{ID: "c-1", Name: "home", Type: topology.TypeBasic, Config: topology.DefaultConfig()},
		Node: topology.Node{
			ID: selfID, Name: "main", IP: "127.0.0.1", Role: topology.RoleMaster, Seat: topology.SeatVoter,
			Status: topology.StatusInitializing, Format: topology.Format, CreatedAt: c.Now(), GossipPort: 7946, APIPort: 7443,
			Platform: topology.Platform{Arch: "amd64"},
		},
		AdminUser: auth.APIRecord{ID: "seed"}, JoinToken: auth.JoinRecord{ID: "seed"},
		Keyring: workload.Keyring{Keys: [][]byte{make([]byte, gossip.KeySize)}},
	}
}

func (c *Cluster) serve(m *master.Master, o api.Options) *api.Service {
	o.Now = c.Now
	s, err := api.New(o)
	c.Must(err)
	h := feature.NewHost(s, m)
	for _, serve := range c.features {
		serve(h)
	}
	return s
}

// Now returns the cluster's time.
func (c *Cluster) Now() time.Time { return time.Now().Add(time.Duration(c.skipped.Load())) }

// Skip advances the cluster's clock, and wakes the features' loops in place of their timers.
func (c *Cluster) Skip(d time.Duration) {
	c.skipped.Add(int64(d))
	c.Master.Notify(master.RecordsChanged)
}

// AddApp deploys an app without services.
func (c *Cluster) AddApp(name string) {
	c.t.Helper()
	_, _, err := c.Master.Apps().PutApp(c.t.Context(), workload.App{Name: name}, "test", "deploy")
	c.Must(err)
}

// Must fails the test if err is not nil.
func (c *Cluster) Must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// WantError fails the test unless err has the given kind and its message or hint contains text.
func (c *Cluster) WantError(err error, kind api.Kind, text string) {
	c.t.Helper()
	if e := api.Classify(err); e == nil || e.Kind != kind || !strings.Contains(e.Error(), text) {
		c.t.Errorf("got error %v, want %s with %q", err, kind, text)
	}
}

// WantAudit waits until the audit log has exactly these entries, in any order. The form of an entry is
// "USER ACTION OPERATION RESOURCE: OUTCOME". Only a user's first denial in a minute gets its own entry,
// and all clients of one role are the same user.
func (c *Cluster) WantAudit(want ...string) {
	c.t.Helper()
	runtest.Eventually(c.t, "the audit log", func() string {
		entries, err := c.Master.Audit().Entries(c.t.Context())
		c.Must(err)
		var got []string
		for _, e := range entries {
			got = append(got, e.User+" "+e.Action+" "+e.Operation+" "+e.Resource+": "+e.Outcome)
		}
		if slices.Sort(got); slices.Equal(got, slices.Sorted(slices.Values(want))) {
			return ""
		}
		return "it has:\n" + strings.Join(got, "\n")
	})
}

type knowledge struct{ *master.Master }

func (k knowledge) Instances(app string) []workload.InstanceStatus { return k.Apps().Instances(app) }

func (knowledge) AsOf() *time.Time { return new(time.Time) }

// stub replaces the gossip mesh, the event feed and the daemon.
type stub struct{ role topology.Role }

func (stub) Reach(context.Context, string, netip.AddrPort) error    { return nil }
func (stub) PingOnce(context.Context, string, netip.AddrPort) error { return nil }
func (stub) Lives(string) bool                                      { return true }
func (stub) Links() []gossip.Link                                   { return nil }
func (stub) Profile(string) gossip.Profile                          { return gossip.ProfileLAN }
func (stub) Publish(string, string, any)                            {}
func (stub) Log(string, string, string)                             {}
func (stub) Past(string, workload.Past, bool)                       {}
func (stub) Leave(context.Context) error                            { return nil }
func (s stub) Status() api.SelfStatus                               { return api.SelfStatus{ID: selfID, Name: "main", Role: s.role} }
