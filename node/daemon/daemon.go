package daemon

import (
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/cluster/advertise"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/failover"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/mesh"
	"piccolo.io/piccolo/node/cluster/planrelay"
	"piccolo.io/piccolo/node/feature/backupreplica"
	"piccolo.io/piccolo/node/feature/files"
	"piccolo.io/piccolo/node/feature/images/distribution"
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

// daemon is all parts of one running node.
type daemon struct {
	opts       config.Options
	dir        *datadir.Dir
	m          datadir.Membership
	parts      *parts
	supervisor *supervisor
	asMember   *membershipScope // what it does only while it belongs to its cluster
	started    time.Time
	runID      string // random for every run
	leaving    atomic.Bool

	// Who this node is, and where.
	ident   *pki.Identity
	clock   *pki.Clock
	source  *pki.Source
	renewer *pki.Renewer
	address *advertise.Address

	// Whom it knows.
	links  *masterconn.Links
	mesh   *mesh.Mesh
	finder *discovery.Finder
	// suspectedMaster is this node's master, when the mesh suspects it; capacity 1.
	suspectedMaster chan gossip.Member

	// What it does.
	failover  *failover.Controller
	agent     *agent.Agent
	outbox    *outbox.Outbox
	health    *podman.HealthChecker
	images    *distribution.Images
	files     *files.Files
	logs      *logShipping
	planRelay *planrelay.Carrier
	held      *backupreplica.Holder
	installer *upgrade.Installer
	hub       *feed.Hub
	service   *api.Service
	// containersChanged: containers of this board have changed; capacity 1.
	containersChanged chan struct{}

	// Its part of the cluster's network; all are nil if it takes none.
	network   *network.Network
	paths     *paths.Paths
	endpoints *endpoints.Table
	addresses *address.Manager
	web       *web.Server
	tunnelKey []byte // the public one of this node
	// hostsChanged: other names in .local may be announced; capacity 1.
	hostsChanged chan struct{}

	// Of a master. One that does not use its store has only the first two.
	sealer    *store.Sealer
	snapshots *store.SnapshotStore
	ca        *pki.CA
	member    *store.Member
	master    *master.Master
	peers     *masterconn.Peers
	seeker    *discovery.Seeker
	// announce: what this master tells its network has changed; capacity 1.
	announce chan struct{}
}
