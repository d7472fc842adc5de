package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

// maxID bounds a node id in bytes: it travels in every packet about the node.
const maxID = 128

// ErrInvalid marks an option, key, meta or address that cannot be used; the text names the field.
var ErrInvalid = errors.New("invalid")

// Options says what a [Mesh] is to be. ID, Bind and Keyring are required.
type Options struct {
	// ID is the node's id, unique in the cluster: 1 to 128 bytes of printable ASCII without space and slash.
	ID string
	// Bind is where the mesh listens, on TCP and UDP. Port 0 takes a free port that serves both.
	Bind netip.AddrPort
	// Advertise is the address that the others dial. The default is Bind; it is required where Bind is
	// unspecified (0.0.0.0, ::), because guessing an interface is how clusters get lost. Port 0 means the bound port.
	Advertise netip.AddrPort
	// Keyring encrypts everything (AES-256-GCM). Its primary key is required: there is no plain-text mesh.
	Keyring Keyring
	// Profile names the node's link. The default is [ProfileWiFi] where the interface that carries Advertise is
	// wireless, otherwise [ProfileLAN].
	Profile Profile
	// Meta is what the node says of itself. A zero Instance is replaced by a random one; Profile by the one above.
	Meta Meta
	// Peers are the first known addresses, as in [Mesh.SetPeers].
	Peers []netip.AddrPort
	// Hear is given what another member sent with [Mesh.Tell]. It must not block. The default drops it.
	Hear func(word []byte)
	// Logger receives memberlist's lines too. The default discards.
	Logger *slog.Logger
	// Network is what packets and streams travel on. The default is the machine's UDP and TCP.
	Network Network
}

func (o *Options) validate() error {
	if err := checkID(o.ID); err != nil {
		return fmt.Errorf("gossip options: ID %q: %w", o.ID, err)
	}
	if err := checkAddr(o.Bind, true); err != nil {
		return fmt.Errorf("gossip options: Bind %s: %w", o.Bind, err)
	}
	o.Advertise = cmp.Or(o.Advertise, o.Bind)
	if err := checkAddr(o.Advertise, true); err != nil {
		return fmt.Errorf("gossip options: Advertise %s: %w", o.Advertise, err)
	}
	if o.Advertise.Addr().IsUnspecified() {
		return fmt.Errorf("gossip options: Advertise: %w: needed because Bind %s is not one address; "+
			"give the address that the other nodes reach this one at", ErrInvalid, o.Bind)
	}
	if err := o.Keyring.Validate(); err != nil {
		return fmt.Errorf("gossip options: Keyring: %w", err)
	}
	o.Network = cmp.Or[Network](o.Network, systemNetwork{})
	if o.Profile == "" {
		o.Profile = ProfileLAN
		if o.Network.Interface(plain(o.Advertise).Addr()).Wireless {
			o.Profile = ProfileWiFi
		}
	}
	if _, err := ParseProfile(string(o.Profile)); err != nil {
		return fmt.Errorf("gossip options: Profile: %w", err)
	}
	o.Meta.Profile = o.Profile
	if o.Meta.Instance == "" {
		o.Meta.Instance = NewInstance()
	}
	if _, err := o.Meta.Encode(); err != nil {
		return fmt.Errorf("gossip options: Meta: %w", err)
	}
	if err := checkPeers(o.Peers); err != nil {
		return fmt.Errorf("gossip options: Peers: %w", err)
	}
	if o.Hear == nil {
		o.Hear = func([]byte) {}
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	return nil
}

func checkID(id string) error {
	if id == "" || len(id) > maxID {
		return fmt.Errorf("%w: must have 1 to %d bytes", ErrInvalid, maxID)
	}
	for i := range len(id) {
		// A slash would split memberlist's "name/address" form.
		if c := id[i]; c <= ' ' || c > '~' || c == '/' {
			return fmt.Errorf("%w: only printable ASCII without space and slash", ErrInvalid)
		}
	}
	return nil
}

func checkAddr(a netip.AddrPort, zeroPort bool) error {
	switch {
	case !a.IsValid():
		return fmt.Errorf("%w: an IP address and port is required", ErrInvalid)
	case a.Addr().Zone() != "":
		return fmt.Errorf("%w: an address with a zone means nothing on another machine; use one without", ErrInvalid)
	case a.Addr().IsMulticast():
		return fmt.Errorf("%w: a multicast address", ErrInvalid)
	case a.Port() == 0 && !zeroPort:
		return fmt.Errorf("%w: a port is required", ErrInvalid)
	}
	return nil
}

// maxPeers bounds SetPeers; a cluster has at most tens of nodes.
const maxPeers = 256

func checkPeers(peers []netip.AddrPort) error {
	if len(peers) > maxPeers {
		return fmt.Errorf("%w: %d addresses, at most %d", ErrInvalid, len(peers), maxPeers)
	}
	for _, p := range peers {
		if err := checkAddr(p, false); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		if p.Addr().IsUnspecified() {
			return fmt.Errorf("%s: %w: not an address that can be dialled", p, ErrInvalid)
		}
	}
	return nil
}

// plain removes the IPv4-in-IPv6 form, so that one address has one value.
func plain(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// Profile names a link: how good the network is that a node hangs on, and so how soon its silence means anything. It
// travels in the node's [Meta]. A link is judged by its worse end's.
type Profile string

const (
	// ProfileLAN is for cable and good Wi-Fi: a loss is known and confirmed within a second; a stall of 300 ms is none.
	ProfileLAN Profile = "lan"
	// ProfileWiFi is for links that stall for up to 1.5 s: a loss is known within 3 s.
	ProfileWiFi Profile = "wifi"
	// ProfileWAN is for round trips of up to 500 ms between sites, paid by volume: a loss is known within 10 s.
	ProfileWAN Profile = "wan"
)

// tuning is one row of the table: memberlist's knobs and our own.
type tuning struct {
	probe       time.Duration // between two probes of this node; also how long one probe may take
	timeout     time.Duration // wait for a direct ack, after which others are asked to try
	suspicion   int           // a suspect has suspicion × max(1, log10 n) × probe to refute
	suspicionTo int           // upper bound of that, as a multiple, while nobody confirms (suspicion > 2 only)
	gossip      time.Duration // between two rounds of spreading news
	stream      time.Duration // limit of one TCP exchange
	packet      int           // bytes per UDP packet
	beat        time.Duration // between two beats to the watchers
	idleBeat    time.Duration // the same while the mesh is idle, on a link that is paid by volume; else 0
	silence     time.Duration // without a beat or an answer, after which a watcher tells Silent
	reach       time.Duration // of one Reach
}

// DESIGN.md beside this file has the measurements behind the numbers.
func (p Profile) tuning() tuning {
	t := tuning{suspicion: 3, suspicionTo: 2, gossip: 500 * time.Millisecond, packet: 1400}
	switch p {
	case ProfileWiFi:
		t.probe, t.timeout, t.stream = 1500*time.Millisecond, 500*time.Millisecond, 3*time.Second
		t.beat, t.silence, t.reach = 500*time.Millisecond, 2200*time.Millisecond, 600*time.Millisecond
	case ProfileWAN:
		t.probe, t.timeout, t.stream, t.packet = 2*time.Second, 800*time.Millisecond, 8*time.Second, 1200
		t.beat, t.silence, t.reach = 1500*time.Millisecond, 6*time.Second, 2*time.Second
		t.idleBeat = 3750 * time.Millisecond
	default:
		t.probe, t.timeout, t.stream = time.Second, 200*time.Millisecond, 2*time.Second
		t.beat, t.silence, t.reach = 160*time.Millisecond, 510*time.Millisecond, 300*time.Millisecond
	}
	return t
}

// AnswerTime is how long a living node may take to answer over such a link. An unknown one may be the slowest.
func (p Profile) AnswerTime() time.Duration { return cmp.Or(p, ProfileWAN).tuning().reach }

// metered reports whether the link is taken to be paid by volume.
func (t tuning) metered() bool { return t.idleBeat > 0 }

// suspecting is how long a node may be suspect to memberlist before it is held for dead.
func (t tuning) suspecting() time.Duration {
	return time.Duration(t.suspicion*t.suspicionTo+maxAwareness) * t.probe
}

// reaching is how one Reach asks.
func (t tuning) reaching() asking { return asking{t.reach / reachTries, t.reach} }

// ParseProfile checks a name that came from outside. The error lists what there is.
func ParseProfile(s string) (Profile, error) {
	switch p := Profile(s); p {
	case ProfileLAN, ProfileWiFi, ProfileWAN:
		return p, nil
	}
	return "", fmt.Errorf("%w: no profile %q: there are %s, %s and %s", ErrInvalid, s,
		ProfileLAN, ProfileWiFi, ProfileWAN)
}

const (
	// maxAwareness bounds how far memberlist slows its probes down while it doubts itself. Its default of 8 would
	// let a lossy link stretch detection to many seconds; callers confirm with Reach, so less doubt is enough.
	maxAwareness = 3
	// retransmit is how often each node passes news on, times a logarithm. At memberlist's default of 4 each node of ten
	// misses a piece of news with a probability of e⁻⁸, and of five e⁻⁴: a refutation that is missed is a false death.
	retransmit = 8
	// deadKept is how long memberlist keeps gossiping to the dead, and remembers them.
	deadKept = 30 * time.Second
)

func (t tuning) config() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.ProbeInterval = t.probe
	c.ProbeTimeout = t.timeout
	c.SuspicionMult = t.suspicion
	c.RetransmitMult = retransmit
	c.SuspicionMaxTimeoutMult = t.suspicionTo
	c.GossipInterval = t.gossip
	c.GossipToTheDeadTime = deadKept
	c.PushPullInterval = 0 // see Mesh.pushPull
	c.TCPTimeout = t.stream
	c.UDPBufferSize = t.packet
	c.AwarenessMaxMultiplier = maxAwareness
	// A node is its key, never its address: once it is dead here it may come back from anywhere.
	c.DeadNodeReclaimTime = time.Millisecond
	// Messages are tens of bytes and encrypted; LZW costs CPU and saves nothing.
	c.EnableCompression = false
	return c
}
