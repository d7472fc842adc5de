package nodetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/gossip/gossiptest"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// Patience is how long anything may take on a busy machine before a test
// fails. It is no measure of speed.
const Patience = 60 * time.Second

// Eventually tries until problem returns nil, and fails the test with reason
// and the last problem when the deadline is over.
func Eventually(t testing.TB, deadline time.Duration, reason string, problem func() error) {
	t.Helper()
	var err error
	if !runtest.Poll(deadline, 20*time.Millisecond, func() bool { err = problem(); return err == nil }) {
		t.Fatalf("%s: not within %s: %v", reason, deadline, err)
	}
}

// Options of a Cluster.
type Options struct {
	// CertificateLifetime of node certificates; 90 days where 0.
	CertificateLifetime time.Duration
	// KeyringStep of the masters; 30 s where 0.
	KeyringStep time.Duration
	// ReplaceAfter of the masters; the topology's where 0.
	ReplaceAfter time.Duration
	// SeatLimit of the masters; 10 min where 0.
	SeatLimit time.Duration
	// PairPatience of the masters; 10 s where 0.
	PairPatience time.Duration
	// SnapshotEvery of the masters; an hour where 0.
	SnapshotEvery time.Duration
	// Born is the wall clock of the first machine while it makes the cluster;
	// time.Now where nil.
	Born func() time.Time
	// Log shows the nodes' logs in the test's output.
	Log bool
}

// Cluster is a number of nodes in this process; the first is the master. One
// goroutine may make and start nodes; what asks them may be many.
type Cluster struct {
	t    testing.TB
	opts Options
	net  *gossiptest.Network
	port int // of gossip, the same for all
	// Init is the result of creating the cluster on the first node.
	Init  setup.InitResult
	nodes []*Node
	// prepared are all machines, members or not.
	prepared []*Node
}

// New makes a cluster of n nodes, all Ready, that ends with the test.
func New(t testing.TB, n int) *Cluster {
	t.Helper()
	return With(t, n, Options{})
}

// With is New with options.
func With(t testing.TB, n int, o Options) *Cluster {
	t.Helper()
	c := &Cluster{t: t, opts: o, net: gossiptest.New(1), port: storetest.FreePort(t)}
	m := c.Prepare("main")
	m.Options.APIPort = storetest.FreePort(t)
	m.Options.EtcdPeerPort = storetest.FreePort(t)
	born := m.Options
	born.Wall = o.Born
	init, err := setup.Init(t.Context(), setup.InitOptions{
		Options:   born,
		Name:      m.Name,
		Cluster:   "home",
		Advertise: m.advertise,
	})
	if err != nil {
		t.Fatalf("make a cluster: %v", err)
	}
	c.Init = init
	m.ID = init.NodeID
	c.nodes = append(c.nodes, m)
	m.Start()
	for i := 1; i < n; i++ {
		c.Add(fmt.Sprintf("sub-%d", i))
	}
	for _, m := range c.nodes {
		c.WaitStatus(m, topology.StatusReady)
	}
	return c
}

// Node is the i-th node; 0 is the master.
func (c *Cluster) Node(i int) *Node { return c.nodes[i] }

// Master is the node that made the cluster.
func (c *Cluster) Master() *Node { return c.nodes[0] }

// Prepare makes a machine that belongs to nothing yet.
func (c *Cluster) Prepare(name string) *Node {
	c.t.Helper()
	addr := netip.AddrFrom4([4]byte{127, 0, 1, byte(len(c.prepared) + 1)})
	n := &Node{
		c:         c,
		Name:      name,
		Podman:    podmantest.NewFake(c.t, ""),
		Talk:      NewTalk(),
		host:      c.net.Host(addr.String()),
		advertise: netip.AddrPortFrom(addr, 0),
	}
	// Not t.TempDir: a socket's path has at most 107 bytes.
	run, err := os.MkdirTemp("", "pn")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = os.RemoveAll(run) })
	n.Level = new(slog.LevelVar)
	logger := slog.New(slog.DiscardHandler)
	if c.opts.Log {
		logger = slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: n.Level})).With("on", name)
	}
	n.Options = config.Options{
		DataDir:             filepath.Join(c.t.TempDir(), "data"),
		RunDir:              run,
		PodmanSocket:        n.Podman.Socket(),
		PodmanRoot:          c.t.TempDir(),
		GossipPort:          c.port,
		Network:             n.host,
		Streams:             n.Talk,
		Level:               n.Level,
		Logger:              logger,
		CertificateLifetime: c.opts.CertificateLifetime,
		KeyringStep:         c.opts.KeyringStep,
		ReplaceAfter:        c.opts.ReplaceAfter,
		SeatLimit:           c.opts.SeatLimit,
		PairPatience:        c.opts.PairPatience,
		SnapshotEvery:       c.opts.SnapshotEvery,
		Version:             "test",
		LocalUser:           uint32(os.Getuid()),
		PodmanFS:            n.Podman.Root(),
		BuildTime:           time.Now().AddDate(0, -1, 0), // no machine's clock is doubted
	}
	if n.api, err = client.NewHTTP(client.HTTPOptions{Socket: n.Options.Socket()}); err != nil {
		c.t.Fatal(err)
	}
	c.prepared = append(c.prepared, n)
	c.t.Cleanup(c.stop) // before what it stands on is removed
	return n
}

// stop ends every daemon, all at the same time.
func (c *Cluster) stop() {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, n := range c.prepared {
		wg.Go(func() { _ = n.Stop() })
	}
}

// JoinOptions are what a prepared machine joins with, by the token that init
// printed.
func (c *Cluster) JoinOptions(n *Node) setup.JoinOptions {
	return setup.JoinOptions{
		Options:   n.Options,
		Master:    c.Init.API,
		Token:     c.Init.JoinToken,
		Name:      n.Name,
		Advertise: n.advertise,
	}
}

// Add joins one more node and starts it.
func (c *Cluster) Add(name string) *Node {
	c.t.Helper()
	n := c.Prepare(name)
	res, err := setup.Join(c.t.Context(), c.JoinOptions(n))
	if err != nil {
		c.t.Fatalf("join %s: %v", name, err)
	}
	n.ID = res.NodeID
	c.nodes = append(c.nodes, n)
	n.Start()
	return n
}

// AddMaster joins one more master, lets before happen, and starts it.
func (c *Cluster) AddMaster(name string, before ...func(*Node)) *Node {
	c.t.Helper()
	token, err := c.Master().API().CreateToken(c.t.Context(), api.TokenRequest{Role: topology.RoleMaster})
	if err != nil {
		c.t.Fatalf("token for %s: %v", name, err)
	}
	n := c.Prepare(name)
	n.Options.APIPort = storetest.FreePort(c.t)
	n.Options.EtcdPeerPort = storetest.FreePort(c.t)
	o := c.JoinOptions(n)
	o.Role = topology.RoleMaster
	o.Token = token.Token
	res, err := setup.Join(c.t.Context(), o)
	if err != nil {
		c.t.Fatalf("join %s: %v", name, err)
	}
	n.ID = res.NodeID
	c.nodes = append(c.nodes, n)
	for _, f := range before {
		f(n)
	}
	n.Start()
	return n
}

// CutMesh stops gossip between two nodes, both ways. Their connections to the
// API stay.
func (c *Cluster) CutMesh(a, b *Node) { c.net.Cut(a.host, b.host) }

// UnplugMesh stops gossip between a node and all others.
func (c *Cluster) UnplugMesh(n *Node) { c.net.Unplug(n.host) }

// HealMesh ends every cut.
func (c *Cluster) HealMesh() { c.net.Heal() }

// Record returns the master's record of a node.
func (c *Cluster) Record(n *Node) (topology.Node, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	a, err := c.Master().API().Node(ctx, n.ID)
	return a.Value, err
}

// WaitStatus waits until a node is in a state for exactly these reasons.
func (c *Cluster) WaitStatus(n *Node, status topology.NodeStatus, reasons ...topology.Reason) topology.Node {
	c.t.Helper()
	var got topology.Node
	want := topology.Reasons{}.With(reasons...).String()
	Eventually(c.t, Patience, "state of "+n.Name, func() (err error) {
		if got, err = c.Record(n); err != nil {
			return errors.Join(err, n.Err(), c.Master().Err())
		}
		if got.Status != status || got.Reasons.String() != want {
			return errors.Join(fmt.Errorf("it is %s (%s), not %s (%s)", got.Status, got.Reasons, status, want), n.Err())
		}
		return nil
	})
	return got
}
