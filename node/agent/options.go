package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/store/outbox"
	"piccolo.io/piccolo/topology"
)

// Options configures an Agent. Fields without a stated default are required.
type Options struct {
	// Identity holds the node's properties that are fixed while the daemon runs.
	Identity Identity
	// Masters lists the initial master addresses as host:port. The view provides more later.
	Masters []string
	// Only restricts the agent to Masters. A master's own agent uses it to connect over loopback.
	Only bool
	// Elsewhere discovers masters that are in neither Masters nor the view. Default: none.
	Elsewhere Elsewhere
	Connect   Connector
	Podman    Podman
	// PodmanRoot is Podman's storage directory, used to measure disk writes. Default: the data directory.
	PodmanRoot string
	// Streams provides container logs and exec.
	Streams Streams
	// Attach is podman.Engine.Attach.
	Attach func(ctx context.Context, id string, o podman.ExecOptions, start func() error) (int, error)
	// HandOver passes a stream to the master in this process, which has requested it, and reports whether that master
	// still waits. It is used only with Only. Default: all streams use the connection.
	HandOver func(id uint64, w streamproto.Wire) bool
	// Features adds to reports and serves streams. Default: none.
	Features Features
	Checker  Checker
	Cache    *cache.Cache
	// Files provides the secrets and configs for the plan's instances.
	Files runner.Files
	// Volumes is the directory of Podman's named volumes. Default: mount sources are not checked.
	Volumes string
	// NetworkDirs lists the directories of Podman's network definitions. Default: manually created networks are not
	// detected until Podman restarts.
	NetworkDirs []string
	// Guard stops exclusive containers if the daemon fails to. Default: none.
	Guard runner.Guard
	// MetElsewhere reports whether an instance on another node satisfies a dependency of app. It must not
	// block. Optional.
	MetElsewhere func(app string, d workload.Dependency) bool
	// Starting is called before each start of a container. Optional.
	Starting func(podman.Container)
	// EnsureParent is called with the parent interface of each macvlan or ipvlan network before it is used. Optional.
	EnsureParent func(name string) error
	// Exited reports whether a container's main process is gone, without Podman. Optional.
	Exited func(pid int) bool
	// OOMKills returns how many processes the kernel has killed for lack of memory. It must not block. Optional.
	OOMKills func() uint64
	// Unverified reports whether a power cut may have interrupted the pull of an image. Optional.
	Unverified func(image string) bool
	// Settle flushes Podman's changes to disk.
	Settle func(ctx context.Context) error
	// Clock is a monotonic clock that includes suspend. Default: the machine's boot-time clock.
	Clock runner.Clock
	// BootID is a random ID of the current boot, or empty if unknown.
	BootID string
	// HookDir holds the progress of the containers' hooks. Optional.
	HookDir string
	// DeviceDir is the directory of device nodes. Default: /dev.
	DeviceDir string
	// CDIDirs lists the directories of Container Device Interface files. Default: none.
	CDIDirs []string
	// Node receives plans and notifications from the agent.
	Node Node
	// Epoch is the latest epoch known to the node. Masters from an earlier epoch are rejected.
	Epoch workload.Epoch
	// Outbox stores events until a master has them, and Moment timestamps them. The agent runs the outbox. Default:
	// events are not stored.
	Outbox *outbox.Outbox
	Moment func() outbox.Moment
	// Now returns the trusted time. Default: time.Now.
	Now    func() time.Time
	Logger *slog.Logger
}

// Features is the part of the features that runs on every node. feature.Node implements it.
type Features interface {
	// Edit returns the plan to apply in place of a saved one.
	Edit(workload.Plan) workload.Plan
	// Contest receives each plan that the node does not apply because it keeps its own.
	Contest(workload.Plan)
	Reports() map[string]json.RawMessage
	Serve(ctx context.Context, c *stream.Conn, r streamproto.FeatureRequest) streamproto.StreamEnd
}

// Identity describes the node to the masters.
type Identity struct {
	ID, Name  string
	ClusterID string
	// Advertise is the node's address at startup. If empty, the agent reports the local address of its connection to
	// the master. See Agent.SetAddress.
	Advertise string
	// GossipPort and APIPort are the node's listening ports. APIPort is 0 on a sub.
	GossipPort, APIPort int
	Version             string
	MachineID           string
	// Instance is a random ID of this daemon run.
	Instance string
	DataDir  string
	Platform topology.Platform
	// Key is the node's public key in PKIX DER form.
	Key []byte
	// TunnelKey is the node's WireGuard public key. It is empty if the node is not part of the cluster network.
	TunnelKey []byte
}

// complete fills in the defaults.
func (o *Options) complete() {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.Clock = cmp.Or(o.Clock, runner.MachineClock())
	o.DeviceDir = cmp.Or(o.DeviceDir, "/dev")
}

// Node is the agent's interface to the rest of the daemon. Only Apply, SaveEpoch, CheckAddress and Drain may block.
type Node interface {
	// Apply applies a plan. On error, the previous plan stays in effect.
	Apply(p workload.Plan) error
	// SaveEpoch saves a newer epoch before the agent adopts it. On error, the agent adopts it anyway and retries with
	// each heartbeat.
	SaveEpoch(e workload.Epoch) error
	// SetView, SetKeyring and Removed forward notices from the masters.
	SetView(v workload.View)
	SetKeyring(k workload.Keyring)
	Removed(reason string)
	// SetNewestPlan receives the latest plan revision that the masters have for any other node.
	SetNewestPlan(revision int64)
	// SetContainers receives all of the node's containers whenever one changes.
	SetContainers(all []workload.Container)
	// OnEvent receives node-level events, such as mode changes and Podman going down.
	OnEvent(kind, message string)
	// ObserveTime receives the master's time.
	ObserveTime(t time.Time)
	// HeldBackup returns the backup that the node holds for the masters, or nil. KeepBackup requests that the node
	// fetch and hold the backup of a store revision.
	HeldBackup() *backuprecord.Held
	KeepBackup(revision int64)
	// Subnets returns the subnets that the node is in or has a route to. LANs returns those with a working link.
	// HeldAddresses returns the cluster addresses assigned to the node.
	Subnets() []string
	LANs() []string
	HeldAddresses() []string
	// CheckAddress returns an error if address is outside the node's LAN or already in use.
	CheckAddress(ctx context.Context, address string) error
	// Drain blocks until traffic is routed away from an instance that is about to stop.
	Drain(ctx context.Context, i workload.Instance)
}
