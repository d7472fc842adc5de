package topology

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strings"
	"time"
)

// Hardware identifies a board before it has a key. The values are self-reported and not secret.
type Hardware struct {
	Serial string   `json:"serial,omitempty"`
	MACs   []string `json:"macs,omitempty"`
}

// String returns the identifiers that the user needs to register the board as expected.
func (h Hardware) String() string {
	return "serial number " + cmp.Or(h.Serial, "unknown") + ", MAC " + cmp.Or(strings.Join(h.MACs, " or "), "unknown")
}

// ExpectedNode is a board that may join once using a token for expected boards.
type ExpectedNode struct {
	Name string `json:"name"`
	// Exactly one of Serial and MAC identifies the board.
	Serial    string            `json:"serial,omitempty"`
	MAC       string            `json:"mac,omitempty"`
	Labels    map[string]string `json:"labels,omitempty"`
	CreatedAt time.Time         `json:"created_at,omitzero"`
	// NodeID is the board's node ID. It is empty until the board joins.
	NodeID string `json:"node_id,omitempty"`
}

const minSerial, maxSerial = 6, 64

// Normalize validates e and returns it with the serial number or MAC address in canonical form.
func (e ExpectedNode) Normalize() (ExpectedNode, error) {
	if err := cmp.Or(ValidateName(e.Name), ValidateLabels(e.Labels)); err != nil {
		return e, Invalidf("%w", err)
	}
	serial := strings.ToLower(strings.TrimSpace(e.Serial))
	mac := strings.TrimSpace(e.MAC)
	switch {
	case (serial == "") == (mac == ""):
		return e, Invalidf("specify either the board's serial number or its MAC address")
	case mac != "":
		if mac = canonicalMAC(mac); mac == "" {
			return e, Invalidf("invalid MAC address %q: must be a unicast address such as dc:a6:32:01:02:03",
				Shorten(e.MAC))
		}
	case len(serial) > maxSerial, len(serial) < minSerial, strings.Trim(serial, "0-") == "",
		strings.ContainsFunc(serial, func(r rune) bool { return r <= ' ' || r > '~' }):
		return e, Invalidf("invalid serial number %q: use a value such as 100000003d1d1c2a", Shorten(e.Serial))
	}
	e.Serial = serial
	e.MAC = mac
	return e, nil
}

// canonicalMAC normalizes a MAC address as printed by routers and on labels. It returns "" for invalid input.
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

// sameSerial compares serial numbers, ignoring case and leading zeros. The last 8 of 16 digits also match, because the
// boot screen of a Raspberry Pi shows only those.
func sameSerial(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	if len(a) > len(b) {
		a, b = b, a
	}
	if a == "" {
		return false
	}
	if strings.TrimLeft(a, "0") == strings.TrimLeft(b, "0") {
		return true
	}
	return len(a) == 8 && len(b) == 16 && strings.HasSuffix(b, a)
}

// SameBoard reports whether e and other have the same serial number or the same MAC address.
func (e ExpectedNode) SameBoard(other ExpectedNode) bool {
	return sameSerial(e.Serial, other.Serial) || e.MAC != "" && e.MAC == other.MAC
}

// FindExpected returns the index of the board that matches h, or -1. The serial number takes precedence, because a
// network adapter can move to another board.
func FindExpected(list []ExpectedNode, h Hardware) int {
	if i := slices.IndexFunc(list, func(e ExpectedNode) bool { return sameSerial(e.Serial, h.Serial) }); i >= 0 {
		return i
	}
	return slices.IndexFunc(list, func(e ExpectedNode) bool {
		return e.MAC != "" && slices.ContainsFunc(h.MACs, func(mac string) bool { return canonicalMAC(mac) == e.MAC })
	})
}
