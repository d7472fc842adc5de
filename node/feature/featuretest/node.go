package featuretest

import (
	"net/netip"
	"path/filepath"
	"slices"
	"sync/atomic"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// Node is a board of the cluster. Its directories and identity survive Lose.
type Node struct {
	ID, Name string
	Identity *pki.Identity
	// Source is nil until the node has a certificate.
	Source *pki.Source
	// Streams serves requests for logs and commands. Set it before Run. If it is nil, they succeed without output.
	Streams func(*stream.Conn, streamproto.StreamRequest) streamproto.StreamEnd
	// Format is the format that the node announces. Set it before Run to imitate an older release.
	Format int
	// Left is set when the API asks the node to leave the cluster.
	Left atomic.Bool

	c       *Cluster
	dir     string
	changed chan struct{}
	fill    atomic.Pointer[func(workload.Plan, *workload.Report)]
	stop    func()
}

// NewNode returns a board that has a key, but has not joined.
func (c *Cluster) NewNode(name string) *Node {
	n := &Node{Name: name, Format: topology.Format, c: c, dir: c.t.TempDir(), changed: make(chan struct{}, 1)}
	var err error
	n.Identity, err = pki.CreateKey(n.dir)
	c.Must(err)
	n.ID = n.Identity.ID()
	return n
}

func (c *Cluster) firstNode() *Node {
	n := c.NewNode("main")
	profile := pki.NodeProfile{ID: n.ID, Role: topology.RoleMaster, IPs: []netip.Addr{netip.MustParseAddr(ip)}}
	chain, err := c.CA.SignNode(n.Registration().CSR, profile)
	c.Must(err)
	n.certify(chain)
	return n
}

func (n *Node) certify(chain []byte) {
	n.c.Must(n.Identity.SaveCertificate(chain, n.c.CA.PEM()))
	var err error
	n.Source, err = pki.NewSource(n.Identity, n.c.Clock)
	n.c.Must(err)
}

// Registration returns a valid request to join as a sub.
func (n *Node) Registration() workload.Registration {
	csr, err := n.Identity.CSR()
	n.c.Must(err)
	return workload.Registration{
		NodeID:     n.ID,
		Name:       n.Name,
		Hostname:   n.Name,
		IP:         ip,
		GossipPort: gossipPort,
		Role:       topology.RoleSub,
		Format:     topology.Format,
		Platform:   topology.Platform{Arch: arch},
		Token:      n.c.joinToken,
		CSR:        csr,
	}
}

// Hello returns the first message of the node's sessions.
func (n *Node) Hello() workload.Hello {
	h := workload.Hello{Node: n.ID, IP: ip, GossipPort: gossipPort, Format: n.Format, Time: n.c.Now()}
	if n == n.c.Main {
		h.APIPort = apiPort
	}
	return h
}

// Join registers a sub. It stays Initializing until Run, or is Pending if the cluster requires approval.
func (c *Cluster) Join(name string) *Node {
	c.t.Helper()
	n := c.NewNode(name)
	a, err := c.Master.Register(c.t.Context(), n.ID, n.Registration())
	c.Must(err)
	if a.Status != topology.StatusPending {
		n.certify(a.Certificate)
	}
	return n
}

// RunNode runs the master's own node.
func (c *Cluster) RunNode(serve func(*feature.Node)) {
	c.t.Helper()
	c.Main.Run(serve)
}

// Run starts the node with the node side of the given features, and returns it once it is Ready. Plans, reports and
// streams pass through a real session. A feature's function may set the fields that it needs, such as Podman.
func (n *Node) Run(features ...func(*feature.Node)) *Node {
	c := n.c
	c.t.Helper()
	kept, err := cache.New(cache.Options{Dir: filepath.Join(n.dir, datadir.CacheDir)})
	c.Must(err)
	a := &agent{Node: n, answers: make(chan workload.Answer, 16), node: &feature.Node{
		ID:        n.ID,
		ClusterID: clusterID,
		DataDir:   n.dir,
		RunDir:    c.t.TempDir(),
		Identity:  n.Identity,
		Source:    n.Source,
		Clock:     c.Clock,
		Cache:     kept,
		Epoch:     c.Master.Epoch,
		View:      c.view,
		OnReport:  func() { wake.Up(n.changed) },
		Logger:    c.logger.With("on", n.Name),
	}}
	for _, serve := range features {
		serve(a.node)
	}
	c.mesh.lost.Delete(n.ID)
	stopFeatures := runtest.Run(c.t, "the features of "+n.Name, a.node.Run)
	stopSession := runtest.Run(c.t, "the session of "+n.Name, a.run)
	n.stop = func() {
		stopSession()
		stopFeatures()
	}
	runtest.Until(c.t, n.Name+" is Ready", func() bool { return n.Record().Status == topology.StatusReady })
	return n
}

// Lose stops a running sub without warning, and returns once the master has noticed. Run starts it again.
func (n *Node) Lose() {
	n.c.t.Helper()
	n.c.mesh.lost.Store(n.ID, true)
	n.stop()
	n.c.Master.Lost(n.ID)
	runtest.Until(n.c.t, n.Name+" is lost", func() bool { return n.Record().Lost() })
}

// Report sets the function that adds containers, instances or other facts to the node's reports, and triggers a report.
func (n *Node) Report(fill func(workload.Plan, *workload.Report)) {
	n.fill.Store(&fill)
	wake.Up(n.changed)
}

// ReportContainers makes a running node report these containers, and waits until the master lists them.
func (n *Node) ReportContainers(list ...workload.Container) {
	n.c.t.Helper()
	n.Report(func(_ workload.Plan, r *workload.Report) { r.Containers = list })
	runtest.Until(n.c.t, "the containers of "+n.Name, func() bool {
		return slices.EqualFunc(n.c.Master.Containers(n.ID), list, func(a, b workload.Container) bool {
			return a.ID == b.ID
		})
	})
}

// Container returns the running container of an app's service. Its ID and name are the service's name.
func Container(app, service string) workload.Container {
	return workload.Container{
		ID: service, Name: service, State: "running",
		Labels: map[string]string{workload.LabelApp: app, workload.LabelService: service, workload.LabelSlot: "1"},
	}
}

// Record returns the master's record of the node, or the zero value if it has none.
func (n *Node) Record() topology.Node {
	for _, record := range n.c.Master.Nodes() {
		if record.ID == n.ID {
			return record
		}
	}
	return topology.Node{}
}
