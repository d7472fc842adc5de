package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/sshhint"
	"piccolo.io/piccolo/podman"
)

// networkChanged is the reason for recreating a container whose network has changed. Podman cannot modify a network
// that is in use.
const networkChanged = "network changed; recreating the container"

// compareAgain is the retry delay after a failed network comparison.
const compareAgain = 10 * time.Second

// definition serializes a network's settings for its definition label.
func definition(n workload.Network) string {
	n.Labels = nil
	b, err := json.Marshal(n)
	if err != nil { // cannot happen with these field types
		return err.Error()
	}
	return string(b)
}

// redefineNetworks marks containers as outdated if the new plan changes their networks. It does so immediately, because
// a rollout would otherwise count the old containers as ready.
func (w *Runner) redefineNetworks() {
	redefined := map[string]string{}
	for _, u := range w.order {
		if u.want == nil {
			continue
		}
		had := u.addresses
		u.addresses = clusterAddresses(*u.want)
		if u.ctr == nil {
			continue
		}
		if had != nil && !slices.Equal(had, u.addresses) { // moved to another network, which may already be in use
			u.outdated = networkChanged
		}
		for name, n := range usedNetworks(*u.want) {
			key := u.want.App + "/" + name
			wanted := networkOf(w.opts.Cluster, u.want.App, name, n).Labels[workload.LabelDefinition]
			before := w.compared[key]
			guest := w.guest(u.want.App, workload.NetworkName(u.want.App, name, n))
			if before != "" && before != wanted && guest == "" {
				u.outdated = networkChanged
				redefined[key] = wanted
			}
		}
	}
	maps.Copy(w.compared, redefined)
}

// forgetComparisons makes compareNetworks check the networks of instances that have taken over existing containers. An
// earlier comparison has not marked those, so they would keep an outdated network from being replaced.
func (w *Runner) forgetComparisons(adopted []workload.Instance) {
	for _, i := range adopted {
		for name := range usedNetworks(i) {
			delete(w.compared, i.App+"/"+name)
		}
	}
}

// clusterAddresses returns the instance's sorted addresses on the cluster network.
func clusterAddresses(i workload.Instance) (out []string) {
	for _, use := range i.Spec.Networks {
		if use.Cluster && use.IPv4Address != "" {
			out = append(out, use.IPv4Address)
		}
	}
	slices.Sort(out)
	return out
}

// guest returns another app that has a container on app's network, or "". The network cannot be recreated while that
// container exists.
func (w *Runner) guest(app, network string) string {
	for _, u := range w.order {
		i := u.instance()
		if u.ctr == nil || i.App == app {
			continue
		}
		for _, use := range i.Spec.Networks {
			if n := i.Networks[use.Name]; workload.NetworkName(i.App, use.Name, n) == network {
				return i.App
			}
		}
	}
	return ""
}

// unchanged returns a status reason for the first network of i whose change is still pending, or noReason.
func (w *Runner) unchanged(i *workload.Instance) workload.Text {
	if i == nil {
		return noReason
	}
	for _, use := range i.Spec.Networks {
		if at, ok := w.joined[i.App+"/"+use.Name]; ok {
			otherApp := workload.OtherApp(w.guest(i.App, at))
			return workload.Say("network ", at, " will be updated when ", otherApp, " stops using it")
		}
	}
	return noReason
}

// compareNetworks marks containers as outdated if their Podman networks differ from the plan, even if their own spec is
// unchanged. Each definition is compared once.
func (w *Runner) compareNetworks() {
	for key, at := range w.joined {
		if app, _, _ := strings.Cut(key, "/"); w.guest(app, at) == "" { // it can be changed now
			delete(w.joined, key)
			delete(w.compared, key)
		}
	}
	known := map[string]string{}
	unknown := map[string]podman.Network{}
	for _, u := range w.order {
		if u.want == nil {
			continue
		}
		for name, n := range usedNetworks(*u.want) {
			key := u.want.App + "/" + name
			wanted := networkOf(w.opts.Cluster, u.want.App, name, n)
			known[key] = w.compared[key]
			if u.ctr != nil && known[key] != wanted.Labels[workload.LabelDefinition] {
				unknown[key] = wanted
			}
		}
	}
	w.compared = known
	maps.DeleteFunc(w.joined, func(key, _ string) bool { _, used := known[key]; return !used })
	switch {
	case len(unknown) == 0 || w.comparing || !w.up:
		return
	case w.now < w.compareAt:
		w.deadline(w.compareAt)
		return
	}
	w.comparing = true
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		changed := map[string]bool{}
		var failed error
		for key, n := range unknown {
			found, err := w.opts.Podman.EnsureNetwork(ctx, n)
			changed[key] = replaceable(n, found, err)
			if err != nil && !errors.Is(err, podman.ErrConflict) {
				failed = err
			}
		}
		w.post(w.ctx, func() {
			w.comparing = false
			if failed != nil {
				w.compareAt = w.now + compareAgain
				w.opts.Logger.Debug("cannot compare networks", "error", failed)
				return
			}
			for key, n := range unknown {
				w.compared[key] = n.Labels[workload.LabelDefinition]
				delete(w.joined, key)
				if changed[key] && w.guest(n.Labels[workload.LabelApp], n.Name) != "" {
					w.joined[key] = n.Name
				}
			}
			for _, u := range w.order {
				if u.want == nil || u.ctr == nil {
					continue
				}
				for name := range usedNetworks(*u.want) {
					if key := u.want.App + "/" + name; changed[key] && w.joined[key] == "" {
						u.outdated = networkChanged
					}
				}
			}
		})
	})
}

// replaceable reports whether found belongs to the same app as want but has a different definition. err is the error
// from EnsureNetwork.
func replaceable(want, found podman.Network, err error) bool {
	for _, label := range []string{workload.LabelCluster, workload.LabelApp} {
		if found.Labels[label] != want.Labels[label] {
			return false
		}
	}
	made, known := found.Labels[workload.LabelDefinition]
	return errors.Is(err, podman.ErrConflict) || known && made != want.Labels[workload.LabelDefinition]
}

// networks creates the instance's missing networks and recreates those that differ from the plan. It returns
// their gateways that answer DNS queries, by network.
func (w *Runner) networks(ctx context.Context, i workload.Instance) (map[string]string, error) {
	if err := w.ensureParents(i); err != nil {
		return nil, err
	}
	servers := map[string]string{}
	for name, n := range usedNetworks(i) {
		want := networkOf(w.opts.Cluster, i.App, name, n)
		found, err := w.opts.Podman.EnsureNetwork(ctx, want)
		if n.Name == "" && ofAnotherApp(found.Labels, i.App) {
			return nil, fmt.Errorf("network %s on this node belongs to another app; rename %s in the Compose file",
				want.Name, name)
		}
		if replaceable(want, found, err) {
			switch removed := w.opts.Podman.RemoveNetwork(ctx, want.Name); {
			case removed == nil:
				found, err = w.opts.Podman.EnsureNetwork(ctx, want)
			case !errors.Is(removed, podman.ErrInUse): // if it is still in use, keep the old network
				err = removed
			}
		}
		if err != nil {
			freed, held := w.freeSubnets(ctx, want)
			if freed {
				found, err = w.opts.Podman.EnsureNetwork(ctx, want)
			}
			if err != nil && held != "" {
				return nil, fmt.Errorf("network %s overlaps %s and has leftover containers; "+
					"if you do not need them, run %s",
					held, want.Name, sshhint.Command(w.host(), "podman", "network", "rm", "-f", held))
			}
		}
		if err != nil {
			return nil, err
		}
		for _, s := range found.Subnets {
			if found.DNS && strings.Contains(s.Gateway, ".") {
				servers[name] = s.Gateway
			}
		}
	}
	return servers, nil
}

// nameServer chooses among the result of networks. It prefers the cluster network, where all names are known.
func nameServer(i workload.Instance, servers map[string]string) (local string) {
	for _, use := range i.Spec.Networks {
		if use.Cluster && servers[use.Name] != "" {
			return servers[use.Name]
		}
		local = cmp.Or(local, servers[use.Name])
	}
	return local
}

// ensureParents provides the parent interfaces of the instance's networks. A VLAN does not survive a reboot, so each
// start needs this too.
func (w *Runner) ensureParents(i workload.Instance) error {
	for _, n := range usedNetworks(i) {
		if parent := n.DriverOpts["parent"]; parent != "" && w.opts.EnsureParent != nil {
			if err := w.opts.EnsureParent(parent); err != nil {
				return err
			}
		}
	}
	return nil
}

// freeSubnets removes unused networks that overlap want, left over from a removed app or another cluster, and reports
// whether it removed any. held names an overlapping network of another cluster that still has containers.
func (w *Runner) freeSubnets(ctx context.Context, want podman.Network) (freed bool, held string) {
	if len(want.Subnets) == 0 {
		return false, ""
	}
	networks, err := w.opts.Podman.Networks(ctx)
	if err != nil {
		return false, ""
	}
	for _, n := range networks {
		cluster := n.Labels[workload.LabelCluster]
		if n.Name == want.Name || cluster == "" || !overlap(subnetsOf(n), subnetsOf(want)) {
			continue
		}
		switch err := w.opts.Podman.RemoveNetwork(ctx, n.Name); {
		case err == nil:
			freed = true
		case errors.Is(err, podman.ErrInUse) && cluster != w.opts.Cluster:
			held = n.Name
		}
	}
	return freed, held
}

func subnetsOf(n podman.Network) (out []string) {
	for _, s := range n.Subnets {
		out = append(out, s.Subnet)
	}
	return out
}

// shareNetwork reports whether two instances of the same app use the same network.
func shareNetwork(a, b workload.Instance) bool {
	theirs := usedNetworks(b)
	for name := range usedNetworks(a) {
		if _, both := theirs[name]; both && a.App == b.App {
			return true
		}
	}
	return false
}

// deviceNumbers returns the major and minor numbers of devices, with "-" for a missing one. Directories are walked.
// Podman fixes the numbers at creation, but a replugged USB device may get new ones.
func deviceNumbers(devices []workload.Device) string {
	var all []string
	for _, d := range devices {
		path, err := filepath.EvalSymlinks(d.Source)
		if err != nil {
			all = append(all, "-")
			continue
		}
		_ = filepath.WalkDir(path, func(name string, _ fs.DirEntry, err error) error {
			var s unix.Stat_t
			if err == nil && unix.Stat(name, &s) == nil &&
				(s.Mode&unix.S_IFMT == unix.S_IFCHR || s.Mode&unix.S_IFMT == unix.S_IFBLK) {
				all = append(all, fmt.Sprintf("%d:%d", unix.Major(uint64(s.Rdev)), unix.Minor(uint64(s.Rdev))))
			}
			return nil
		})
	}
	return strings.Join(all, " ")
}

// devicesChanged reports whether the device numbers have changed since the container was created. It returns false if
// the label is missing, so that an upgrade restarts nothing.
func (u *unit) devicesChanged() bool {
	made, known := u.ctr.Labels[workload.LabelDevices]
	return known && deviceNumbers(u.want.Spec.Devices) != made
}

// deviceAgain is the polling interval for a missing device, in case no event arrives.
const deviceAgain = time.Minute

// unplugged keeps the unit pending while one of its devices is missing, and reports whether it is waiting.
func (w *Runner) unplugged(u *unit) bool {
	for _, d := range u.want.Spec.Devices {
		if _, err := filepath.EvalSymlinks(d.Source); err != nil {
			w.wait(u, workload.Say("device ", d.Source, " is missing; plug it in"))
			w.deadline(w.now + deviceAgain)
			return true
		}
	}
	return false
}

// DevicesChanged notifies the Runner that a device was added or removed.
func (w *Runner) DevicesChanged() { w.changed(func(*inbox) {}) }

const (
	// placeAgain is the interval between checks of a DNS container's addresses.
	placeAgain = time.Minute
	// addressDelay is the retry delay when the node lacks an address for a DNS container. After a power cut, the router
	// may boot more slowly than the node.
	addressDelay = 10 * time.Second
	// addressTries limits those retries to half an hour. After addressWaits retries (two minutes), the container is
	// recreated with the remaining addresses.
	addressTries, addressWaits = 180, 12
)

// delayAfter returns the delay before retrying a start that failed with err.
func (u *unit) delayAfter(err error, s workload.ContainerSpec) time.Duration {
	if !errors.Is(err, podman.ErrNoAddress) || !podman.ServesDNS(portsOf(s)) || u.addressFailures >= addressTries {
		return u.nextDelay(s.Restart)
	}
	u.addressFailures++
	u.placeAt = 0 // the node may have a different address by then
	return addressDelay
}

// checkDNSAddresses periodically checks that a DNS container is published on the node's current addresses. It reports
// whether it started a check.
func (w *Runner) checkDNSAddresses(u *unit) bool {
	has := u.ctr.Ports
	refused := u.addressFailures >= addressWaits
	if !podman.ServesDNS(portsOf(u.want.Spec)) || len(has) == 0 { // no ports: Podman has not reported them
		return false
	}
	if w.now < u.placeAt {
		w.deadline(u.placeAt)
		return false
	}
	u.placeAt = w.now + placeAgain
	w.operation(u, opInspect, w.inspects, operationTimeout, func(ctx context.Context) func() {
		displaced, err := w.opts.Podman.Displaced(ctx, has, refused)
		return func() {
			if displaced {
				u.outdated = "node addresses changed; recreating the container to serve DNS on them"
			}
			if err != nil {
				w.opts.Logger.Debug("cannot check the container's DNS addresses", "instance", u.id, "error", err)
			}
		}
	})
	return true
}
