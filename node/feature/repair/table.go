package repair

import (
	"context"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/podman"
)

// Podman is the part of the container engine that the checks use.
type Podman interface {
	List(ctx context.Context) ([]podman.Container, error)
	Networks(ctx context.Context) ([]podman.Network, error)
	Locked() []podman.Container
}

// Board is what the checks examine. Table omits the dependencies whose fields are nil.
type Board struct {
	// Podman must be the machine's own, which podman.socket and the podman command control.
	Podman Podman
	// Agent, Network and Address, which returns the node's address, are set only in the daemon.
	Agent   *agent.Agent
	Network *network.Network
	Address func() netip.Addr
	// Start runs a command outside the daemon's sandbox. It is nil if there is no sandbox.
	Start func(name, description string, command []string) error

	// reloading is held while Podman reloads networks or is queried about them.
	reloading sync.Mutex
	listed    atomic.Pointer[listing]
	// place is the last result of lan.
	place netmon.Place
	// rulesLost is set from the loss of Podman's rules until their repair closes it.
	rulesLost atomic.Pointer[chan struct{}]
}

// Table returns the board's dependencies.
func (b *Board) Table() []Dependency {
	const reload = "run `ssh NODE sudo podman network reload --all`, or restart the app"
	const logs = "run `ssh NODE sudo piccolo check`"
	var table []Dependency
	add := func(has bool, d ...Dependency) {
		if has {
			table = append(table, d...)
		}
	}
	add(b.Podman != nil,
		Dependency{
			Name:    "podman_socket",
			On:      Containers,
			Settles: true,
			Check:   b.checkSocket,
			Hint:    "run `ssh NODE 'sudo systemctl unmask podman.socket podman.service; sudo systemctl restart podman.socket'`",
		},
		Dependency{
			Name:    "kernel_settings",
			On:      Links | Poll,
			Settles: true,
			Check:   b.onNetworks(b.checkSettings),
			Hint:    "look for the setting in /etc/sysctl.conf, /etc/sysctl.d and the network's configuration",
		},
		Dependency{
			Name:    "bridges",
			On:      Links | Containers,
			Settles: true,
			Check:   b.onNetworks(checkBridges),
			Hint:    "exclude the interfaces podman* from the node's network manager",
		},
		Dependency{
			Name:    "container_links",
			On:      Links | Containers,
			Settles: true,
			Check:   b.onNetworks(b.checkLinks),
			Hint:    "exclude the interfaces veth* from the node's network manager; " + reload,
		},
		Dependency{
			Name:    "podman_dns",
			On:      Poll,
			Settles: true,
			Check:   b.onNetworks(b.checkResolver),
			Hint:    reload,
		},
		Dependency{
			Name:  "podman_rules",
			On:    Firewall,
			Check: b.checkPodmanRules,
			Hint:  reload,
		},
	)
	add(b.Network != nil,
		Dependency{
			Name:  "cluster_network",
			On:    Links | Firewall,
			Check: b.restoring(b.Network.Altered),
			Hint:  logs,
		},
		Dependency{
			Name:  "cluster_dns",
			On:    Poll,
			Check: b.restoring(b.Network.DNSStopped),
			Hint:  logs,
		},
		Dependency{
			Name:  "other_firewalls",
			On:    Firewall,
			Check: b.checkFirewalls,
			Hint:  "allow forwarding for the interfaces podman* and piccolo0 in that firewall",
		},
	)
	add(b.Podman != nil && b.Agent != nil,
		Dependency{
			Name:    "vlans",
			On:      Links | Containers,
			Settles: true,
			Check:   b.checkVLANs,
			Hint: "check that the VLAN's link is present and up, " +
				"and exclude the VLAN from the node's network manager",
		},
		Dependency{
			Name:    "mounts",
			On:      Mounts | Containers,
			Settles: true,
			Check:   b.checkMounts,
			Hint: "check the disk with `ssh NODE sudo dmesg`, and mount it again; " +
				"Piccolo then recreates the container",
		},
		Dependency{
			Name:  "failed_mounts",
			On:    Poll,
			Check: b.checkFailedMounts,
			Hint:  "check its server or disk, and run `ssh NODE systemctl --failed --type mount`; Piccolo keeps trying",
		},
		Dependency{
			Name:  "silent_mounts",
			On:    Poll,
			Check: b.checkSilentMounts,
			Hint:  "check its server or disk; what uses it continues when it responds",
		},
		Dependency{
			Name:  "hung_containers",
			On:    Poll,
			Check: b.checkHungContainers,
			Hint:  "check the shares, disks and devices that the container uses; if they work, reboot the node",
		},
	)
	return table
}

// restoring returns a check whose faults the network's own loop repairs.
func (b *Board) restoring(altered func(context.Context) (string, error)) func(context.Context) ([]Fault, error) {
	return func(ctx context.Context) ([]Fault, error) {
		found, err := altered(ctx)
		if found == "" {
			return nil, err
		}
		return []Fault{{Found: found, Did: "set up the cluster network again", Repair: b.Network.Restore}}, nil
	}
}

func (b *Board) checkFirewalls(context.Context) ([]Fault, error) {
	if !b.Network.Range().IsValid() {
		return nil, nil
	}
	forward, input, err := netmon.Closed()
	if len(forward)+len(input) == 0 {
		return nil, err
	}
	return []Fault{{
		Found:  "another firewall drops container traffic in " + strings.Join(append(forward, input...), ", "),
		Did:    "added rules that accept it",
		Repair: network.Open,
	}}, nil
}

func (b *Board) checkMounts(context.Context) (faults []Fault, _ error) {
	stale, err := b.Agent.StaleMounts()
	for _, m := range stale {
		f := Fault{Found: m.Point + " was unmounted while " + m.Instance + " uses it"}
		if m.Returned {
			f = Fault{
				Found: m.Point + " was mounted again under " + m.Instance,
				Did:   "recreated the container",
				Repair: func(context.Context) error {
					b.Agent.Runner().Recreate(m.Container, m.Point+" was mounted again; recreating the container")
					return nil
				},
			}
		}
		f.Containers = []string{m.Container}
		faults = append(faults, f)
	}
	return faults, err
}
