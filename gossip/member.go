package gossip

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/memberlist"
)

// State is a member's state in this node's view.
type State int

const (
	// Alive means that the member has not been declared dead. It includes memberlist's suspect state, for which there
	// is no callback.
	Alive State = iota + 1
	// Lost means that memberlist declared the member dead. Confirm it with [Mesh.Reach].
	Lost
	// Left means that the member left gracefully.
	Left
)

func (s State) String() string {
	return cmp.Or(map[State]string{Alive: "alive", Lost: "lost", Left: "left"}[s], "unknown")
}

// Member is another node as this one sees it.
type Member struct {
	ID    string
	Addr  netip.AddrPort // gossip address
	Meta  Meta           // zero if the meta could not be decoded
	State State
	// Since is when State last changed, by the local monotonic clock.
	Since time.Time
}

// Kind is the type of an Event.
type Kind int

const (
	// Joined means that the member became alive or restarted with a new Meta.Instance.
	Joined Kind = iota + 1
	// Updated means that the member's meta or address changed without a restart.
	Updated
	// Died means that memberlist declared the member dead and its state is Lost. Confirm with [Mesh.Reach] before
	// acting.
	Died
	// Departed means that the member left gracefully and its state is Left. It may follow a premature Died.
	Departed
	// Conflict means that two machines replied to pings for the same ID. Event.Member is the one in the view, and
	// Event.Other is the address of the second.
	Conflict
	// Silent means that the member stopped sending beats and did not reply to its watcher. Its state is still Alive,
	// because memberlist takes seconds longer to notice. The event repeats while the silence lasts. It is delivered on
	// the observers ([Mesh.SetObservers]), or on all nodes if the member is an observer. Confirm with [Mesh.Reach]
	// before acting.
	Silent
	// Rewired means that the result of [Mesh.Links] changed. Event.Member is empty.
	Rewired
	// Asked means that another node pinged this node because it seemed silent or lost. For a disconnected node, this is
	// a hint that the network works again. Event.Member is empty.
	Asked
)

func (k Kind) String() string {
	names := map[Kind]string{
		Joined: "joined", Updated: "updated", Died: "lost", Departed: "left",
		Conflict: "conflict", Silent: "silent", Rewired: "rewired", Asked: "asked",
	}
	return cmp.Or(names[k], "unknown")
}

// Event is a membership change. Member is the state after the change.
type Event struct {
	Kind   Kind
	Member Member
	// Other is the second address of a Conflict.
	Other netip.AddrPort
	// By is the node that found the member Silent, or [Unwatched].
	By string
	// Snapshot marks an event that describes the initial state when Follow was called.
	Snapshot bool
}

// MaxMeta is the maximum size of an encoded [Meta] in bytes. memberlist panics above this limit.
const MaxMeta = memberlist.MetaMaxSize

const (
	metaVersion = 1
	maxRole     = 32
	maxVersion  = 64
	maxInstance = 32
	maxProfile  = 16
	// maxBroken is the maximum number of broken links that a node advertises. It advertises fewer if they would exceed
	// MaxMeta.
	maxBroken = 16
)

// Meta is the metadata that a node advertises. It must stay small, because every announcement of the node carries it.
type Meta struct {
	// Role is the node's topology.Role, at most 32 bytes.
	Role string `json:"r,omitempty"`
	// API is the address of the node's API, or the zero value if it has none.
	API netip.AddrPort `json:"a,omitzero"`
	// Version is the version of the node's binary, at most 64 bytes.
	Version string `json:"p,omitempty"`
	// Instance is a random ID for each process start, at most 32 bytes. It reveals even a very fast restart.
	Instance string `json:"i,omitempty"`
	// Profile is the node's link type, which determines its failure timeout. The mesh sets it from Options.
	Profile Profile `json:"l,omitempty"`
	// Epoch is the latest cluster epoch known to the node, or 0 if not reported. It is only a hint, because any holder
	// of the mesh's keys can forge it.
	Epoch uint64 `json:"e,omitempty"`
	// Plan is the revision of the node's applied plan, or 0 if not reported.
	Plan int64 `json:"n,omitempty"`
}

// wireMeta is version 1 of the encoding: JSON with one-letter keys. Keys are only ever added, and readers ignore
// unknown keys.
type wireMeta struct {
	Format int `json:"v"`
	Meta
	Broken []string `json:"b,omitempty"` // IDs of the live members that the node cannot reach
}

// Encode returns the wire form, which is at most [MaxMeta] bytes.
func (m Meta) Encode() ([]byte, error) { return m.encode(nil) }

// encode returns the wire form with as many of the broken links as fit.
func (m Meta) encode(broken []string) ([]byte, error) {
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("encode gossip meta: %w", err)
	}
	for broken = broken[:min(len(broken), maxBroken)]; ; broken = broken[:len(broken)-1] {
		b, err := json.Marshal(wireMeta{Format: metaVersion, Meta: m, Broken: broken})
		switch {
		case err != nil:
			return nil, fmt.Errorf("encode gossip meta: %w", err)
		case len(b) <= MaxMeta:
			return b, nil
		case len(broken) == 0:
			return nil, fmt.Errorf("encode gossip meta: %w size %d: the limit is %d bytes", ErrInvalid, len(b), MaxMeta)
		}
	}
}

func (m Meta) check() error {
	for _, f := range []struct {
		name, value string
		limit       int
	}{{"Role", m.Role, maxRole}, {"Version", m.Version, maxVersion}, {"Instance", m.Instance, maxInstance},
		{"Profile", string(m.Profile), maxProfile}} {
		if len(f.value) > f.limit {
			return fmt.Errorf("%s: %w length %d: the limit is %d bytes", f.name, ErrInvalid, len(f.value), f.limit)
		}
		if !utf8.ValidString(f.value) {
			return fmt.Errorf("%s: %w: not UTF-8", f.name, ErrInvalid)
		}
	}
	if m.API.Addr().Zone() != "" {
		return fmt.Errorf("API: %w: address must not have an IPv6 zone", ErrInvalid)
	}
	return nil
}

// decodeMeta parses the wire form of this or a later version, ignoring unknown fields. It also returns the broken
// links, sorted.
func decodeMeta(b []byte) (Meta, []string, error) {
	if len(b) > MaxMeta {
		return Meta{}, nil, fmt.Errorf("decode gossip meta: %w size %d: the limit is %d bytes",
			ErrInvalid, len(b), MaxMeta)
	}
	var w wireMeta
	if err := json.Unmarshal(b, &w); err != nil {
		return Meta{}, nil, fmt.Errorf("decode gossip meta: %w: %w", ErrInvalid, err)
	}
	if w.Format < 1 {
		return Meta{}, nil, fmt.Errorf("decode gossip meta: %w: format %d", ErrInvalid, w.Format)
	}
	if err := w.check(); err != nil {
		return Meta{}, nil, fmt.Errorf("decode gossip meta: %w", err)
	}
	broken := slices.DeleteFunc(w.Broken, func(id string) bool { return checkID(id) != nil })
	slices.Sort(broken)
	return w.Meta, broken[:min(len(broken), maxBroken)], nil
}

// NewInstance returns a random instance ID of 16 hex digits.
func NewInstance() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}
