package daemon

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/api/rpc"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Run runs the daemon of a cluster member from its data directory until ctx is done or the node leaves the cluster. It
// needs neither a master nor a network to start. It returns datadir.ErrLocked, datadir.ErrNotMember, or the error of a
// failed component.
func Run(ctx context.Context, o config.Options) (err error) {
	if err := o.Validate(); err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	o = o.WithDefaults()
	defer debug.SetGCPercent(debug.SetGCPercent(machine.IdleGCPercent))
	switch _, err := datadir.ReadMembership(o.DataDir); {
	case errors.Is(err, datadir.ErrNotMember):
		if missing := preflight.Mounted(o.DataDir); missing != nil {
			return fmt.Errorf("run node: data directory %s: %w", o.DataDir, missing)
		}
		return err
	case errors.Is(err, datadir.ErrNewer), errors.Is(err, datadir.ErrDamaged):
		return err
	}
	dir, err := datadir.Open(o.DataDir)
	if err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	if err := dir.Remove(datadir.RestoreFile); err != nil { // left over from the restore that created this node
		return fmt.Errorf("run node: %w", err)
	}
	o.Ready = sync.OnceFunc(o.Ready)
	parts := newParts()
	watched, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		liveness{ask: parts.ask, alive: o.Alive, status: o.Status, logger: o.Logger}.run(watched)
	})
	defer func() { stop(); watching.Wait() }()
	for {
		err := runAs(ctx, o, dir, parts)
		if !errors.Is(err, failover.ErrRestart) {
			return err
		}
		if ctx.Err() != nil {
			return nil // the next start picks up the change
		}
	}
}

// runAs runs the node in its current role.
func runAs(ctx context.Context, o config.Options, dir *datadir.Dir, parts *parts) error {
	m, err := dir.Membership()
	if err != nil {
		return fmt.Errorf("run node: %w", err)
	}
	m = renamed(o.Logger, dir, m)
	if m.Role == topology.RoleSub {
		if err := dir.DropSecrets(); err != nil {
			return fmt.Errorf("run node: %w", err)
		}
	}
	if o.Link != "" && o.Link != m.Link {
		m.Link = o.Link
		if err := dir.Keep(m); err != nil {
			return fmt.Errorf("run node: save link profile: %w", err)
		}
	}
	d := &daemon{
		opts:              o,
		dir:               dir,
		m:                 m,
		parts:             parts,
		supervisor:        newSupervisor(),
		asMember:          newMembershipScope(),
		started:           time.Now(),
		runID:             rand.Text()[:16],
		registries:        &images.RegistryConfig{Dir: podmanConfig},
		nodeLost:          make(chan struct{}, 1),
		announce:          make(chan struct{}, 1),
		hostsChanged:      make(chan struct{}, 1),
		suspectedMaster:   make(chan gossip.Member, 1),
		containersChanged: make(chan struct{}, 1),
	}
	if err := d.build(ctx); err != nil {
		return fmt.Errorf("start node %s: %w", m.Name, err)
	}
	if err := d.run(ctx); err != nil {
		return fmt.Errorf("run node %s: %w", m.Name, err)
	}
	return nil
}

// renamed returns m with the node name from the saved view, and saves a changed name.
func renamed(logger *slog.Logger, dir *datadir.Dir, m datadir.Membership) datadir.Membership {
	if name := nameIn(masterconn.KeptView(dir), m); name != m.Name {
		m.Name = name
		if err := dir.Keep(m); err != nil { // the next start tries again
			logger.Warn("could not save the node's new name", "name", name, "error", err)
		}
	}
	return m
}

// server creates the API server. It listens on the local socket and, on a master, on the API port.
func (d *daemon) server() (*rest.Server, error) {
	metrics, err := newMetrics(d)
	if err != nil {
		return nil, err
	}
	authenticate := func(context.Context, string) (auth.Principal, error) {
		return auth.Principal{}, fmt.Errorf("%w: only masters can verify tokens", auth.ErrUnauthenticated)
	}
	options := rest.HandlerOptions{
		Service:      d.service,
		Hub:          d.hub,
		Authenticate: authenticate,
		Ready:        d.notReady,
		Metrics:      metrics,
		Logger:       d.opts.Logger,
	}
	if d.master != nil {
		options.Authenticate = d.master.Authenticate
		if options.Leader, err = d.toLeader(); err != nil {
			return nil, err
		}
		if options.Sealer, err = d.sealer.Derive("console sessions"); err != nil {
			return nil, err
		}
		options.CA = d.ca.PEM()
		options.Uploads = d.uploads
	}
	options.LocalUser = d.opts.LocalUser
	h, err := rest.NewHandler(options)
	if err != nil {
		return nil, err
	}
	d.host.AsParent = h.AsParent
	if err := os.MkdirAll(d.opts.RunDir, 0o700); err != nil {
		return nil, fmt.Errorf("create run directory: %w", err)
	}
	o := rest.Options{Handler: h, Socket: d.opts.Socket(), Logger: d.opts.Logger}
	if d.master != nil {
		o.Listen = machine.AnyAddress(uint16(d.m.APIPort)).String()
		o.TLS = pki.ServerTLS(d.source, d.clock)
		o.GRPC = rpc.New(d.service, h.Principal, d.opts.Logger)
	}
	return rest.New(o)
}

// errLeft stops the daemon after the node has left its cluster.
var errLeft = errors.New("this node has left its cluster")

// run starts the components in dependency order and stops them in reverse.
func (d *daemon) run(ctx context.Context) error {
	defer d.health.Close()
	server, err := d.server()
	if err != nil {
		return err
	}
	if err := d.start(ctx, server); err != nil {
		return errors.Join(err, d.supervisor.finish())
	}
	select {
	case <-ctx.Done():
	case <-d.supervisor.ended:
	}
	d.parts.set(nil)
	d.opts.Status("stopping")
	err = d.supervisor.finish()
	d.hub.Close()
	if errors.Is(err, errLeft) {
		d.opts.Logger.Info("node has left the cluster; removing its identity")
		return setup.Clear(context.WithoutCancel(ctx), d.opts, d.dir)
	}
	return err
}

func (d *daemon) start(ctx context.Context, server *rest.Server) error {
	s := d.supervisor
	waiting := false
	mesh := d.asMember.scoped(d.mesh.Run)
	renewal := d.asMember.scoped(d.renewer.Run)
	d.opts.Status("starting")
	s.start("preflight checks", func(ctx context.Context) error {
		if err := preflight.Start(ctx, d.opts, d.m); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
	s.start("role", d.failover.ChangeRole)
	if d.master != nil {
		s.start("store", d.failover.RunStore)
		s.start("control plane", d.runMaster)
		// The masters may need to discover each other before they can form a quorum.
		s.start("announcement", d.announceSelf)
		s.start("moved master discovery", d.seeker.Run)
		switch ready, alive := s.awaitFor(ctx, storeTimeout, d.master.Ready()); {
		case !alive:
			return server.Close()
		case !ready:
			waiting = true
			d.opts.Logger.Warn("no quorum yet; serving cached state")
		}
		s.start("master peers", d.afterServing)
		s.start("quorum and epoch watch", d.failover.WatchEpochs)
	}
	if kept := d.agent.View(); d.failover.Away() || waiting || d.master == nil && kept.Revision > 0 {
		d.SetView(kept) // no view will arrive for now, and offline nodes must still find each other
	}
	s.start("API", server.Run)
	s.start("gossip", mesh)
	s.start("gossip events", func(ctx context.Context) error { return ended(ctx, d.mesh.Follow(ctx, d.onGossipEvent)) })
	s.start("master probe", d.probeMaster)
	s.start("Podman wake-up", d.wakePodman)
	s.start("agent", func(ctx context.Context) error {
		err := d.agent.Run(ctx)
		if err == nil && ctx.Err() == nil {
			<-ctx.Done() // removed from the cluster: keep running so that the socket can report it
		}
		return err
	})
	if d.network != nil {
		d.startNetwork()
	}
	s.start("features", d.features.Run)
	s.start("logs", d.logs.Run)
	s.start("images", d.images.Run)
	s.start("standby images", d.images.FetchStandby)
	s.start("upgrades", d.asMember.scoped(d.installer.Run))
	s.start("secrets and configs", d.files.Run)
	s.start("plan relay", d.asMember.scoped(d.planRelay.Run))
	s.start("master discovery", d.finder.Run)
	s.start("address watch", d.followAddress)
	s.start("link watch", d.followCable)
	d.startRepairs()
	if d.failover.Away() {
		s.start("rejoin", d.failover.Rejoin)
	}
	if d.member != nil {
		s.start("snapshots", d.runSnapshots)
	} else {
		s.start("backup replica", d.held.Run)
	}
	s.start("certificate renewal", renewal)
	s.start("memory release", d.releaseMemory)
	s.start("garbage collection", machine.AdaptGC)
	s.start("page cache", d.stayResident)
	s.start("restart notice", d.announceReturn)
	d.opts.Ready()
	d.opts.Status(d.summary())
	d.parts.set(func() string {
		d.checkClock()
		return d.summary()
	})
	return nil
}

func (d *daemon) startNetwork() {
	s := d.supervisor
	s.start("network", d.network.Run)
	s.start("endpoints", d.endpoints.Run)
	s.start("NAT traversal", d.paths.Run)
	s.start("tunnel watch", d.paths.Watch)
	s.start("reverse proxy", d.web.Run)
	s.start("cluster addresses", d.addresses.Run)
	s.start("mDNS host names", d.announceHosts)
	s.start("hairpin mode", d.keepHairpins)
}

// storeTimeout is how long startup waits for the store. Without a quorum, the daemon continues so that it can report
// that to the user.
const storeTimeout = 3 * time.Second

// notReady returns the reasons why the node is not ready.
func (d *daemon) notReady() []string {
	if st := d.agent.Status(); !st.Mode.Attached() {
		return []string{"agent is " + string(st.Mode) + ": " + st.Reason}
	}
	return nil
}

// runMaster runs the control plane. It ignores store.ErrClosed, so that the store reports the actual cause.
func (d *daemon) runMaster(ctx context.Context) error {
	err := d.master.Run(ctx)
	if errors.Is(err, store.ErrClosed) {
		<-ctx.Done()
		return nil
	}
	return err
}

// afterServing waits for the control plane to be ready, then reports the store's startup events and connects to the
// other masters.
func (d *daemon) afterServing(ctx context.Context) error {
	select {
	case <-d.master.Ready():
	case <-ctx.Done():
		return nil
	}
	if err := d.deleteSeed(); err != nil {
		return err
	}
	d.agent.Retry()
	d.failover.ReportStoreEvents(ctx)
	return d.peers.Run(ctx, d.master)
}
