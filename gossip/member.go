package gossip

import (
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

// State is what the mesh currently believes of a member.
type State int

const (
	// Alive: probes are answered, or it hasn't been told otherwise yet. memberlist's *suspect* is Alive here: it
	// has no callback for it.
	Alive State = iota + 1
	// Lost: declared dead. A suspicion, to be confirmed with [Mesh.Reach].
	Lost
	// Left: it said goodbye.
	Left
)

func (s State) String() string {
	switch s {
	case Alive:
		return "alive"
	case Lost:
		return "lost"
	case Left:
		return "left"
	}
	return "unknown"
}

// Member is another node as this one sees it.
type Member struct {
	ID    string
	Addr  netip.AddrPort // gossip address
	Meta  Meta           // zero where the node's meta could not be read
	State State
	// Since is when State began, with this machine's monotonic clock.
	Since time.Time
}

// Kind says what happened to a member.
type Kind int

const (
	// Joined: the member is alive and either wasn't before or is another process now (its Meta.Instance differs).
	Joined Kind = iota + 1
	// Updated: the member's meta changed, its process is the same.
	Updated
	// Died: memberlist declared the member dead; its state is Lost. Confirm with [Mesh.Reach] before acting.
	Died
	// Departed: the member said goodbye; its state is Left. It may follow a Died that was told too early.
	Departed
	// Conflict: two machines answer to one id, each was asked and each answered. Member is the one that the mesh
	// holds, Other the address of the second.
	Conflict
	// Silent: the member has stopped beating and has not answered the node that watches it, which memberlist will take
	// seconds to notice. Its state is still Alive. Told to the observers ([Mesh.SetObservers]), and of an observer to
	// everybody, again while it lasts. Confirm with [Mesh.Reach] before acting.
	Silent
	// Rewired: other links are broken than before ([Mesh.Links]). Member is empty.
	Rewired
	// Asked: somebody has asked this node itself whether it is there, because it was silent or held for lost: whoever has
	// no connection may find that there is a way again. Member is empty.
	Asked
)

func (k Kind) String() string {
	switch k {
	case Joined:
		return "joined"
	case Updated:
		return "updated"
	case Died:
		return "lost"
	case Departed:
		return "left"
	case Conflict:
		return "conflict"
	case Silent:
		return "silent"
	case Rewired:
		return "rewired"
	case Asked:
		return "asked"
	}
	return "unknown"
}

// Event is one change. Member is the state after it.
type Event struct {
	Kind   Kind
	Member Member
	// Other is the second address of a Conflict.
	Other netip.AddrPort
	// By is the node that found the member Silent, or [Unwatched].
	By string
	// Snapshot marks what was so already when Follow began.
	Snapshot bool
}

// MaxMeta is the largest encoded [Meta] in bytes: memberlist's own limit, beyond which it panics.
const MaxMeta = memberlist.MetaMaxSize

const (
	metaVersion = 1
	maxRole     = 32
	maxVersion  = 64
	maxInstance = 32
	maxProfile  = 16
	// maxBroken bounds the broken links that a node tells of. Fewer are told where they don't fit into MaxMeta.
	maxBroken = 16
)

// Meta is what a node says of itself to everybody. It travels with every announcement of the node, so it is small.
type Meta struct {
	// Role is the node's role as topology names it, at most 32 bytes.
	Role string `json:"r,omitempty"`
	// API is the address of the node's API; the zero value where it has none.
	API netip.AddrPort `json:"a,omitzero"`
	// Version is the version of the node's program, at most 64 bytes.
	Version string `json:"p,omitempty"`
	// Instance is random for every start of the process, at most 32 bytes: a node that came back with another
	// instance has been restarted, however quick it was.
	Instance string `json:"i,omitempty"`
	// Profile is the node's link, by which the others judge its silence. The mesh sets it from its options.
	Profile Profile `json:"l,omitempty"`
	// Epoch is the newest part of the cluster's history that the node has heard of; 0 where it says nothing. It is a
	// hint: whoever holds the keys of the mesh can say anything.
	Epoch uint64 `json:"e,omitempty"`
	// Plan is the revision of the plan that the node obeys; 0 where it says nothing.
	Plan int64 `json:"n,omitempty"`
}

// wireMeta is version 1 of the encoding: JSON with one-letter keys. Keys are only ever added, so a reader of any
// version takes what it knows and passes over the rest.
type wireMeta struct {
	Format int `json:"v"`
	Meta
	Broken []string `json:"b,omitempty"` // ids of living members that it doesn't reach
}

// Encode gives the wire form, at most [MaxMeta] bytes.
func (m Meta) Encode() ([]byte, error) { return m.encode(nil) }

// encode adds as many of the broken links as there is room for.
func (m Meta) encode(broken []string) ([]byte, error) {
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("encode gossip meta: %w", err)
	}
	for broken = broken[:min(len(broken), maxBroken)]; ; broken = broken[:len(broken)-1] {
		b, err := json.Marshal(wireMeta{metaVersion, m, broken})
		switch {
		case err != nil:
			return nil, fmt.Errorf("encode gossip meta: %w", err)
		case len(b) <= MaxMeta:
			return b, nil
		case len(broken) == 0:
			return nil, fmt.Errorf("encode gossip meta: %w: %d bytes, at most %d", ErrInvalid, len(b), MaxMeta)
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
			return fmt.Errorf("%s: %w: %d bytes, at most %d", f.name, ErrInvalid, len(f.value), f.limit)
		}
		if !utf8.ValidString(f.value) {
			return fmt.Errorf("%s: %w: not UTF-8", f.name, ErrInvalid)
		}
	}
	if m.API.Addr().Zone() != "" {
		return fmt.Errorf("API: %w: an address with a zone means nothing on another machine", ErrInvalid)
	}
	return nil
}

// decodeMeta reads a wire form of this or a later version, and gives the broken links too, sorted. Unknown fields are
// passed over; bytes that no version would write are an error.
func decodeMeta(b []byte) (Meta, []string, error) {
	if len(b) > MaxMeta {
		return Meta{}, nil, fmt.Errorf("decode gossip meta: %w: %d bytes, at most %d", ErrInvalid, len(b), MaxMeta)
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

// NewInstance returns a random instance id of 16 hex digits.
func NewInstance() string {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return hex.EncodeToString(b[:])
}
