package workload

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/topology"
)

// MaxEgress limits the entries of ContainerSpec.Egress.
const MaxEgress = 32

// Destination is a parsed entry of ContainerSpec.Egress.
type Destination struct {
	// To is the zero Prefix for the internet, which is every public IPv4 address.
	To netip.Prefix
	// Port is a TCP and UDP port, or 0 for all ports and protocols.
	Port uint16
}

// ParseEgress parses an IPv4 address, an IPv4 subnet or "internet", with an optional ":PORT".
func ParseEgress(entry string) (Destination, error) {
	var d Destination
	host, port, hasPort := strings.Cut(entry, ":")
	if host != "internet" {
		if !strings.Contains(host, "/") {
			host += "/32"
		}
		to, err := netip.ParsePrefix(host)
		if err != nil || to != to.Masked() {
			return d, fmt.Errorf("invalid destination %q: "+
				`must be an IPv4 address, a subnet such as 192.168.1.0/24, or "internet", `+
				"with an optional :PORT; host names are not supported", topology.Shorten(entry))
		}
		d.To = to
	}
	if hasPort {
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil || n == 0 {
			return d, fmt.Errorf("invalid port in %q: must be between 1 and 65535", topology.Shorten(entry))
		}
		d.Port = uint16(n)
	}
	return d, nil
}

// validEgress checks the entries of Egress, and that the container cannot change or bypass its rules.
func (s ContainerSpec) validEgress() error {
	switch {
	case s.Egress == nil:
		return nil
	case len(s.Egress) > MaxEgress:
		return fmt.Errorf("too many entries: the limit is %d", MaxEgress)
	case s.NetworkMode != "":
		return errors.New("cannot be combined with network_mode: the service must be on the cluster network")
	case s.EvadesEgress() != "":
		return fmt.Errorf("cannot be combined with %s, which lets the container bypass the rules", s.EvadesEgress())
	}
	for _, entry := range s.Egress {
		if _, err := ParseEgress(entry); err != nil {
			return err
		}
	}
	return nil
}

// EvadesEgress returns a setting that lets the container change or bypass the rules of its network namespace, or "".
func (s ContainerSpec) EvadesEgress() string {
	if s.Privileged {
		return "privileged"
	}
	for _, c := range s.CapAdd {
		capability := strings.TrimPrefix(strings.ToUpper(c), "CAP_")
		if slices.Contains([]string{"ALL", "NET_ADMIN", "NET_RAW", "SYS_ADMIN"}, capability) {
			return "cap_add: " + c
		}
	}
	return ""
}
