package runner

import (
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
	"piccolo.io/piccolo/podman"
)

// networkChanged is why a container goes whose network is to be another one: Podman changes none that is in use.
const networkChanged = "a network of its app has changed, and it is recreated"

// compareAgain is the pause before networks are compared again that Podman could not tell of.
const compareAgain = 10 * time.Second

// definition is what a network was made of, for its label.
func definition(n workload.Network) string {
	n.Labels = nil
	b, err := json.Marshal(n)
	if err != nil { // it is of texts only
		return err.Error()
	}
	return string(b)
}

// redefineNetworks has the containers recreated whose networks a new plan defines otherwise than the one before: at
// once, since a rollout counts what is still well as good.
func (w *Runner) redefineNetworks() {
	redefined := map[string]string{}
	for _, u := range w.order {
		if u.want == nil {
			continue
		}
		had := u.addresses
		if u.addresses = clusterAddresses(*u.want); u.box == nil {
			continue
		}
		if had != nil && !slices.Equal(had, u.addresses) { // it has moved to another network, which others may be on
			u.outdated = networkChanged
		}
		for name, n := range usedNetworks(*u.want) {
			key, wanted := u.want.App+"/"+name, networkOf(w.opts.Cluster, u.want.App, name, n).Labels[workload.LabelDefinition]
			before, guest := w.compared[key], w.guest(u.want.App, workload.NetworkName(u.want.App, name, n))
			if before != "" && before != wanted && guest == "" {
				u.outdated, redefined[key] = networkChanged, wanted
			}
		}
	}
	maps.Copy(w.compared, redefined)
}

// clusterAddresses are the instance's on the cluster's network, sorted.
func clusterAddresses(i workload.Instance) (out []string) {
	for _, use := range i.Spec.Networks {
		if use.Cluster && use.IPv4Address != "" {
			out = append(out, use.IPv4Address)
		}
	}
	slices.Sort(out)
	return out
}

// guest is another app with a container on an app's network; empty where there is none. As long as it is there, Podman
// leaves the network as it is.
func (w *Runner) guest(app, network string) string {
	for _, u := range w.order {
		i := u.instance()
		if u.box == nil || i.App == app {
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

// unchanged says which network of an instance is not yet as the plan has it, of several the first; empty where all are.
func (w *Runner) unchanged(i *workload.Instance) string {
	if i == nil {
		return ""
	}
	for _, use := range i.Spec.Networks {
		if at, ok := w.joined[i.App+"/"+use.Name]; ok {
			return fmt.Sprintf("network %s changes when app %s has left it", at, w.guest(i.App, at))
		}
	}
	return ""
}

// compareNetworks has the containers recreated whose networks are not as the plan has them: their own spec may be as
// before. Each definition is compared once.
func (w *Runner) compareNetworks() {
	for key, at := range w.joined {
		if app, _, _ := strings.Cut(key, "/"); w.guest(app, at) == "" { // it can be changed now
			delete(w.joined, key)
			delete(w.compared, key)
		}
	}
	known, unknown := map[string]string{}, map[string]podman.Network{}
	for _, u := range w.order {
		if u.want == nil {
			continue
		}
		for name, n := range usedNetworks(*u.want) {
			key, wanted := u.want.App+"/"+name, networkOf(w.opts.Cluster, u.want.App, name, n)
			known[key] = w.compared[key]
			if u.box != nil && known[key] != wanted.Labels[workload.LabelDefinition] {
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
		ctx, cancel := context.WithTimeout(w.ctx, patience)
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
				w.opts.Logger.Debug("networks not compared", "error", failed)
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
				if u.want == nil || u.box == nil {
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

// replaceable reports whether the network that was found in place of the wanted one is of the same app, and of another
// definition. err is EnsureNetwork's.
func replaceable(want, found podman.Network, err error) bool {
	for _, label := range []string{workload.LabelCluster, workload.LabelApp} {
		if found.Labels[label] != want.Labels[label] {
			return false
		}
	}
	made, known := found.Labels[workload.LabelDefinition]
	return errors.Is(err, podman.ErrConflict) || known && made != want.Labels[workload.LabelDefinition]
}

// networks makes those of the instance's that are not there, or not as the plan has them.
func (w *Runner) networks(ctx context.Context, i workload.Instance) error {
	for name, n := range usedNetworks(i) {
		want := networkOf(w.opts.Cluster, i.App, name, n)
		found, err := w.opts.Podman.EnsureNetwork(ctx, want)
		if n.Name == "" && ofAnotherApp(found.Labels, i.App) {
			return fmt.Errorf("network %s on this board belongs to another app; rename %s in the Compose file", want.Name, name)
		}
		if replaceable(want, found, err) {
			switch removed := w.opts.Podman.RemoveNetwork(ctx, want.Name); {
			case removed == nil:
				_, err = w.opts.Podman.EnsureNetwork(ctx, want)
			case !errors.Is(removed, podman.ErrInUse): // else the old one serves as long as it can
				err = removed
			}
		}
		if err != nil {
			freed, held := w.freeSubnets(ctx, want)
			if freed {
				_, err = w.opts.Podman.EnsureNetwork(ctx, want)
			}
			if err != nil && held != "" {
				return fmt.Errorf("network %s has the addresses of %s, and containers that were left: if you do not need them, `podman network rm -f %s`", held, want.Name, held)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// freeSubnets removes networks that have a wanted one's addresses and no container, and reports
// whether there were any. They are left from an app that is gone, or from another cluster. held
// is one of another cluster that still has containers.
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

// shareNetwork reports whether two instances use a network of their app.
func shareNetwork(a, b workload.Instance) bool {
	theirs := usedNetworks(b)
	for name := range usedNetworks(a) {
		if _, both := theirs[name]; both && a.App == b.App {
			return true
		}
	}
	return false
}

// deviceNumbers are the kernel's numbers of the devices that a container is made with; Podman keeps them, and a stick
// that is plugged in again has another one. A device that is not there has none. Of a directory they are those of all
// devices in it.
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
			if err == nil && unix.Stat(name, &s) == nil && (s.Mode&unix.S_IFMT == unix.S_IFCHR || s.Mode&unix.S_IFMT == unix.S_IFBLK) {
				all = append(all, fmt.Sprintf("%d:%d", unix.Major(uint64(s.Rdev)), unix.Minor(uint64(s.Rdev))))
			}
			return nil
		})
	}
	return strings.Join(all, " ")
}

// devicesChanged reports whether a container that is to start was made with other devices than the board has now. Of one without
// the label this is not known, and it is kept: its nameless volumes would go with it.
func (u *unit) devicesChanged() bool {
	made, known := u.box.Labels[workload.LabelDevices]
	return known && deviceNumbers(u.want.Spec.Devices) != made
}

// deviceAgain is the pause before a missing device is looked for again where no event tells of it.
const deviceAgain = time.Minute

// unplugged keeps a container waiting whose device is not there, and reports whether it does.
func (w *Runner) unplugged(u *unit) bool {
	for _, d := range u.want.Spec.Devices {
		if _, err := filepath.EvalSymlinks(d.Source); err != nil {
			w.wait(u, fmt.Sprintf("device %s is missing; plug it in", d.Source))
			w.deadline(w.now + deviceAgain)
			return true
		}
	}
	return false
}

// DevicesChanged tells that devices of the board have come or gone.
func (w *Runner) DevicesChanged() { w.changed(func(*inbox) {}) }

const (
	// placeAgain is the pause between two looks at the addresses of a container.
	placeAgain = time.Minute
	// addressDelay is the pause before another attempt where the node lacks an address
	// for DNS: after a power cut its router may be slower than itself.
	addressDelay = 10 * time.Second
	// addressTries is how often that is done, for half an hour; after the first
	// addressWaits, two minutes, the container is recreated for the others.
	addressTries, addressWaits = 180, 12
)

// delayAfter is the pause before the next attempt to start a container, after err.
func (u *unit) delayAfter(err error, s workload.ContainerSpec) time.Duration {
	if !errors.Is(err, podman.ErrNoAddress) || !podman.ServesDNS(portsOf(s)) || u.placeless >= addressTries {
		return u.nextDelay(s.Restart)
	}
	u.placeless++
	u.placeAt = 0 // the node may have another one by then
	return addressDelay
}

// checkDNSAddresses has it looked at whether a container serves DNS at the addresses that the
// node has, and reports whether that is under way.
func (w *Runner) checkDNSAddresses(u *unit) bool {
	has, refused := u.box.Ports, u.placeless >= addressWaits
	if !podman.ServesDNS(portsOf(u.want.Spec)) || len(has) == 0 { // Podman has not told its ports
		return false
	}
	if w.now < u.placeAt {
		w.deadline(u.placeAt)
		return false
	}
	u.placeAt = w.now + placeAgain
	w.operation(u, opInspect, w.looks, patience, func(ctx context.Context) func() {
		displaced, err := w.opts.Podman.Displaced(ctx, has, refused)
		return func() {
			if displaced {
				u.outdated = "it does not serve DNS at the addresses that this node has now, and is recreated for them"
			}
			if err != nil {
				w.opts.Logger.Debug("the addresses of a container cannot be looked at", "instance", u.id, "error", err)
			}
		}
	})
	return true
}
