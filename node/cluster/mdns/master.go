package mdns

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/topology"
)

// ErrInvalid means that an announcement is malformed.
var ErrInvalid = errors.New("invalid announcement")

// FingerprintPrefix is the number of hex digits of the CA fingerprint in an announcement. The prefix distinguishes
// clusters but does not authenticate them.
const FingerprintPrefix = 16

const (
	// textVersion is the first string of the TXT record.
	textVersion = "v=1"
	// maxStrings and maxString limit a TXT record. maxString is the DNS limit.
	maxStrings = 16
	maxString  = 255
)

// Master is a master's announcement. Its strings are validated as names, so they are safe to display.
type Master struct {
	// ID and Name identify the node.
	ID   string `json:"id"`
	Name string `json:"name"`
	// Cluster is the cluster's name. Fingerprint is the first FingerprintPrefix lowercase hex digits of its CA
	// fingerprint.
	Cluster     string `json:"cluster"`
	Fingerprint string `json:"fingerprint"`
	// API is the master's API address.
	API netip.AddrPort `json:"address"`
}

// Of reports whether the master claims to belong to the cluster with the given CA fingerprint.
func (m Master) Of(fingerprint string) bool {
	return m.Fingerprint != "" && strings.HasPrefix(fingerprint, m.Fingerprint)
}

func (m Master) address() netip.Addr { return m.API.Addr() }

func (m Master) validate() error {
	forbidden := func(r rune) bool { return !lowerDigit(r) && r != '-' }
	if m.ID == "" || len(m.ID) > 63 || strings.ContainsFunc(m.ID, forbidden) {
		return fmt.Errorf("%w: node id %.70q", ErrInvalid, m.ID)
	}
	notHex := func(r rune) bool { return !strings.ContainsRune("0123456789abcdef", r) }
	if len(m.Fingerprint) != FingerprintPrefix || strings.ContainsFunc(m.Fingerprint, notHex) {
		return fmt.Errorf("%w: fingerprint %.70q", ErrInvalid, m.Fingerprint)
	}
	for what, name := range map[string]string{"node": m.Name, "cluster": m.Cluster} {
		if err := topology.ValidateName(name); err != nil {
			return fmt.Errorf("%w: %s: %w", ErrInvalid, what, err)
		}
	}
	if !netmon.Dialable(m.API.Addr()) || m.API.Port() == 0 {
		return fmt.Errorf("%w: address %s", ErrInvalid, m.API)
	}
	return nil
}

func lowerDigit(r rune) bool { return r >= 'a' && r <= 'z' || r >= '0' && r <= '9' }

// text returns the TXT record. The ID is in the record's name, and the address is in separate records.
func (m Master) text() []string {
	return []string{textVersion, "n=" + m.Name, "c=" + m.Cluster, "f=" + m.Fingerprint}
}

// readText parses a TXT record into m. It ignores unknown keys, for forward compatibility.
func (m *Master) readText(text []string) error {
	if len(text) == 0 || len(text) > maxStrings || text[0] != textVersion {
		return fmt.Errorf("%w: unsupported version", ErrInvalid)
	}
	for _, s := range text[1:] {
		if len(s) > maxString {
			return fmt.Errorf("%w: string too long (%d bytes)", ErrInvalid, len(s))
		}
		key, value, _ := strings.Cut(s, "=")
		switch key {
		case "n":
			m.Name = value
		case "c":
			m.Cluster = value
		case "f":
			m.Fingerprint = value
		}
	}
	return nil
}
