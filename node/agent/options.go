package agent

import (
	"context"
	"log/slog"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

// Options of an Agent. All fields without a stated default are needed.
type Options struct {
	// Identity of the node, as far as it does not change while the daemon runs.
	Identity Identity
	// Masters to try first, host:port; later the view tells.
	Masters []string
	// Only: no others than those are tried. A master's own agent needs no
	// network to reach it.
	Only bool
	// Elsewhere knows of masters that neither Masters nor the view names.
	// Default: none.
	Elsewhere Elsewhere
	Connect   Connector
	Podman    Podman
	// PodmanRoot is where Podman keeps images and containers, for what is written to
	// its disk. Default: nowhere else than the daemon writes.
	PodmanRoot string
	// Streams reach into the containers.
	Streams Streams
	Checker Checker
	Cache   *cache.Cache
	// Files of secrets and configs for the plan's instances.
	Files runner.Files
	// Volumes is the directory in which Podman keeps named volumes. Default: nobody looks
	// whether the files that instances mount are there.
	Volumes string
	// NetworkDirs are the directories in which Podman keeps its networks. Default: one that is
	// made by hand is known when Podman starts again.
	NetworkDirs []string
	// Guard ends exclusive containers when the daemon does not. Default: nobody
	// does.
	Guard runner.Guard
	// Settle writes to the disk what Podman has made.
	Settle func(ctx context.Context) error
	// Clock that counts suspend. Default: the machine's.
	Clock runner.Clock
	// BootID is random per run of the machine, empty where that is not known.
	BootID string
	// DeviceDir is where the board's devices are. Default /dev.
	DeviceDir string
	// Node is what this agent works for.
	Node Node
	// Epoch is the newest that the node has heard of. A master of an earlier one
	// is refused.
	Epoch workload.Epoch
	// Outbox keeps what happens until a master has it. The agent runs it. Moment is
	// what its entries are dated by. Default: nothing is kept.
	Outbox *outbox.Outbox
	Moment func() outbox.Moment
	// Now is the trusted clock. Default time.Now.
	Now    func() time.Time
	Logger *slog.Logger
}

// Identity is who the node is.
type Identity struct {
	ID, Name  string
	ClusterID string
	// Advertise is the address of the node at the start; where it is empty, the
	// one from which it reaches its master is told. See Agent.SetAddress.
	Advertise string
	// GossipPort and APIPort at which others reach it; APIPort is 0 on a sub.
	GossipPort, APIPort int
	Version             string
	MachineID           string
	// Instance is random per run of the daemon.
	Instance string
	DataDir  string
	Platform topology.Platform
	// Key is the node's public key, PKIX in DER.
	Key []byte
	// TunnelKey is the node's public key of WireGuard; empty where it takes no part in the
	// cluster's network.
	TunnelKey []byte
}

// complete fills in the defaults.
func (o *Options) complete() {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Clock == nil {
		o.Clock = runner.MachineClock()
	}
	if o.DeviceDir == "" {
		o.DeviceDir = "/dev"
	}
}

// Node is the rest of the node: it does what the masters say, and knows how the board is connected. Only Apply,
// SaveEpoch, CheckAddress and Drain may block.
type Node interface {
	// Apply obeys a plan; an error keeps the one before.
	Apply(p workload.Plan) error
	// SaveEpoch is told a newer epoch before that counts. After an error it counts too, and each heartbeat tells it
	// again.
	SaveEpoch(e workload.Epoch) error
	// SetView, SetKeyring and Removed tell what the masters say.
	SetView(v workload.View)
	SetKeyring(k workload.Keyring)
	Removed(reason string)
	// SetNewestPlan tells the newest revision of any other node's plan that the masters hold.
	SetNewestPlan(revision int64)
	// SetContainers is told all containers of the board when one has changed.
	SetContainers(all []workload.Container)
	// OnEvent is told in a few words what happened to the node: how it stands with the masters, and whether Podman
	// answers.
	OnEvent(kind, message string)
	// ObserveTime is told the masters' time.
	ObserveTime(t time.Time)
	// HeldBackup is the backup that the node holds for the masters, nil for none. KeepBackup asks it to fetch and keep
	// that of a revision of the store.
	HeldBackup() *workload.Held
	KeepBackup(revision int64)
	// Subnets are those that the board is in or has a route to, LANs those that it has a working link to, and
	// HeldAddresses the cluster's that it holds.
	Subnets() []string
	LANs() []string
	HeldAddresses() []string
	// CheckAddress refuses an address that is not on the board's LAN, or in use there.
	CheckAddress(ctx context.Context, address string) error
	// Drain returns when clients are led to others than an instance that is to go.
	Drain(ctx context.Context, i workload.Instance)
}
