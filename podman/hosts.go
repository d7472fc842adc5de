package podman

import (
	"context"
	"net/netip"
	"os"
	"strings"
)

// maxHostsFile is the size above which the node's /etc/hosts, probably a block list, is too large for a create request.
const maxHostsFile = 64 << 10

// withoutLoopbackNames keeps the names that lead to the node's loopback interface out of a container with its own
// network. Podman would copy the node's /etc/hosts, where Debian gives the host name the address 127.0.1.1. Podman 4
// has no such setting, so hook.sh removes that line there.
func (e *Engine) withoutLoopbackNames(ctx context.Context, s Spec, g *createRequest) error {
	ownNetwork := s.NetworkMode == "" || s.NetworkMode == NetworkNone
	if !ownNetwork || e.socket != systemSocket {
		return nil
	}
	version, err := e.Version(ctx)
	if err != nil || strings.HasPrefix(version, "4.") {
		return err
	}
	file, _ := os.ReadFile("/etc/hosts") // a missing file has no entries
	if len(file) <= maxHostsFile {
		g.BaseHostsFile = "none"
		g.HostAdd = append(g.HostAdd, s.inheritedHosts(string(file))...)
	}
	return nil
}

// inheritedHosts returns the entries of the node's hosts file that also hold in the container, as NAME:ADDRESS. The
// container's own names take precedence.
func (s Spec) inheritedHosts(file string) []string {
	own := map[string]bool{"localhost": true, strings.ToLower(s.Hostname): true} // Podman adds these
	for _, entry := range s.ExtraHosts {
		name, _, _ := strings.Cut(entry, ":")
		own[strings.ToLower(name)] = true
	}
	var entries []string
	for line := range strings.Lines(strings.ToLower(file)) {
		line, _, _ = strings.Cut(line, "#")
		fields := strings.Fields(line)
		if len(fields) < 2 {
			continue
		}
		address, err := netip.ParseAddr(fields[0])
		if err != nil || address.Zone() != "" {
			continue
		}
		for _, name := range fields[1:] {
			standard := strings.HasPrefix(name, "localhost") || strings.HasPrefix(name, "ip6-")
			meansNode := address.IsLoopback() && !standard
			if !meansNode && !own[name] && !strings.ContainsAny(name, ":;") {
				entries = append(entries, name+":"+address.String())
			}
		}
	}
	return entries
}
