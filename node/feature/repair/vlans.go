package repair

import (
	"cmp"
	"context"
	"slices"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// vlansOf returns the running containers of Piccolo by the VLAN interface that is the parent of their network.
func vlansOf(containers []podman.Container, networks []podman.Network) map[string][]string {
	used := map[string][]string{}
	for _, n := range networks {
		if _, id := netmon.VLAN(n.Interface); id == 0 || n.Driver == "bridge" || n.Labels[workload.LabelCluster] == "" {
			continue
		}
		for _, c := range containers {
			attached := c.State == podman.StateRunning && slices.Contains(c.Networks, n.Name)
			if attached && !slices.Contains(used[n.Interface], c.ID) {
				used[n.Interface] = append(used[n.Interface], c.ID)
			}
		}
	}
	return used
}

// checkVLANs uses the networks that the check of the bridges has listed, so that it does not wake Podman.
func (b *Board) checkVLANs(context.Context) (faults []Fault, _ error) {
	used := vlansOf(b.Agent.Processes(), cmp.Or(b.listed.Load(), &listing{}).networks)
	if len(used) == 0 {
		return nil, nil
	}
	links, err := netmon.ListLinks()
	if err != nil {
		return nil, err
	}
	for name, ids := range used {
		switch exists, up := links.State(name); {
		case !exists: // the containers' interfaces were removed with it
			faults = append(faults, Fault{
				Found: "VLAN " + name + " was removed",
				Did:   "created it and reconnected its containers",
				Repair: func(ctx context.Context) error {
					if err := netmon.EnsureVLAN(name); err != nil {
						return err
					}
					return b.reload(ids...)(ctx)
				},
				Containers: ids,
			})
		case !up:
			faults = append(faults, Fault{
				Found: "VLAN " + name + " was set down",
				Did:   "set it up",
				Repair: func(context.Context) error {
					return netmon.EnsureVLAN(name)
				},
				Containers: ids,
			})
		}
	}
	return faults, nil
}
