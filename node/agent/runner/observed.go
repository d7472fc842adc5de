package runner

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// maxNames limits the number of volume names, and of network names, that are reported.
const maxNames = 1000

// belongsToCluster reports whether c has this cluster's label. Other containers are never touched.
func (w *Runner) belongsToCluster(c podman.Container) bool {
	return c.Labels[workload.LabelCluster] == w.opts.Cluster
}

// setObserved processes a Podman snapshot. While Podman is down, the units are left unchanged. When it returns,
// everything is checked again.
func (w *Runner) setObserved(s podman.Snapshot) {
	back := s.Up && !w.up
	w.up = s.Up
	if !s.Up {
		return
	}
	ignored := func(c podman.Container) bool { return !w.belongsToCluster(c) || c.Labels[labelOneOff] == w.id }
	w.picture = slices.DeleteFunc(slices.Clone(s.Containers), ignored)
	if !w.seen {
		w.inherited = slices.Clone(w.picture)
	}
	w.seen = true
	w.observeSteps()
	if w.planned {
		w.assign(back)
	}
	if back {
		w.survey()
	}
}

// assign matches the containers in the snapshot to units, and creates units for containers that are not in the plan.
func (w *Runner) assign(back bool) {
	hints := map[string]*podman.Container{}
	for i := range w.picture {
		c := &w.picture[i]
		id := cmp.Or(c.Labels[workload.LabelInstance], c.Name)
		if other := hints[id]; other != nil { // created manually with another container's labels
			if c.Name == id {
				c, hints[id] = other, c
			}
			id = "container:" + c.ID
		}
		hints[id] = c
	}
	for id := range hints {
		w.unit(id)
	}
	for id, u := range w.units {
		w.applyObserved(u, hints[id], back)
	}
}

// applyObserved updates a unit from its container in the snapshot.
func (w *Runner) applyObserved(u *unit, c *podman.Container, back bool) {
	news := back || !same(c, u.hint)
	u.hint = c
	switch {
	case same(c, u.ctr):
	case !u.touched && !u.asked && u.busy == "":
		w.put(u, c)
		u.cold = u.cold || !u.seenRunning
	case news:
		u.uncertain = true
	}
}

// same reports whether a and b are equal, ignoring Health.
func same(a, b *podman.Container) bool {
	if a == nil || b == nil {
		return a == b
	}
	x, y := *a, *b
	// Piccolo's own checks change the health.
	x.Health, y.Health = "", ""
	return reflect.DeepEqual(x, y)
}

// survey lists Podman's volumes and networks, and removes those that are left over.
func (w *Runner) survey() {
	if w.surveying {
		w.surveyAgain = true
		return
	}
	w.surveying = true
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		volumes, err := w.opts.Podman.Volumes(ctx)
		var networks []podman.Network
		if err == nil {
			networks, err = w.opts.Podman.Networks(ctx)
			w.sweepHomeVolumes(ctx, volumes)
		}
		w.post(w.ctx, func() {
			w.surveying = false
			if err != nil {
				w.opts.Logger.Debug("cannot list volumes and networks", "error", err)
			} else {
				w.surveyed(volumes, networks)
				w.sweep(networks)
				w.sweepAnonymous()
				w.sweepScratch(volumes)
				w.sweepHooks()
			}
			if w.surveyAgain {
				w.surveyAgain = false
				w.survey()
			}
		})
	})
}

// compareVolumes starts a survey if the volume directories show that the user has created or removed a volume. Nothing
// else signals that, and placement depends on where volumes are.
func (w *Runner) compareVolumes() {
	listed := w.listed
	w.operations.Go(func() {
		if !slices.Equal(w.opts.Paths.VolumeDirs(), listed) {
			w.post(w.ctx, w.survey)
		}
	})
}

// compareShares updates the result of Shares.
func (w *Runner) compareShares() {
	asOf := w.pathChanges
	w.operations.Go(func() {
		shares := w.opts.Paths.Shares()
		w.post(w.ctx, func() {
			if asOf == w.pathChanges && !maps.Equal(shares, w.shares) {
				w.mu.Lock()
				w.shares = shares
				w.mu.Unlock()
				w.opts.OnChange()
			}
		})
	})
}

func (w *Runner) surveyed(volumes []podman.Volume, networks []podman.Network) {
	names := []string{}
	connected := []string{}
	before := w.listed
	anonymous := w.Anonymous()
	w.listed = nil
	for _, v := range volumes {
		w.listed = append(w.listed, v.Name)
		if !v.Anonymous && !isScratch(v.Name) && anonymous.Index(v.Name) < 0 && len(names) < maxNames {
			names = append(names, v.Name)
		}
	}
	for _, n := range networks {
		connected = append(connected, n.Name)
	}
	if len(connected) > maxNames {
		connected = nil // report unknown, because an omitted network would count as missing
	}
	slices.Sort(names)
	slices.Sort(w.listed)
	slices.Sort(connected)
	if w.keeper != nil && !slices.Equal(before, w.listed) {
		w.keeper.VolumesChanged()
	}
	w.mu.Lock()
	same := slices.Equal(names, w.volumes) && slices.Equal(connected, w.networkNames)
	w.volumes = names
	w.networkNames = connected
	w.mu.Unlock()
	if !same {
		w.opts.OnChange()
	}
}

// networksInUse returns the names of the networks used by planned instances and by those still being removed.
func (w *Runner) networksInUse() map[string]bool {
	out := map[string]bool{}
	for _, u := range w.order {
		if u.was == nil {
			continue
		}
		for _, use := range u.was.Spec.Networks { // including external ones, which a removed app may have created
			out[workload.NetworkName(u.was.App, use.Name, u.was.Networks[use.Name])] = true
		}
	}
	return out
}

// leavesNetwork reports whether a deleted unit may have left a network unused.
func (w *Runner) leavesNetwork(gone *unit) bool {
	if gone.was == nil {
		return true
	}
	used := w.networksInUse()
	for name, n := range usedNetworks(*gone.was) {
		if !used[workload.NetworkName(gone.was.App, name, n)] {
			return true
		}
	}
	return false
}

// sweep removes this cluster's unused networks, because their subnets may be assigned to another app. Podman refuses to
// remove a network that still has containers.
func (w *Runner) sweep(networks []podman.Network) {
	if !w.planned || w.older {
		return
	}
	used := w.networksInUse()
	unused := slices.DeleteFunc(slices.Clone(networks), func(n podman.Network) bool {
		return used[n.Name] || n.Labels[workload.LabelCluster] != w.opts.Cluster
	})
	if len(unused) == 0 {
		return
	}
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, operationTimeout)
		defer cancel()
		for _, n := range unused {
			if err := w.opts.Podman.RemoveNetwork(ctx, n.Name); err != nil && !errors.Is(err, podman.ErrInUse) {
				w.opts.Logger.Debug("cannot remove network", "network", n.Name, "error", err)
			}
		}
	})
}
