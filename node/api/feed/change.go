package feed

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/api"
)

// The complete list of object kinds in the feed.
const (
	// KindTopology has a single key, the cluster ID.
	KindTopology = "topology"
	// KindNode is keyed by node ID.
	KindNode = "node"
	// KindContainer is keyed by "<node id>/<container id>".
	KindContainer = "container"
	// KindApp is keyed by app name. KindInstance is keyed by "<node id>/<instance id>", without the node if the
	// instance cannot be placed.
	KindApp      = "app"
	KindInstance = "instance"
	// KindAlert is keyed by alert ID.
	KindAlert = "alert"
	// KindEvent is the cluster's event log. It is append-only, so readers drop old events themselves. Keys sort by age.
	KindEvent = "event"
)

// Kinds returns all kinds in snapshot order.
func Kinds() []string {
	return api.WatchKinds()
}

// ValidKind reports whether kind is in Kinds.
func ValidKind(kind string) bool { return slices.Contains(Kinds(), kind) }

// Values of Change.Type.
const (
	// TypePut sets the value of Kind and Key to Object.
	TypePut = "put"
	// TypeDelete removes the value of Kind and Key.
	TypeDelete = "delete"
	// TypeReset clears the reader's state before a snapshot. Its ID is empty, so a reader that disconnects during a
	// snapshot starts over.
	TypeReset = "reset"
	// TypeSynced ends a snapshot or a replay of missed changes. The reader is then current up to its ID.
	TypeSynced = "synced"
	// TypeCut is the last message of a stream that the server closes. Reason explains why.
	TypeCut = "cut"
)

// Change is one message to a watcher.
type Change struct {
	// ID is "<epoch>-<sequence>". A reader sends it back to resume after this change. It is empty for changes in a
	// snapshot.
	ID   string `json:"-"`
	Type string `json:"type"`
	// Kind and Key are empty for reset, synced and cut.
	Kind string `json:"kind,omitempty"`
	Key  string `json:"key,omitempty"`
	// Object is set only for put.
	Object json.RawMessage `json:"object,omitempty"`
	// Reason is set only for cut.
	Reason string `json:"reason,omitempty"`
}

// position identifies a change within one run of a Hub.
type position struct {
	epoch string
	seq   uint64
}

// maxID is the maximum length of an ID: 16 digits of epoch, a dash and 20 digits of sequence.
const maxID = 37

func (p position) String() string { return p.epoch + "-" + strconv.FormatUint(p.seq, 10) }

// parseID parses a change ID. It accepts IDs from other runs, so callers must compare the epoch first.
func parseID(id string) (position, error) {
	if len(id) > maxID {
		return position{}, fmt.Errorf("id is too long (%d bytes): the limit is %d", len(id), maxID)
	}
	epoch, digits, ok := strings.Cut(id, "-")
	if !ok || epoch == "" {
		return position{}, fmt.Errorf("id %q is not <epoch>-<sequence>", id)
	}
	seq, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || strconv.FormatUint(seq, 10) != digits {
		return position{}, fmt.Errorf("id %q: %q is not a sequence number", id, digits)
	}
	return position{epoch: epoch, seq: seq}, nil
}
