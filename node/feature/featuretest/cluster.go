package featuretest

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/wiring"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// Cluster is a running cluster with one master. It stops with the test.
type Cluster struct {
	// Master gives access to the control plane, and Main is its node.
	Master *master.Master
	Main   *Node
	// Service is the master's API. A test without features may wrap one of its dependencies before it serves requests.
	Service *api.Service
	Hub     *feed.Hub
	CA      *pki.CA
	Clock   *pki.Clock
	// Token is the administrator's token.
	Token auth.Secret
	// Full makes the store's disk appear full.
	Full atomic.Bool

	t                  *testing.T
	features           []func(*feature.Host)
	logger             *slog.Logger
	tokenID, joinToken string
	mesh               mesh
	skipped            atomic.Int64 // nanoseconds
}

const clusterID = "c-1"

// Start starts a cluster with the given features. The master's node stays Initializing until RunNode.
func Start(t *testing.T, features ...func(*feature.Host)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, features: features}
	c.logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	var err error
	c.Clock, err = pki.NewClock(pki.ClockOptions{})
	c.Must(err)
	c.CA, err = pki.NewCA("home", c.Clock)
	c.Must(err)
	c.Hub, err = feed.New(feed.Options{})
	c.Must(err)
	t.Cleanup(c.Hub.Close)
	c.Main = c.firstNode()

	storeOptions := storetest.Options(t)
	storeOptions.Name = c.Main.ID
	storeOptions.Logger = c.logger
	storeOptions.FreeSpace = func(string) (uint64, error) {
		if c.Full.Load() {
			return 0, nil
		}
		return 1 << 40, nil
	}
	member, _ := storetest.Start(t, storeOptions)
	m, err := master.New(master.Options{
		Store: member, CA: c.CA, Self: c.Main.ID, ClusterID: clusterID, Seed: c.seed(), Prober: &c.mesh,
		Publisher: wiring.Publisher{Hub: c.Hub, Now: c.Now, Check: c.published},
		Secrets:   func() (workload.Secrets, error) { return workload.Secrets{}, nil }, OnImages: func() {},
		Registries: func(r imageref.Ref) []string { return []string{r.Host()} },
		Now:        c.Now, Logger: c.logger,
	})
	c.Must(err)
	c.Master = m
	blobs, err := distribution.New(distribution.Options{
		Self: datadir.Membership{ID: c.Main.ID, Name: c.Main.Name}, Dir: t.TempDir(), View: c.view,
		Attached: func() string { return "" }, Logger: c.logger,
	})
	c.Must(err)
	blobs.Serve(m.Apps())
	o := api.Options{
		Self:          self{c.Main, topology.RoleMaster},
		Figures:       m,
		Blobs:         blobs,
		MasterAddress: func() string { return address },
	}
	wiring.Master(&o, m)
	c.Service = c.serve(m, o)
	runtest.Run(t, "the master", m.Run)
	select {
	case <-m.Ready():
	case <-time.After(runtest.Patience):
		t.Fatal("the master did not start")
	}
	return c
}

func (c *Cluster) published(err error) {
	if err != nil && !errors.Is(err, feed.ErrClosed) {
		c.t.Errorf("notify watchers: %v", err)
	}
}

func (c *Cluster) seed() *master.Seed {
	admin, adminRecord, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: c.CA.Fingerprint(), Now: c.Now()})
	c.Must(err)
	join, joinRecord, err := auth.NewJoinToken(auth.JoinOptions{Fingerprint: c.CA.Fingerprint(), Now: c.Now()})
	c.Must(err)
	c.Token = auth.Secret(admin.Reveal())
	c.tokenID = admin.ID
	c.joinToken = join.Reveal()
	return &master.Seed{
		Cluster: topology.ClusterTopology{
			ID:     clusterID,
			Name:   "home",
			Type:   topology.TypeBasic,
			Config: topology.DefaultConfig(),
		},
		Node: topology.Node{
			ID:         c.Main.ID,
			Name:       c.Main.Name,
			IP:         ip,
			Role:       topology.RoleMaster,
			Seat:       topology.SeatVoter,
			Status:     topology.StatusInitializing,
			Format:     topology.Format,
			CreatedAt:  c.Now(),
			GossipPort: gossipPort,
			APIPort:    apiPort,
			Platform:   topology.Platform{Arch: arch},
		},
		AdminUser: adminRecord, JoinToken: joinRecord,
		Keyring: workload.Keyring{Keys: [][]byte{make([]byte, gossip.KeySize)}},
	}
}

func (c *Cluster) serve(m *master.Master, o api.Options) *api.Service {
	o.Knowledge = knowledge{c.Master, c.Now()}
	o.Fingerprint = c.CA.Fingerprint()
	o.Now = c.Now
	s, err := api.New(o)
	c.Must(err)
	h := feature.NewHost(s, m)
	h.Identity = c.Main.Identity
	h.DeriveKey = c.CA.Derive
	h.Node = &feature.Node{ID: c.Main.ID}
	for _, serve := range c.features {
		serve(h)
	}
	return s
}

func (c *Cluster) view() workload.View {
	return workload.View{ClusterID: clusterID, Nodes: c.Master.Nodes()}
}

// Now returns the cluster's time.
func (c *Cluster) Now() time.Time { return time.Now().Add(time.Duration(c.skipped.Load())) }

// Skip advances the cluster's clock, and wakes the features' loops in place of their timers.
func (c *Cluster) Skip(d time.Duration) {
	c.skipped.Add(int64(d))
	c.Master.Notify(master.FeaturesChanged)
}

// AddApp deploys an app without services.
func (c *Cluster) AddApp(name string) {
	c.t.Helper()
	change := apps.Change{By: "test", Reason: "deploy"}
	_, _, err := c.Master.Apps().PutApp(c.t.Context(), workload.App{Name: name}, change)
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
		slices.Sort(got)
		if slices.Equal(got, slices.Sorted(slices.Values(want))) {
			return ""
		}
		return "it has:\n" + strings.Join(got, "\n")
	})
}
