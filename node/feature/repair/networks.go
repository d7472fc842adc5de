package repair

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology/lean"
)

// bridge is a Podman bridge network with the running containers of Piccolo that are on it.
type bridge struct {
	podman.Network
	containers []podman.Container
}

var podmanBridge = lean.Regexp(`^podman[0-9]+$`)

// managed reports whether Podman configures the bridge. One with another name may be the user's, on the LAN.
func (n bridge) managed() bool {
	return podmanBridge.MatchString(n.Interface) && n.Options["vrf"] == "" && n.Options["mode"] != "unmanaged"
}

func (n bridge) ids() (ids []string) {
	for _, c := range n.containers {
		ids = append(ids, c.ID)
	}
	return ids
}

// bridgesOf returns the bridges in use. complete is false if a container is on a network that is not listed.
func bridgesOf(containers []podman.Container, networks []podman.Network) (used []bridge, complete bool) {
	complete = true
	for _, n := range networks {
		used = append(used, bridge{Network: n})
	}
	for _, c := range containers {
		if c.State != podman.StateRunning || c.PID == 0 || c.Labels[workload.LabelCluster] == "" {
			continue
		}
		for _, name := range c.Networks {
			if at := slices.IndexFunc(used, func(n bridge) bool { return n.Name == name }); at >= 0 {
				used[at].containers = append(used[at].containers, c)
			} else {
				complete = false
			}
		}
	}
	irrelevant := func(n bridge) bool { return n.Driver != "bridge" || len(n.containers) == 0 }
	return slices.DeleteFunc(used, irrelevant), complete
}

// listing is an answer of Podman.
type listing struct {
	containers []podman.Container
	networks   []podman.Network
}

// knownBridges is bridgesOf for what was last seen.
func (b *Board) knownBridges() (used []bridge, complete bool) {
	last := cmp.Or(b.listed.Load(), &listing{})
	if b.Agent != nil {
		return bridgesOf(b.Agent.Processes(), last.networks)
	}
	used, complete = bridgesOf(last.containers, last.networks)
	return used, complete && last.networks != nil
}

// onNetworks returns a check of the bridges in use. It wakes Podman only to learn a new network or to confirm a fault,
// which may be due to a container that has just stopped.
func (b *Board) onNetworks(check func([]bridge) ([]Fault, error)) func(context.Context) ([]Fault, error) {
	return func(ctx context.Context) ([]Fault, error) {
		if used, complete := b.knownBridges(); complete {
			if faults, err := check(used); len(faults) == 0 {
				return nil, err
			}
		}
		b.reloading.Lock()
		defer b.reloading.Unlock()
		containers, networks, err := b.ask(ctx)
		used, _ := bridgesOf(containers, networks)
		faults, failure := check(used)
		if len(faults) > 0 { // the node's own settings do not depend on Podman
			return faults, nil
		}
		return nil, cmp.Or(err, failure)
	}
}

// ask queries Podman, unless the daemon knows that it is down or that its storage is not mounted.
func (b *Board) ask(ctx context.Context) ([]podman.Container, []podman.Network, error) {
	if b.Agent != nil {
		if _, up := b.Agent.AllContainers(); !up {
			return nil, nil, podman.ErrDown
		}
	}
	containers, err := b.Podman.List(ctx)
	if err != nil {
		return nil, nil, err
	}
	networks, err := b.Podman.Networks(ctx)
	if err == nil {
		b.listed.Store(&listing{containers: containers, networks: networks})
	}
	return containers, networks, err
}

func checkBridges(used []bridge) (faults []Fault, _ error) {
	if len(used) == 0 {
		return nil, nil
	}
	links, err := netmon.ListLinks()
	if err != nil {
		return nil, err
	}
	for _, n := range used {
		var gateways []netip.Prefix
		for _, s := range n.Subnets {
			subnet, _ := netip.ParsePrefix(s.Subnet)
			if a, err := netip.ParseAddr(s.Gateway); err == nil && subnet.IsValid() {
				gateways = append(gateways, netip.PrefixFrom(a, subnet.Bits()))
			}
		}
		if found := links.BridgeFault(n.Interface, gateways); found != "" && n.managed() {
			faults = append(faults, Fault{
				Found: "bridge " + n.Interface + " " + found,
				Did:   "restored the bridge",
				Repair: func(context.Context) error {
					return netmon.RestoreBridge(n.Interface, gateways)
				},
				Containers: n.ids(),
			})
		}
	}
	return faults, nil
}

func (b *Board) checkLinks(used []bridge) (faults []Fault, _ error) {
	if len(used) == 0 {
		return nil, nil
	}
	links, err := netmon.ListLinks()
	if err != nil {
		return nil, err
	}
	listed := map[string]bool{}
	for _, n := range used {
		for _, c := range n.containers {
			if !listed[c.ID] && links.Detached(c.NetNS, n.Interface) {
				listed[c.ID] = true
				faults = append(faults, Fault{
					Found: c.Name + " lost its link to bridge " + n.Interface,
					Did:   "reconnected the container",
					Repair: func(ctx context.Context) error {
						if links.Reattach(c.NetNS, n.Interface) { // a network manager could take a new interface again
							return nil
						}
						return b.reload(c.ID)(ctx)
					},
					Containers: []string{c.ID},
				})
			}
		}
	}
	return faults, nil
}

// reload returns a repair that makes Podman set up the networks of the given containers again, or of all.
func (b *Board) reload(ids ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		b.reloading.Lock()
		defer b.reloading.Unlock()
		defer b.Agent.NetworksReloaded()
		if len(ids) == 0 {
			return podman.ReloadNetworks(ctx)
		}
		return podman.ReloadNetworksOf(ctx, ids...)
	}
}

// resolverDir has the PID of aardvark-dns, and a file for each network that it serves.
const resolverDir = "/run/containers/networks/aardvark-dns"

func (b *Board) checkResolver(used []bridge) ([]Fault, error) {
	text, _ := os.ReadFile(filepath.Join(resolverDir, "aardvark.pid")) // a missing file means no process
	if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil && syscall.Kill(pid, 0) != syscall.ESRCH {
		return nil, nil
	}
	for _, n := range used {
		if _, err := os.Stat(filepath.Join(resolverDir, n.Name)); err == nil {
			return []Fault{{
				Found:  "Podman's DNS server aardvark-dns has exited",
				Did:    "started it",
				Repair: b.reload(n.containers[0].ID),
			}}, nil
		}
	}
	return nil, nil
}

// RulesLost restores Podman's firewall rules, and returns when that is done. It calls notify to trigger the repair.
func (b *Board) RulesLost(ctx context.Context, notify func(Trigger)) error {
	if used, _ := b.knownBridges(); !slices.ContainsFunc(used, func(n bridge) bool { return !n.Internal }) {
		return b.reload()(ctx) // no app is affected, and the first container may only be starting
	}
	restored := make(chan struct{})
	b.rulesLost.Store(&restored)
	notify(Firewall)
	select {
	case <-restored:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("restore Podman's firewall rules: %w", ctx.Err())
	}
}

func (b *Board) checkPodmanRules(context.Context) ([]Fault, error) {
	restored := b.rulesLost.Load()
	if restored == nil {
		return nil, nil
	}
	return []Fault{{
		Found: "Podman's firewall rules were removed",
		Did:   "restored them",
		Repair: func(ctx context.Context) error {
			err := b.reload()(ctx)
			if err == nil {
				b.rulesLost.Store(nil)
				close(*restored)
			}
			return err
		},
	}}, nil
}
