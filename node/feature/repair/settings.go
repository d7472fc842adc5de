package repair

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/podman"
)

const sysctls = "/proc/sys/"

// setting is a file below sysctls with its wanted value.
type setting struct{ name, value string }

var forwarding = setting{name: "net/ipv4/ip_forward", value: "1"}

func ofLink(link, name, value string) setting {
	return setting{name: "net/ipv4/conf/" + link + "/" + name, value: value}
}

// differs reports whether the setting exists and has another value.
func (s setting) differs() bool {
	have, err := os.ReadFile(sysctls + s.name)
	return err == nil && strings.TrimSpace(string(have)) != s.value
}

// wantedSettings returns the settings that the tunnel and the bridges need, in the order in which to write them:
// ip_forward overwrites the forwarding of every link. lan is the link with the node's address, or "".
func wantedSettings(used []bridge, tunnel bool, lan string) []setting {
	var general, links []setting
	if tunnel || slices.ContainsFunc(used, func(n bridge) bool { return !n.Internal }) {
		general = append(general, forwarding)
		if lan != "" {
			links = append(links, ofLink(lan, "forwarding", "1"))
		}
	}
	if tunnel {
		links = append(links, ofLink(rules.Tunnel, "forwarding", "1"))
	}
	for _, n := range used {
		switch {
		case !n.managed():
			continue
		case n.Internal: // this is how Podman isolates it
			links = append(links, ofLink(n.Interface, "forwarding", "0"))
			continue
		}
		links = append(links, ofLink(n.Interface, "forwarding", "1"))
		// For clients on localhost.
		if slices.ContainsFunc(n.containers, func(c podman.Container) bool { return len(c.Ports) > 0 }) {
			links = append(links, ofLink(n.Interface, "route_localnet", "1"))
		}
		if n.IPv6 {
			general = append(general, setting{name: "net/ipv6/conf/all/forwarding", value: "1"})
		}
	}
	return append(slices.Compact(general), links...)
}

func (b *Board) checkSettings(used []bridge) ([]Fault, error) {
	_, noTunnel := os.Stat(sysctls + "net/ipv4/conf/" + rules.Tunnel)
	wanted := wantedSettings(used, noTunnel == nil, b.lan())
	at := slices.IndexFunc(wanted, setting.differs)
	if at < 0 {
		return nil, nil
	}
	s := wanted[at]
	return []Fault{{
		Found: strings.ReplaceAll(s.name, "/", ".") + " was changed",
		Did:   "set it to " + s.value,
		Repair: func(context.Context) error {
			return write(b.Start, wanted[at:]...)
		},
	}}, nil
}

// lan returns the name of the link that has the node's address, or "". It lists the links only after a change.
func (b *Board) lan() string {
	if b.Address == nil {
		return ""
	}
	if a := b.Address(); a != b.place.Addr || b.place.Interface == "" {
		b.place = netmon.Place{Addr: a}
		places, _ := netmon.Places() // the next check retries
		if at := slices.IndexFunc(places, func(p netmon.Place) bool { return p.Addr == a }); at >= 0 {
			b.place = places[at]
		}
	}
	return b.place.Interface
}

// Forward enables IP forwarding, as Podman does for its first container. start is as in Board.
func Forward(start func(name, description string, command []string) error) error {
	if !forwarding.differs() {
		return nil
	}
	return write(start, forwarding)
}

// write writes kernel settings. The daemon's sandbox forbids that, so it uses start unless that is nil.
func write(start func(name, description string, command []string) error, settings ...setting) error {
	if start != nil {
		command := []string{"/bin/sh", "-c", `while [ $# -gt 0 ]; do echo "$2" >"$1"; shift 2; done`, "sh"}
		for _, s := range settings {
			command = append(command, sysctls+s.name, s.value)
		}
		return start("piccolo-sysctl", "Kernel settings for containers", command)
	}
	var errs []error
	for _, s := range settings {
		if err := os.WriteFile(sysctls+s.name, []byte(s.value), 0o644); err != nil {
			errs = append(errs, fmt.Errorf("change a kernel setting: %w", err))
		}
	}
	return errors.Join(errs...)
}
