package config

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/topology"
)

// Default values for Options.
const (
	DefaultDataDir      = "/var/lib/piccolo"
	DefaultRunDir       = "/run/piccolo"
	DefaultConfigFile   = "/etc/piccolo/piccolo.yaml"
	DefaultPodmanSocket = "/run/podman/podman.sock"
	DefaultAPIPort      = 7443
	DefaultGossipPort   = 7946
	DefaultEtcdPeerPort = 2380
	// SocketName is the name of the local API socket in the run directory.
	SocketName = "piccolo.sock"
	// TunnelPort is the UDP port on which each node receives cluster network traffic.
	TunnelPort = 7947
	// DiskPort is the TCP port on which a node with protected volumes receives their writes.
	DiskPort = 7948
)

// Options holds the settings shared by all commands that access the local node. Nodes on the same machine differ only
// in these settings.
type Options struct {
	// DataDir holds the node's identity, keys and cache and, on a master, the store. Its mode is 0700.
	DataDir string
	// RunDir holds the local API socket. Its mode is 0700.
	RunDir string
	// PodmanSocket is the path of Podman's service socket.
	PodmanSocket string
	// PodmanRoot is Podman's storage directory. It defaults to /var/lib/containers/storage.
	PodmanRoot string
	// APIPort, GossipPort and EtcdPeerPort are the ports this node listens on.
	APIPort      int
	GossipPort   int
	EtcdPeerPort int
	// RegistryProxy selects the proxy a master uses to resolve images at registries, as in http.Transport. Nil means no
	// proxy.
	RegistryProxy func(*http.Request) (*url.URL, error)
	// Link is the failure detection profile for this node: LinkAuto or a gossip profile. If empty, the saved profile is
	// used; otherwise the value is saved for later starts.
	Link string
	// NetworkRange is the address range of the cluster network. If zero, a range is chosen when the first app needs it.
	NetworkRange topology.NetworkRange
	// NoDiscovery disables mDNS announcements of masters and mDNS queries for them.
	NoDiscovery bool
	// Level is the log level set by the applied plan.
	Level *slog.LevelVar
	// Logger is the daemon's logger. Its handler should use Level unless the machine overrides the log level.
	Logger *slog.Logger
	// CertificateLifetime is the lifetime of the node certificates a master signs. It defaults to 90 days; only tests
	// and demos shorten it.
	CertificateLifetime time.Duration
	// KeyringStep is the duration of each step of a gossip key rotation. It defaults to 30s; only tests shorten it.
	KeyringStep time.Duration
	// ReplaceAfter, if nonzero, overrides the topology's setting on a master. For tests only.
	ReplaceAfter time.Duration
	// SeatLimit is how long a master waits for a new master to join the store. It defaults to 10m; only tests change
	// it.
	SeatLimit time.Duration
	// PairPatience is how long both masters of a two-master cluster may remain voters. It defaults to 10s; only tests
	// change it.
	PairPatience time.Duration
	// Network, if not nil, replaces the machine's network for gossip. For tests only.
	Network gossip.Network
	// Streams, if not nil, replaces Podman's container streams. For tests only.
	Streams agent.Streams
	// PodmanFS, if set, replaces / as the root of the file system in which Podman's files are watched and its
	// containers' sockets are read. For tests only.
	PodmanFS string
	// LocalUser is a user ID that the local socket treats as root. For tests only.
	LocalUser uint32
	// SnapshotEvery is how often a master checks whether to save a store snapshot to its disk. It defaults to 1h.
	SnapshotEvery time.Duration
	// Version and BuildTime describe this binary. BuildTime is the lower bound of every clock reading.
	Version   string
	BuildTime time.Time
	// ReleaseKeys are the release signing keys that this binary trusts.
	ReleaseKeys []string
	// Wall, if not nil, replaces time.Now. For tests only.
	Wall func() time.Time
	// Ready, Status and Alive correspond to systemd's READY, STATUS and WATCHDOG. Ready is called once the node is
	// serving, Status with a short text when its activity changes, and Alive periodically while its loops make
	// progress.
	Ready  func()
	Status func(text string)
	Alive  func()
	// Stopping reports, during daemon shutdown, whether the whole machine is shutting down. If nil, that is assumed.
	Stopping func() bool
	// Guard is the command that runs fencer.Main, which stops exclusive containers if the daemon dies or hangs. If
	// empty, no such process runs.
	Guard []string
	// ReadUpload is the command that runs deploy.Main. If empty, the console cannot deploy.
	ReadUpload []string
	// SubConsole makes a sub serve the console on APIPort. Otherwise a sub opens that port only to share images.
	SubConsole bool
	// Tunnel is the command that runs tunnel.Main; the name is appended to it. If empty, the node does not join the
	// cluster network.
	Tunnel []string
	// Start runs a command as a separate service outside the daemon's sandbox. If nil, the command runs as a child
	// process.
	Start func(name, description string, command []string) error
	// Launch runs a command connected to stream outside the daemon's sandbox. If nil, the command runs as a child
	// process.
	Launch func(command []string, stream *os.File) error
	// BeginUpgrade passes a JSON-encoded trial of a new binary to a process outside the daemon's sandbox. If nil, the
	// node refuses upgrades.
	BeginUpgrade func(ctx context.Context, trial []byte) error
}

// WithDefaults returns o with unset fields set to their defaults.
func (o Options) WithDefaults() Options {
	o.DataDir = cmp.Or(o.DataDir, DefaultDataDir)
	o.RunDir = cmp.Or(o.RunDir, DefaultRunDir)
	o.PodmanSocket = cmp.Or(o.PodmanSocket, DefaultPodmanSocket)
	o.PodmanRoot = cmp.Or(o.PodmanRoot, "/var/lib/containers/storage")
	o.APIPort = cmp.Or(o.APIPort, DefaultAPIPort)
	o.GossipPort = cmp.Or(o.GossipPort, DefaultGossipPort)
	o.EtcdPeerPort = cmp.Or(o.EtcdPeerPort, DefaultEtcdPeerPort)
	o.Version = cmp.Or(o.Version, "dev")
	if o.Level == nil {
		o.Level = new(slog.LevelVar)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Ready == nil {
		o.Ready = func() {}
	}
	if o.Status == nil {
		o.Status = func(string) {}
	}
	if o.Alive == nil {
		o.Alive = func() {}
	}
	return o
}

// Validate returns an error that names the first invalid field.
func (o Options) Validate() error {
	for _, d := range []struct{ name, path string }{
		{"data-dir", o.DataDir},
		{"run-dir", o.RunDir},
		{"podman-socket", o.PodmanSocket},
	} {
		if d.path != "" && !filepath.IsAbs(d.path) {
			return fmt.Errorf("%s %q is not an absolute path", d.name, d.path)
		}
	}
	for _, p := range []struct {
		name string
		port int
	}{{"api-port", o.APIPort}, {"gossip-port", o.GossipPort}, {"etcd-peer-port", o.EtcdPeerPort}} {
		if p.port < 0 || p.port > 65535 {
			return fmt.Errorf("invalid %s %d: must be between 1 and 65535", p.name, p.port)
		}
	}
	if _, err := LinkProfile(o.Link); err != nil {
		return fmt.Errorf("link: %w", err)
	}
	return nil
}

// LinkAuto detects the link profile: wifi if the node's address is on a wireless interface, otherwise lan.
const LinkAuto = "auto"

// LinkProfile parses a link name. It returns an empty profile if the link is to be detected.
func LinkProfile(name string) (gossip.Profile, error) {
	if name == "" || name == LinkAuto {
		return "", nil
	}
	p, err := gossip.ParseProfile(name)
	if err != nil {
		return "", fmt.Errorf("%w; use %s to detect it", err, LinkAuto)
	}
	return p, nil
}

// Socket returns the path of the local API socket.
func (o Options) Socket() string { return filepath.Join(o.WithDefaults().RunDir, SocketName) }
