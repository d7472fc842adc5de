package mdns

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/topology"
)

// ErrInvalid marks an announcement that is none.
var ErrInvalid = errors.New("invalid announcement")

// FingerprintPrefix is how many hexadecimal digits of the CA's fingerprint an announcement carries: enough to tell
// clusters apart, and no proof of anything.
const FingerprintPrefix = 16

const (
	// textVersion is the first string of an announcement's text.
	textVersion = "v=1"
	// maxStrings and maxString bound a text record; maxString is DNS's own limit.
	maxStrings = 16
	maxString  = 255
)

// Master is one master as it announces itself. Its texts have the form of names, so they can be shown as they are.
type Master struct {
	// ID of the node, and its name.
	ID   string `json:"id"`
	Name string `json:"name"`
	// Cluster is the cluster's name, Fingerprint the beginning of its CA's fingerprint: FingerprintPrefix lower-case
	// hexadecimal digits.
	Cluster     string `json:"cluster"`
	Fingerprint string `json:"fingerprint"`
	// API is the address of its API.
	API netip.AddrPort `json:"address"`
}

// Of reports whether the master says that it is of the cluster of that CA.
func (m Master) Of(fingerprint string) bool {
	return m.Fingerprint != "" && strings.HasPrefix(fingerprint, m.Fingerprint)
}

func (m Master) address() netip.Addr { return m.API.Addr() }

func (m Master) validate() error {
	if m.ID == "" || len(m.ID) > 63 || strings.ContainsFunc(m.ID, func(r rune) bool { return !lowerDigit(r) && r != '-' }) {
		return fmt.Errorf("%w: node id %.70q", ErrInvalid, m.ID)
	}
	if len(m.Fingerprint) != FingerprintPrefix || strings.ContainsFunc(m.Fingerprint, func(r rune) bool { return !strings.ContainsRune("0123456789abcdef", r) }) {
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

// text is the announcement's text record. The id is its name, and the address stands in records of its own.
func (m Master) text() []string {
	return []string{textVersion, "n=" + m.Name, "c=" + m.Cluster, "f=" + m.Fingerprint}
}

// readText fills in what a text record says. Keys that are not known are passed over: a later version has more.
func (m *Master) readText(text []string) error {
	if len(text) == 0 || len(text) > maxStrings || text[0] != textVersion {
		return fmt.Errorf("%w: not of this version", ErrInvalid)
	}
	for _, s := range text[1:] {
		if len(s) > maxString {
			return fmt.Errorf("%w: %d bytes in one string", ErrInvalid, len(s))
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
