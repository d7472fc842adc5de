package daemon

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/agent/fencer"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/advertise"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/daemon/wiring"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/files"
	"piccolo.io/piccolo/node/feature/files/sealedfiles"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/usagehistory"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// build creates all components and decides whether a master may use its store.
func (d *daemon) build(ctx context.Context) error {
	for _, build := range []func(context.Context) error{
		d.buildIdentity,
		d.buildFailover,
		d.buildMesh,
		d.buildNetwork,
		d.buildAgent,
		d.buildRepairs,
		d.buildMaster,
		d.buildInstaller,
		d.buildRenewer,
		d.buildService,
	} {
		if err := build(ctx); err != nil {
			return err
		}
	}
	return nil
}

// buildIdentity sets up the node's clock, identity, address and event hub.
func (d *daemon) buildIdentity(context.Context) error {
	var err error
	if d.clock, err = d.opts.Clock(d.dir); err != nil {
		return err
	}
	if err := d.loadIdentity(); err != nil {
		return err
	}
	d.clockWatch = newClockWatch(d.readClocks())
	if d.source, err = pki.NewSource(d.ident, d.clock); err != nil {
		return err
	}
	if d.address, d.m, err = advertise.Find(d.dir, d.m, d.opts.Logger); err != nil {
		return d.withHint(datadir.MemberFile, err)
	}
	d.hub, err = feed.New(feed.Options{Logger: d.opts.Logger})
	return err
}

// buildFailover decides whether this node uses its store.
func (d *daemon) buildFailover(ctx context.Context) error {
	d.links = masterconn.New(masterconn.Options{
		Member:     d.m,
		Source:     d.source,
		Identity:   d.ident,
		Clock:      d.clock,
		Version:    d.opts.Version,
		Logger:     d.opts.Logger,
		OnAttached: d.address.Attached,
		OnSilence:  func() { d.agent.CheckMaster() },
	})
	if d.m.Role == topology.RoleMaster {
		if err := d.openSnapshots(); err != nil {
			return err
		}
	}
	d.failover = failover.New(failover.Options{
		Config:     d.opts,
		Dir:        d.dir,
		Membership: d.m,
		Identity:   d.ident,
		Source:     d.source,
		Clock:      d.clock,
		Links:      d.links,
		Node:       failoverNode{d},
		Sealer:     d.sealer,
		Snapshots:  d.snapshots,
	})
	var err error
	d.m, err = d.failover.ChooseStore(ctx)
	return err
}

// openSnapshots loads the store key and opens the snapshot store.
func (d *daemon) openSnapshots() (err error) {
	if d.sealer, err = store.LoadKeyFile(d.dir.Join(datadir.StoreKeyFile)); err != nil {
		return d.withHint(datadir.StoreKeyFile, err)
	}
	d.snapshots, err = store.NewSnapshotStore(store.SnapshotStoreOptions{
		Dir:    d.dir.Join(datadir.SnapshotsDir),
		Sealer: d.sealer,
		Every:  d.opts.SnapshotEvery,
		Saved:  d.snapshotted,
		Now:    d.clock.Now,
		Logger: d.opts.Logger,
	})
	return err
}

func (d *daemon) buildMesh(context.Context) error {
	keyring, err := gossip.LoadKeyring(d.dir.Join(datadir.GossipFile))
	if err != nil {
		return d.withHint(datadir.GossipFile, err)
	}
	profile, err := config.LinkProfile(d.m.Link)
	if err != nil {
		return fmt.Errorf("link in %s: %w", datadir.MemberFile, err)
	}
	port := uint16(d.m.GossipPort)
	epoch := d.m.Epoch.Known().Number
	d.mesh, err = mesh.New(d.gossipIP(masterconn.KeptView(d.dir)), func(at netip.Addr) (*gossip.Mesh, error) {
		profile := profile
		if profile == "" && at != d.address.Get() { // behind NAT, the link quality is unknown
			profile = gossip.ProfileWiFi
		}
		meta := gossip.Meta{Role: string(d.m.Role), Version: d.opts.Version, Epoch: epoch}
		if d.failover.UsesStore() {
			meta.API = netip.AddrPortFrom(at, uint16(d.m.APIPort))
		}
		return gossip.New(gossip.Options{
			ID:        d.m.ID,
			Bind:      machine.AnyAddress(port),
			Advertise: netip.AddrPortFrom(at, port),
			Keyring:   keyring,
			Profile:   profile,
			Meta:      meta,
			Hear:      d.onMessage,
			Network:   d.opts.Network,
			Logger:    d.opts.Logger,
		})
	})
	return err
}

func (d *daemon) buildAgent(ctx context.Context) error {
	engine, err := podman.New(podman.Options{
		Socket: d.opts.PodmanSocket, Root: d.opts.PodmanFS, Logger: d.opts.Logger,
		Usable: func() error { return preflight.Mounted(d.opts.PodmanRoot) },
		// The run directory would not outlast a stop of the service.
		StateDir: filepath.Join(unit.LogDir(d.opts.RunDir), ".containers"),
		Managed:  workload.MayBeInstanceID,
	})
	if err != nil {
		return err
	}
	var board readiness.Options
	if d.m.Role == topology.RoleMaster { // the masters check a sub's clock
		board.ClockDoubt = d.clock.Doubt
	}
	board.Overlap = d.overlap
	checker, err := preflight.Checker(d.opts, d.m, board)
	if err != nil {
		return err
	}
	kept, err := cache.New(cache.Options{Dir: d.dir.Join(datadir.CacheDir)})
	if err != nil {
		return err
	}
	d.buildPlanRelay(kept)
	key, err := d.ident.PublicKey()
	if err != nil {
		return err
	}
	identity := agent.Identity{
		ID:         d.m.ID,
		Name:       d.m.Name,
		ClusterID:  d.m.ClusterID,
		GossipPort: d.m.GossipPort,
		APIPort:    d.m.APIPort,
		Version:    d.opts.Version,
		MachineID:  machine.ID(),
		Instance:   d.runID,
		DataDir:    d.dir.Path(),
		Platform:   machine.Platform(),
		Advertise:  d.advertised(),
		Key:        key,
		TunnelKey:  d.tunnelKey,
	}
	masters := d.m.Masters
	d.finder = discovery.NewFinder(d.discoveryOptions(), d.links.IsMaster, func() { d.agent.Retry() })
	if d.failover.UsesStore() {
		// A master's own agent connects over loopback.
		masters = []string{workload.HostPort("127.0.0.1", d.m.APIPort)}
	}
	streams := cmp.Or[agent.Streams](d.opts.Streams, engine)
	d.buildLogShipping(kept, streams)
	checks := d.buildHolder(checker)
	if err := d.buildFiles(engine); err != nil {
		return err
	}
	if d.network != nil {
		d.buildWeb()
	}
	d.images, err = distribution.New(distribution.Options{
		Self:       d.m,
		Dir:        d.dir.Join(datadir.ImagesDir),
		KeepAll:    d.failover.UsesStore(),
		Port:       d.opts.APIPort,
		Engine:     engine,
		Source:     d.source,
		Clock:      d.clock,
		View:       func() workload.View { return d.agent.View() },
		Attached:   func() string { return d.agent.Status().Master },
		Console:    d.subConsole(),
		PodmanRoot: d.opts.PodmanRoot,
		Secret:     d.files.Login,
		Registries: d.registries.Hosts,
		Logger:     d.opts.Logger,
		Origin:     images.Origin{Config: podmanConfig, Proxy: d.opts.RegistryProxy},
		Report:     func(name string, value any) { d.features.Report(name, value) },
	})
	if err != nil {
		return err
	}
	if err := d.buildOutbox(); err != nil {
		return err
	}
	d.health = podman.NewHealthChecker(podman.HealthOptions{
		Dir: filepath.Join(d.opts.RunDir, "health"), Launch: d.opts.Launch, Exec: engine.Exec, Logger: d.opts.Logger,
	})
	d.buildFeatures(engine, kept)
	d.agent, err = agent.New(agent.Options{
		Identity:     identity,
		Masters:      masters,
		Only:         d.failover.UsesStore(),
		HandOver:     func(id uint64, w streamproto.Wire) bool { return d.master.AcceptOwnStream(id, w) },
		Elsewhere:    d.finder,
		Connect:      d.links.Connect,
		Podman:       containers{d.images.Engine(), d.health, d.features},
		PodmanRoot:   d.opts.PodmanRoot,
		Streams:      streams,
		Checker:      checks,
		Cache:        kept,
		Features:     d.features,
		Node:         d,
		Epoch:        d.m.Epoch,
		Outbox:       d.outbox,
		Moment:       d.moment,
		Now:          d.clock.Now,
		Logger:       d.opts.Logger,
		Files:        d.files,
		Volumes:      filepath.Join(d.opts.PodmanRoot, "volumes"),
		NetworkDirs:  podman.NetworkDirs("/"),
		Guard:        d.guard(),
		BootID:       machine.BootID(),
		HookDir:      filepath.Join(d.dir.Join(datadir.CacheDir), "hooks"),
		MetElsewhere: d.metElsewhere,
		CDIDirs:      []string{"/etc/cdi", "/run/cdi"},
		Attach:       engine.Attach,
		Starting:     d.features.Starting,
		EnsureParent: netmon.EnsureVLAN,
		Exited:       d.exited,
		OOMKills:     func() uint64 { return podman.OOMKills("/") },
		Settle:       d.images.Sync,
		Unverified:   d.images.Unverified,
	})
	return err
}

// containers is the Podman engine extended with cluster image distribution and health checks that bypass Podman.
type containers struct {
	distribution.Engine
	*podman.HealthChecker
	features *feature.Node
}

func (c containers) Create(ctx context.Context, s podman.Spec) (string, error) {
	c.features.Creating(&s)
	return c.Engine.Create(ctx, s)
}

func (c containers) Remove(ctx context.Context, id string, force, volumes bool) error {
	c.features.Removing(ctx, id)
	return c.Engine.Remove(ctx, id, force, volumes)
}

// possibleMasters returns the addresses that try in vain to join the gossip, with the API ports of this node and
// the known masters. A restored master does that if the gossip keys have changed since its backup.
func (d *daemon) possibleMasters() (addresses []string) {
	for _, ip := range d.mesh.UnknownCallers() {
		// A node adopts the address from which it reaches a master, and the tunnel cannot run over its own address.
		if d.network != nil && d.network.Contains(ip) {
			continue
		}
		addresses = append(addresses, net.JoinHostPort(ip.String(), strconv.Itoa(d.opts.APIPort)))
		for _, master := range d.agent.View().Masters() {
			if _, port, err := net.SplitHostPort(master); err == nil {
				addresses = append(addresses, net.JoinHostPort(ip.String(), port))
			}
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses)
}

// discoveryOptions returns the options for discovering masters.
func (d *daemon) discoveryOptions() discovery.Options {
	o := discovery.Options{
		Mesh:        d.mesh,
		Fingerprint: d.m.Fingerprint,
		Candidates:  d.possibleMasters,
		Logger:      d.opts.Logger,
	}
	if !d.address.Get().IsLoopback() && !d.opts.NoDiscovery {
		o.Browse = mdns.Browse
	}
	return o
}

// guard returns the client of the fencing process, or nil if none is configured.
func (d *daemon) guard() runner.Guard {
	if len(d.opts.Guard) == 0 {
		return nil
	}
	return fencer.New(filepath.Join(d.opts.RunDir, "guard.sock"), d.opts.Guard...)
}

// podmanConfig is the directory that contains Podman's registries.conf.
const podmanConfig = "/etc/containers"

// buildFiles sets up secrets and configs. Their on-disk copies are encrypted with a key derived from the node key,
// which never leaves the node and is deleted when the node leaves the cluster.
func (d *daemon) buildFiles(engine *podman.Engine) error {
	key, err := d.ident.Derive("sealed files", sealedfiles.KeyBytes)
	if err != nil {
		return err
	}
	kept, err := sealedfiles.Open(sealedfiles.Options{
		Dir:      d.dir.Join(datadir.SealedDir),
		Key:      key,
		MaxBytes: workload.MaxFileBytes,
	})
	if err != nil {
		return err
	}
	containers := func(ctx context.Context) (out []workload.Instance, err error) {
		list, err := engine.List(ctx)
		for _, c := range list {
			out = append(out, workload.Labelled(c.Labels))
		}
		return out, err
	}
	d.files = files.New(files.Options{
		Dir:  filepath.Join(d.opts.RunDir, "files"),
		Node: d.m.ID,
		Kept: kept,
		Master: func() files.Master {
			if link := d.links.Current(); link != nil {
				return link
			}
			return nil
		}, Containers: containers, Tell: d.recordEvent, Logger: d.opts.Logger,
		Older:       func() bool { return d.agent.Status().PlanTrouble != "" },
		Registries:  d.registries.Hosts,
		Directories: d.dir.Join(datadir.ProjectsDir),
		Fill: func(ctx context.Context, path string, archive io.Reader) error {
			return transfer.Here(d.features).Fill(ctx, path, archive, 0)
		},
		Deliver: func(ctx context.Context, path string, files transfer.Delivery, archive io.Reader) (string, error) {
			return transfer.Here(d.features).Deliver(ctx, path, files, archive)
		},
		Hold:  func(digests ...string) func() { return d.images.Hold(digests...) },
		Fetch: func(ctx context.Context, digest string) (string, error) { return d.images.Fetch(ctx, digest) },
		User:  engine.User,
		Warn: func(app, message string) {
			d.features.Event("FilesKept", app, app, workload.SeverityWarning, workload.Say(message))
		},
	})
	return nil
}

func (d *daemon) buildMaster(context.Context) error {
	if !d.failover.UsesStore() {
		return nil
	}
	d.peers = masterconn.NewPeers(d.links, d.failover.ExchangeEpochs, d.compareClocks)
	var err error
	if d.ca, err = pki.LoadCA(d.dir.Path(), d.clock); err != nil {
		return d.withHint(pki.CAKeyFile, err)
	}
	if !d.clock.Now().Before(d.source.Current().NotAfter) || !d.certified() {
		if err := d.replaceOwn(d.ca); err != nil {
			return err
		}
	}
	stored := d.failover.StoreOptions()
	stored.ConfirmLeadership = d.failover.ConfirmLeadership
	if d.member, err = store.New(stored); err != nil {
		return err
	}
	d.seeker = discovery.NewSeeker(d.discoveryOptions(), d.member, d.agent.View, d.failover.CheckEpochs)
	seed, err := d.seed()
	if err != nil {
		return d.withHint(datadir.SeedFile, err)
	}
	d.master, err = master.New(master.Options{
		Store:               d.member,
		CA:                  d.ca,
		Self:                d.m.ID,
		ClusterID:           d.m.ClusterID,
		Rekeyed:             d.m.Rekeyed(),
		Prober:              d.mesh,
		Publisher:           d.publisher(),
		Peers:               d.peers,
		Secrets:             func() (workload.Secrets, error) { return masterconn.Secrets(d.dir) },
		Seal:                d.seal,
		KeyringStep:         d.opts.KeyringStep,
		ReplaceAfter:        d.opts.ReplaceAfter,
		SeatLimit:           d.opts.SeatLimit,
		PairPatience:        d.opts.PairPatience,
		CertificateLifetime: d.opts.CertificateLifetime,
		Clock:               d.clock,
		Now:                 d.clock.Now,
		Logger:              d.opts.Logger,
		Seed:                seed,
		Epoch:               d.m.Epoch,
		OnNewerEpoch:        d.failover.CheckEpochs,
		OnNodeAhead:         d.failover.ReportNewerEpoch,
		TakeOver:            d.failover.TakeOver,
		Network:             len(d.opts.Tunnel) > 0,
		Range:               d.opts.NetworkRange,
		OwnPorts:            d.ownPorts(),
		OnImages:            d.images.Wake,
		Origin: images.Origin{
			Login:  d.images.MasterLogin,
			Config: podmanConfig,
			Proxy:  d.opts.RegistryProxy,
		}.Resolve,
		Registries: d.registries.Hosts,
	})
	if err != nil {
		return err
	}
	d.failover.Serve(d.member, d.master)
	d.images.Serve(d.master.Apps())
	return nil
}

func (d *daemon) buildRenewer(context.Context) (err error) {
	renew := d.links.Renew
	if d.ca != nil {
		renew = d.signOwn
	}
	d.renewer, err = pki.NewRenewer(pki.RenewerOptions{
		Source: d.source,
		Clock:  d.clock,
		Renew:  renew,
		Logger: d.opts.Logger,
	})
	return err
}

func (d *daemon) buildService(context.Context) error {
	h := &cachedView{m: d.m, agent: d.agent, mesh: d.mesh}
	o := api.Options{Self: self{d, h}, Fingerprint: d.m.Fingerprint, Now: d.clock.Now, Logger: d.opts.Logger}
	b := &backups{
		m:         d.m,
		version:   d.opts.Version,
		dir:       d.dir,
		held:      d.held,
		master:    d.master,
		member:    d.member,
		snapshots: d.snapshots,
		mesh:      d.mesh,
	}
	o.Recovery = d.failover
	o.EventHistory = ownHistory{d}
	o.Backups = b
	if d.network != nil {
		o.Networking = networking{d.paths, d.network, d.isAlive, d.m.ID}
	}
	if d.master != nil {
		k := &knowledge{Master: d.master, before: h, failover: d.failover, self: d.m.ID}
		wiring.Master(&o, d.master)
		o.Knowledge = k
		o.Figures = k
		o.EventHistory = clusterHistory{d.master, ownHistory{d}}
		o.MasterAddress = d.api
		o.HeldBundles = b
		o.Blobs = d.images
	} else {
		o.Knowledge = h
		o.Figures = h
		o.Streams = d.agent
		o.LocalWork = localWork{d.agent}
		o.Recorder = recorder{d}
	}
	var err error
	if d.service, err = api.New(o); err != nil {
		return err
	}
	if d.master != nil && len(d.opts.ReadUpload) > 0 {
		d.uploads = deploy.NewReader(d.opts.ReadUpload, filepath.Join(d.opts.RunDir, workload.UploadDir))
	}
	d.serveFeatures()
	d.features.Runner = d.agent.Runner()
	d.features.Event = d.agent.AppEvent
	d.features.Paths = d.agent.PathGuard()
	serveNode(d.features)
	if d.master != nil {
		usagehistory.Keep(d.features, d.master.Usage(), filepath.Join(d.dir.Join(datadir.CacheDir), "usage.gz"))
	}
	return nil
}
