package topology

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strings"
	"time"
)

// Hardware is how a board is told from others before it has a key. It is the board's own
// word, and no secret.
type Hardware struct {
	Serial string   `json:"serial,omitempty"`
	MACs   []string `json:"macs,omitempty"`
}

// String is for a person who has to expect this board.
func (h Hardware) String() string {
	return "serial number " + cmp.Or(h.Serial, "unknown") + ", MAC " + cmp.Or(strings.Join(h.MACs, " or "), "unknown")
}

// ExpectedNode is a board that a token for expected boards lets in, once.
type ExpectedNode struct {
	Name string `json:"name"`
	// Either Serial or MAC says which board it is.
	Serial    string            `json:"serial,omitempty"`
	MAC       string            `json:"mac,omitempty"`
	Labels    map[string]string `json:"labels,omitempty"`
	CreatedAt time.Time         `json:"created_at,omitzero"`
	// NodeID is the node that the board became; empty while it is expected.
	NodeID string `json:"node_id,omitempty"`
}

const minSerial, maxSerial = 6, 64

// Normalize checks e, and returns it with serial number and MAC in one spelling.
func (e ExpectedNode) Normalize() (ExpectedNode, error) {
	if err := cmp.Or(ValidateName(e.Name), ValidateLabels(e.Labels)); err != nil {
		return e, Invalidf("%w", err)
	}
	serial, mac := strings.ToLower(strings.TrimSpace(e.Serial)), strings.TrimSpace(e.MAC)
	switch {
	case (serial == "") == (mac == ""):
		return e, Invalidf("name the board either by its serial number or by its MAC")
	case mac != "":
		if mac = canonicalMAC(mac); mac == "" {
			return e, Invalidf("%q is not the MAC of a board, such as dc:a6:32:01:02:03", Shorten(e.MAC))
		}
	case len(serial) > maxSerial, len(serial) < minSerial, strings.Trim(serial, "0-") == "", strings.ContainsFunc(serial, func(r rune) bool { return r <= ' ' || r > '~' }):
		return e, Invalidf("%q is not a serial number, such as 100000003d1d1c2a", Shorten(e.Serial))
	}
	e.Serial, e.MAC = serial, mac
	return e, nil
}

// canonicalMAC reads a MAC as routers and labels show it. It is empty for what is none.
func canonicalMAC(text string) string {
	raw, err := hex.DecodeString(strings.NewReplacer(":", "", "-", "", ".", "").Replace(text))
	if err != nil || len(raw) != 6 || raw[0]&1 != 0 || slices.Max(raw) == 0 {
		return ""
	}
	parts := make([]string, len(raw))
	for i := range raw {
		parts[i] = hex.EncodeToString(raw[i : i+1])
	}
	return strings.Join(parts, ":")
}

// sameSerial ignores case and leading zeros. The boot screen of a Raspberry Pi shows only
// the last 8 of its 16 digits, so these are enough.
func sameSerial(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	if len(a) > len(b) {
		a, b = b, a
	}
	return a != "" && (strings.TrimLeft(a, "0") == strings.TrimLeft(b, "0") || len(a) == 8 && len(b) == 16 && strings.HasSuffix(b, a))
}

// SameBoard reports whether both name one board in the same way.
func (e ExpectedNode) SameBoard(other ExpectedNode) bool {
	return sameSerial(e.Serial, other.Serial) || e.MAC != "" && e.MAC == other.MAC
}

// FindExpected returns the index of the board with this hardware, or -1. The serial number
// goes first: a network adapter can move to another board.
func FindExpected(list []ExpectedNode, h Hardware) int {
	if i := slices.IndexFunc(list, func(e ExpectedNode) bool { return sameSerial(e.Serial, h.Serial) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(list, func(e ExpectedNode) bool {
		return e.MAC != "" && slices.ContainsFunc(h.MACs, func(mac string) bool { return canonicalMAC(mac) == e.MAC })
	})
}
