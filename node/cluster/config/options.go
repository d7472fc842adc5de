package config

import (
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

// Defaults of Options.
const (
	DefaultDataDir      = "/var/lib/piccolo"
	DefaultRunDir       = "/run/piccolo"
	DefaultConfigFile   = "/etc/piccolo/piccolo.yaml"
	DefaultPodmanSocket = "/run/podman/podman.sock"
	DefaultAPIPort      = 7443
	DefaultGossipPort   = 7946
	DefaultEtcdPeerPort = 2380
	// SocketName is the local API's socket in the run directory.
	SocketName = "piccolo.sock"
	// TunnelPort is where each node listens for the others' packets of the cluster's network, by UDP.
	TunnelPort = 7947
)

// Options is what every command that touches this machine's node shares.
// Several nodes on one machine differ only by these.
type Options struct {
	// DataDir holds the node's identity, keys and cache, and on a master the
	// store. Mode 0700.
	DataDir string
	// RunDir holds the local API's socket. Mode 0700.
	RunDir string
	// PodmanSocket is the path of Podman's service socket.
	PodmanSocket string
	// PodmanRoot is where Podman keeps images and containers. Default
	// /var/lib/containers/storage.
	PodmanRoot string
	// APIPort, GossipPort and EtcdPeerPort are those of this node.
	APIPort      int
	GossipPort   int
	EtcdPeerPort int
	// RegistryProxy is through which a master asks registries what an image is, as in
	// http.Transport; nil for none.
	RegistryProxy func(*http.Request) (*url.URL, error)
	// Link is the profile by which this node's silence is judged: LinkAuto or
	// one of gossip's. Empty leaves what the node was made with. Another one is
	// kept for the next start.
	Link string
	// NetworkRange is what the cluster's network is to have; the zero value: one is chosen when
	// the first app needs it.
	NetworkRange topology.NetworkRange
	// NoDiscovery: a master does not announce itself on its network, and no node
	// asks it for masters.
	NoDiscovery bool
	// Level is the log level of the plan that the daemon obeys.
	Level *slog.LevelVar
	// Logger of the daemon. Its handler should obey Level, unless this machine has
	// a level of its own.
	Logger *slog.Logger
	// CertificateLifetime of the node certificates that a master signs; 0 is
	// 90 days. Only shorter in tests and demonstrations.
	CertificateLifetime time.Duration
	// KeyringStep is how long each step of a replacement of the gossip keys
	// lasts on a master; 0 is 30 s. Only shorter in tests.
	KeyringStep time.Duration
	// ReplaceAfter stands in the place of the topology's on a master; 0 is the
	// topology's. Only other in tests.
	ReplaceAfter time.Duration
	// SeatLimit is how long a master waits for a new one that does not take its
	// seat; 0 is 10 min. Only other in tests.
	SeatLimit time.Duration
	// PairPatience is how long a master lets two masters vote that are all there
	// are; 0 is 10 s. Only other in tests.
	PairPatience time.Duration
	// Network carries the gossip mesh; the machine's own where nil. Only other
	// in tests.
	Network gossip.Network
	// Streams reach into the containers; Podman's where nil. Only other in tests.
	Streams agent.Streams
	// SnapshotEvery is how often a master looks whether it is to put a snapshot
	// of its store on the local disk. Default 1 h.
	SnapshotEvery time.Duration
	// Version and BuildTime of this binary; BuildTime is the lower bound of
	// every clock reading.
	Version   string
	BuildTime time.Time
	// ReleaseKeys are those that this binary trusts.
	ReleaseKeys []string
	// Wall reads the machine's clock; time.Now where nil. Only other in tests.
	Wall func() time.Time
	// Ready is called once when the node serves, Status whenever what the node
	// does changes (a few words), and Alive regularly while the node's own
	// loops turn: systemd's READY, STATUS and WATCHDOG.
	Ready  func()
	Status func(text string)
	Alive  func()
	// Stopping reports, when the daemon is told to end, whether the whole machine stops. Default: it does.
	Stopping func() bool
	// Guard is the command of a process that calls guard.Main: it ends exclusive
	// containers when the daemon is gone or hangs. Default: there is none.
	Guard []string
	// ReadUpload is the command of a process that calls deploy.Main. Default: the console cannot deploy.
	ReadUpload []string
	// SubConsole has a sub serve the console at APIPort. Default: it opens that port only to pass images on.
	SubConsole bool
	// Tunnel is the command of a process that calls tunnel.Main with the name that follows.
	// Default: this node takes no part in the cluster's network.
	Tunnel []string
	// Start starts a command as a service of its own, outside of the sandbox of the daemon.
	// Default: as its child.
	Start func(name, description string, command []string) error
	// Launch starts a command that reads and writes stream, outside of the sandbox of
	// the daemon. Default: as its child.
	Launch func(command []string, stream *os.File) error
	// BeginUpgrade hands a trial of another program, as JSON, to a process outside of the sandbox of the daemon. Default:
	// this node refuses upgrades.
	BeginUpgrade func(ctx context.Context, trial []byte) error
}

// WithDefaults is o with what was left out filled in.
func (o Options) WithDefaults() Options {
	set := func(field *string, value string) {
		if *field == "" {
			*field = value
		}
	}
	set(&o.DataDir, DefaultDataDir)
	set(&o.RunDir, DefaultRunDir)
	set(&o.PodmanSocket, DefaultPodmanSocket)
	set(&o.PodmanRoot, "/var/lib/containers/storage")
	port := func(field *int, value int) {
		if *field == 0 {
			*field = value
		}
	}
	port(&o.APIPort, DefaultAPIPort)
	port(&o.GossipPort, DefaultGossipPort)
	port(&o.EtcdPeerPort, DefaultEtcdPeerPort)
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
	if o.Version == "" {
		o.Version = "dev"
	}
	return o
}

// Validate names the field that is wrong.
func (o Options) Validate() error {
	for _, d := range []struct{ name, path string }{{"data-dir", o.DataDir}, {"run-dir", o.RunDir}, {"podman-socket", o.PodmanSocket}} {
		if d.path != "" && !filepath.IsAbs(d.path) {
			return fmt.Errorf("%s %q is not an absolute path", d.name, d.path)
		}
	}
	for _, p := range []struct {
		name string
		port int
	}{{"api-port", o.APIPort}, {"gossip-port", o.GossipPort}, {"etcd-peer-port", o.EtcdPeerPort}} {
		if p.port < 0 || p.port > 65535 {
			return fmt.Errorf("%s %d is not a port: use 1 to 65535", p.name, p.port)
		}
	}
	if _, err := LinkProfile(o.Link); err != nil {
		return fmt.Errorf("link: %w", err)
	}
	return nil
}

// LinkAuto has a node's link found out: wifi where the interface that carries
// its address is wireless, lan otherwise.
const LinkAuto = "auto"

// LinkProfile is the profile that a link's name stands for; empty where it is
// to be found out.
func LinkProfile(name string) (gossip.Profile, error) {
	if name == "" || name == LinkAuto {
		return "", nil
	}
	p, err := gossip.ParseProfile(name)
	if err != nil {
		return "", fmt.Errorf("%w; %s finds it out", err, LinkAuto)
	}
	return p, nil
}

// Socket is the path of the local API.
func (o Options) Socket() string { return filepath.Join(o.WithDefaults().RunDir, SocketName) }
