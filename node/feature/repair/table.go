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
		Dependency{"podman_socket", Containers, true, b.checkSocket, "run `ssh NODE 'sudo systemctl unmask podman.socket podman.service; sudo systemctl restart podman.socket'`"},
		Dependency{"kernel_settings", Links | Poll, true, b.onNetworks(b.checkSettings), "look for the setting in /etc/sysctl.conf, /etc/sysctl.d and the network's configuration"},
		Dependency{"bridges", Links | Containers, true, b.onNetworks(checkBridges), "exclude the interfaces podman* from the node's network manager"},
		Dependency{"container_links", Links | Containers, true, b.onNetworks(b.checkLinks), "exclude the interfaces veth* from the node's network manager; " + reload},
		Dependency{"podman_dns", Poll, true, b.onNetworks(b.checkResolver), reload},
		Dependency{"podman_rules", Firewall, false, b.checkPodmanRules, reload},
	)
	add(b.Network != nil,
		Dependency{"cluster_network", Links | Firewall, false, b.restoring(b.Network.Altered), logs},
		Dependency{"cluster_dns", Poll, false, b.restoring(b.Network.DNSStopped), logs},
		Dependency{"other_firewalls", Firewall, false, b.checkFirewalls, "allow forwarding for the interfaces podman* and piccolo0 in that firewall"},
	)
	add(b.Podman != nil && b.Agent != nil,
		Dependency{"vlans", Links | Containers, true, b.checkVLANs, "check that the VLAN's link is present and up, and exclude the VLAN from the node's network manager"},
		Dependency{"mounts", Mounts | Containers, true, b.checkMounts, "check the disk with `ssh NODE sudo dmesg`, and mount it again; Piccolo then recreates the container"},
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
	return []Fault{{Found: "another firewall drops container traffic in " + strings.Join(append(forward, input...), ", "), Did: "added rules that accept it", Repair: network.Open}}, nil
}

func (b *Board) checkMounts(context.Context) (faults []Fault, _ error) {
	stale, err := b.Agent.StaleMounts()
	for _, m := range stale {
		f := Fault{Found: m.Point + " was unmounted while " + m.Instance + " uses it"}
		if m.Returned {
			f = Fault{Found: m.Point + " was mounted again under " + m.Instance, Did: "recreated the container", Repair: func(context.Context) error {
				b.Agent.Runner().Recreate(m.Container, m.Point+" was mounted again; recreating the container")
				return nil
			}}
		}
		f.Containers = []string{m.Container}
		faults = append(faults, f)
	}
	return faults, err
}
