package daemon

import (
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup/replica"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/advertise"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/cluster/planrelay"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/files"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/feature/repair"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/network/address"
	"piccolo.io/piccolo/node/network/endpoints"
	"piccolo.io/piccolo/node/network/paths"
	"piccolo.io/piccolo/node/network/web"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/outbox"
)

// daemon holds the components of a running node.
type daemon struct {
	opts       config.Options
	dir        *datadir.Dir
	m          datadir.Membership
	parts      *parts
	supervisor *supervisor
	asMember   *membershipScope // components that run only while the node is a cluster member
	started    time.Time
	runID      string // random for every run
	leaving    atomic.Bool

	// Identity and address.
	ident      *pki.Identity
	clock      *pki.Clock
	clockWatch *clockWatch
	source     *pki.Source
	renewer    *pki.Renewer
	address    *advertise.Address

	// Connections to other nodes.
	links  *masterconn.Links
	mesh   *mesh.Mesh
	finder *discovery.Finder
	// suspectedMaster receives this node's master when gossip suspects it. Capacity 1.
	suspectedMaster chan gossip.Member

	// Components that run on every node.
	failover   *failover.Controller
	agent      *agent.Agent
	outbox     *outbox.Outbox
	health     *podman.HealthChecker
	images     *distribution.Images
	files      *files.Files
	features   *feature.Node
	host       *feature.Host
	logs       *logShipping
	planRelay  *planrelay.Carrier
	held       *replica.Holder
	installer  *upgrade.Installer
	hub        *feed.Hub
	service    *api.Service
	uploads    *deploy.Reader // nil on a sub
	board      *repair.Board
	repairs    *repair.Keeper
	registries *images.RegistryConfig
	// nodeLost signals that gossip suspects another node. Capacity 1.
	nodeLost chan struct{}
	// containersChanged signals that the node's containers changed. Capacity 1.
	containersChanged chan struct{}

	// Cluster network. These are nil if the network is disabled on this node.
	network   *network.Network
	paths     *paths.Paths
	endpoints *endpoints.Table
	addresses *address.Manager
	web       *web.Server
	tunnelKey []byte // this node's WireGuard public key
	// hostsChanged signals that the .local names to announce may have changed. Capacity 1.
	hostsChanged chan struct{}

	// Masters only. A master that is not using its store has only sealer and snapshots.
	sealer    *store.Sealer
	snapshots *store.SnapshotStore
	ca        *pki.CA
	member    *store.Member
	master    *master.Master
	peers     *masterconn.Peers
	seeker    *discovery.Seeker
	// announce signals that this master's mDNS announcement changed. Capacity 1.
	announce chan struct{}
}
