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

// maxID is the maximum length of a node ID in bytes. Every packet about a node carries its ID.
const maxID = 128

// ErrInvalid marks an invalid option, key, meta or address. The error text names the field.
var ErrInvalid = errors.New("invalid")

// Options configures a [Mesh]. ID, Bind and Keyring are required.
type Options struct {
	// ID is the node's unique ID: 1 to 128 bytes of printable ASCII, without spaces or slashes.
	ID string
	// Bind is the TCP and UDP listen address. Port 0 selects a port that is free for both.
	Bind netip.AddrPort
	// Advertise is the address that other nodes dial. It defaults to Bind, and is required if Bind is unspecified
	// (0.0.0.0 or ::), because guessing an interface is unreliable. Port 0 means the bound port.
	Advertise netip.AddrPort
	// Keyring encrypts all traffic with AES-256-GCM. There is no plaintext mode.
	Keyring Keyring
	// Profile is the node's link type. It defaults to [ProfileWiFi] if Advertise is on a wireless interface, and to
	// [ProfileLAN] otherwise.
	Profile Profile
	// Meta is the node's metadata. An empty Instance is replaced by a random one, and Profile by Options.Profile.
	Meta Meta
	// Peers are the initial member addresses, as in [Mesh.SetPeers].
	Peers []netip.AddrPort
	// Hear receives the payloads that other members send with [Mesh.Tell]. It must not block. By default they are
	// dropped.
	Hear func(payload []byte)
	// Logger receives the logs of this package and of memberlist. By default they are discarded.
	Logger *slog.Logger
	// Network carries packets and streams. It defaults to the host's UDP and TCP.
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
		return fmt.Errorf("gossip options: Advertise: %w: required because Bind %s is a wildcard address; "+
			"set it to the address at which other nodes reach this node", ErrInvalid, o.Bind)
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
		return fmt.Errorf("%w: must be 1 to %d bytes", ErrInvalid, maxID)
	}
	for i := range len(id) {
		// A slash would split memberlist's "name/address" form.
		if c := id[i]; c <= ' ' || c > '~' || c == '/' {
			return fmt.Errorf("%w: must be printable ASCII without spaces or slashes", ErrInvalid)
		}
	}
	return nil
}

func checkAddr(a netip.AddrPort, zeroPort bool) error {
	switch {
	case !a.IsValid():
		return fmt.Errorf("%w: an IP address and port is required", ErrInvalid)
	case a.Addr().Zone() != "":
		return fmt.Errorf("%w: address must not have an IPv6 zone", ErrInvalid)
	case a.Addr().IsMulticast():
		return fmt.Errorf("%w: must not be a multicast address", ErrInvalid)
	case a.Port() == 0 && !zeroPort:
		return fmt.Errorf("%w: a port is required", ErrInvalid)
	}
	return nil
}

// maxPeers limits SetPeers. A cluster has at most tens of nodes.
const maxPeers = 256

func checkPeers(peers []netip.AddrPort) error {
	if len(peers) > maxPeers {
		return fmt.Errorf("%w number of addresses (%d): the limit is %d", ErrInvalid, len(peers), maxPeers)
	}
	for _, p := range peers {
		if err := checkAddr(p, false); err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		if p.Addr().IsUnspecified() {
			return fmt.Errorf("%s: %w: cannot dial a wildcard address", p, ErrInvalid)
		}
	}
	return nil
}

// plain unmaps an IPv4-mapped IPv6 address, so that equal addresses compare equal.
func plain(a netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// Profile describes the quality of a node's network link, and so determines its failure timeouts. It is advertised in
// the node's [Meta]. A link between two nodes uses the slower of their profiles.
type Profile string

const (
	// ProfileLAN is for Ethernet and good Wi-Fi. It confirms a failure within 1s and tolerates stalls of 300ms.
	ProfileLAN Profile = "lan"
	// ProfileWiFi is for links that stall for up to 1.5s. It detects a failure within 3s.
	ProfileWiFi Profile = "wifi"
	// ProfileWAN is for metered links between sites, with round trips of up to 500ms. It detects a failure within 10s.
	ProfileWAN Profile = "wan"
)

// tuning holds the parameters of a profile, for both memberlist and this package.
type tuning struct {
	probe       time.Duration // probe interval, and the time limit of one probe
	timeout     time.Duration // timeout for a direct ack before probing indirectly
	suspicion   int           // a suspect has suspicion × max(1, log10 n) × probe to refute
	suspicionTo int           // multiplier for that time while no other node confirms (suspicion > 2 only)
	gossip      time.Duration // gossip interval
	stream      time.Duration // timeout for one TCP exchange
	packet      int           // maximum bytes per UDP packet
	beat        time.Duration // beat interval
	idleBeat    time.Duration // beat interval on a metered link while idle; 0 if not metered
	silence     time.Duration // time without a beat or reply until a watcher reports Silent
	reach       time.Duration // timeout for Reach
}

// tuning returns the parameters of p. DESIGN.md has the measurements behind them.
func (p Profile) tuning() tuning {
	t := tuning{suspicion: 3, suspicionTo: 2, gossip: 500 * time.Millisecond, packet: 1400}
	switch p {
	case ProfileWiFi:
		t.probe = 1500 * time.Millisecond
		t.timeout = 500 * time.Millisecond
		t.stream = 3 * time.Second
		t.beat = 500 * time.Millisecond
		t.silence = 2200 * time.Millisecond
		t.reach = 600 * time.Millisecond
	case ProfileWAN:
		t.probe = 2 * time.Second
		t.timeout = 800 * time.Millisecond
		t.stream = 8 * time.Second
		t.packet = 1200
		t.beat = 1500 * time.Millisecond
		t.silence = 6 * time.Second
		t.reach = 2 * time.Second
		t.idleBeat = 3750 * time.Millisecond
	default:
		t.probe = time.Second
		t.timeout = 200 * time.Millisecond
		t.stream = 2 * time.Second
		t.beat = 160 * time.Millisecond
		t.silence = 510 * time.Millisecond
		t.reach = 300 * time.Millisecond
	}
	return t
}

// AnswerTime returns how long a live node may take to reply over a link with this profile. An empty profile is treated
// as the slowest.
func (p Profile) AnswerTime() time.Duration { return cmp.Or(p, ProfileWAN).tuning().reach }

// metered reports whether the link is assumed to be billed by volume.
func (t tuning) metered() bool { return t.idleBeat > 0 }

// suspecting returns the longest time that memberlist suspects a node before declaring it dead.
func (t tuning) suspecting() time.Duration {
	return time.Duration(t.suspicion*t.suspicionTo+maxAwareness) * t.probe
}

// reaching returns the retry policy for Reach.
func (t tuning) reaching() retryPolicy {
	return retryPolicy{every: t.reach / reachTries, span: t.reach}
}

// ParseProfile validates a profile name. The error lists the valid names.
func ParseProfile(s string) (Profile, error) {
	switch p := Profile(s); p {
	case ProfileLAN, ProfileWiFi, ProfileWAN:
		return p, nil
	}
	return "", fmt.Errorf("%w profile %q: must be %s, %s or %s", ErrInvalid, s,
		ProfileLAN, ProfileWiFi, ProfileWAN)
}

const (
	// maxAwareness limits how much memberlist slows its probes when its local health is poor. With the default of 8, a
	// lossy link would delay detection by many seconds. A lower value is safe because callers confirm with Reach.
	maxAwareness = 3
	// retransmit is memberlist's retransmit multiplier. With the default of 4, a node misses an update with probability
	// e⁻⁸ in a cluster of ten and e⁻⁴ in a cluster of five. A missed refutation causes a false Died event.
	retransmit = 8
	// deadKept is how long memberlist remembers dead nodes and keeps gossiping to them.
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
	// A node is identified by its key, so a dead node may return at any address.
	c.DeadNodeReclaimTime = time.Millisecond
	// Messages are tens of bytes and encrypted; LZW costs CPU and saves nothing.
	c.EnableCompression = false
	return c
}
