package repair

import (
	"cmp"
	"context"
	"strings"

	systemd "github.com/coreos/go-systemd/v22/unit"

	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
)

// checkSilentMounts finds shares and disks that do not respond. It impairs no container: a service may work without its
// share, and its health check decides that.
func (b *Board) checkSilentMounts(context.Context) (faults []Fault, _ error) {
	silent, err := b.Agent.SilentMounts()
	for _, mount := range silent {
		faults = append(faults, Fault{Found: mount.Error()})
	}
	return faults, err
}

// checkFailedMounts finds the mounts that an instance waits for, and that systemd has given up on.
func (b *Board) checkFailedMounts(ctx context.Context) (faults []Fault, _ error) {
	points, err := b.Agent.AwaitedMounts()
	if len(points) == 0 || !unit.Booted() {
		return nil, err
	}
	for _, point := range points {
		name := systemd.UnitNamePathEscape(point) + ".mount"
		_, active, err := unit.Status(ctx, name)
		if err != nil {
			return nil, err
		}
		mount := func(ctx context.Context) error { return unit.Revive(ctx, name) }
		faults = append(faults, mountFaults(point, active, mount)...)
	}
	return faults, nil
}

// mountFaults judges a missing mount by the ActiveState of its unit. An inactive one is left alone, because the
// administrator may have unmounted it to work on the disk.
func mountFaults(point, active string, mount func(context.Context) error) []Fault {
	switch active {
	case "failed":
		return []Fault{{Found: point + " failed to mount", Did: "mounted it", Repair: mount}}
	case "activating": // an attempt can outlast repairTimeout, and the alert must not end meanwhile
		return []Fault{{Found: point + " is still being mounted"}}
	}
	return nil
}

// checkHungContainers finds the containers on which an operation of Podman does not end.
func (b *Board) checkHungContainers(context.Context) (faults []Fault, _ error) {
	for _, c := range b.Podman.Locked() {
		found := "Podman hangs on container " + cmp.Or(c.Name, c.ID)
		if i, ok := b.Agent.InstanceOf(c.ID); ok {
			found = "Podman hangs on " + i.ID + mountedShares(i)
		}
		faults = append(faults, Fault{Found: found, Containers: []string{c.ID}})
	}
	return faults, nil
}

// mountedShares names what Podman mounts for an instance's volumes, as the end of a sentence.
func mountedShares(i workload.Instance) string {
	var devices []string
	for _, m := range i.Spec.Mounts {
		if device := i.Volumes[m.Source].DriverOpts["device"]; device != "" {
			devices = append(devices, device)
		}
	}
	if len(devices) == 0 {
		return ""
	}
	return " (which mounts " + strings.Join(devices, " and ") + ")"
}
