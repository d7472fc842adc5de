package runner

import (
	"context"
	"errors"
	"reflect"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// maxNames bounds the names of volumes that are told, and those of networks.
const maxNames = 1000

// belongsToCluster reports whether a container is this cluster's. No other one is touched.
func (w *Runner) belongsToCluster(c podman.Container) bool {
	return c.Labels[workload.LabelCluster] == w.opts.Cluster
}

// setObserved takes in Podman's picture. From a Podman that does not answer nothing is
// concluded; when it is back everything is looked at again.
func (w *Runner) setObserved(s podman.Snapshot) {
	back := s.Up && !w.up
	w.up = s.Up
	if !s.Up {
		return
	}
	w.seen = true
	w.picture = slices.DeleteFunc(slices.Clone(s.Containers), func(c podman.Container) bool { return !w.belongsToCluster(c) })
	if w.planned {
		w.assign(back)
	}
	if back {
		w.survey()
	}
}

// assign gives each unit its container out of the picture, and makes units of
// containers that are not in the plan.
func (w *Runner) assign(back bool) {
	hints := map[string]*podman.Container{}
	for i := range w.picture {
		c := &w.picture[i]
		id := c.Labels[workload.LabelInstance]
		if id == "" {
			id = c.Name
		}
		if other := hints[id]; other != nil { // made by hand after another one's labels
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

// applyObserved takes in what the picture has of a unit's container.
func (w *Runner) applyObserved(u *unit, c *podman.Container, back bool) {
	news := back || !same(c, u.hint)
	u.hint = c
	switch {
	case same(c, u.box):
	case !u.touched && !u.asked && u.busy == "":
		w.put(u, c)
	case news:
		u.doubt = true
	}
}

// same reports whether two sights of a container differ in nothing that matters
// here.
func same(a, b *podman.Container) bool {
	if a == nil || b == nil {
		return a == b
	}
	x, y := *a, *b
	x.Health, y.Health = "", "" // piccolo's own checks have changed it
	return reflect.DeepEqual(x, y)
}

// survey lists Podman's volumes and networks.
func (w *Runner) survey() {
	if w.surveying {
		w.surveyAgain = true
		return
	}
	w.surveying = true
	w.operations.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, patience)
		defer cancel()
		volumes, err := w.opts.Podman.Volumes(ctx)
		var networks []podman.Network
		if err == nil {
			networks, err = w.opts.Podman.Networks(ctx)
		}
		w.post(w.ctx, func() {
			w.surveying = false
			if err != nil {
				w.opts.Logger.Debug("volumes and networks not listed", "error", err)
			} else {
				w.surveyed(volumes, networks)
				w.sweep(networks)
			}
			if w.surveyAgain {
				w.surveyAgain = false
				w.survey()
			}
		})
	})
}

// compareVolumes lists Podman's volumes again if somebody has made or removed one by hand.
// Only their directories tell: a service with a volume is placed where it lies.
func (w *Runner) compareVolumes() {
	listed := w.listed
	w.operations.Go(func() {
		if !slices.Equal(w.opts.Paths.VolumeDirs(), listed) {
			w.post(w.ctx, w.survey)
		}
	})
}

func (w *Runner) surveyed(volumes []podman.Volume, networks []podman.Network) {
	names, connected := []string{}, []string{}
	w.listed = nil
	for _, v := range volumes {
		w.listed = append(w.listed, v.Name)
		if !v.Anonymous && len(names) < maxNames {
			names = append(names, v.Name)
		}
	}
	for _, n := range networks {
		connected = append(connected, n.Name)
	}
	if len(connected) > maxNames {
		connected = nil // not known: one that is left out would count as missing
	}
	slices.Sort(names)
	slices.Sort(w.listed)
	slices.Sort(connected)
	w.mu.Lock()
	same := slices.Equal(names, w.volumes) && slices.Equal(connected, w.networkNames)
	w.volumes, w.networkNames = names, connected
	w.mu.Unlock()
	if !same {
		w.opts.OnChange()
	}
}

// networksInUse are the names of the networks of the plan's instances, and of those that are
// being removed.
func (w *Runner) networksInUse() map[string]bool {
	out := map[string]bool{}
	for _, u := range w.order {
		if u.was == nil {
			continue
		}
		for _, use := range u.was.Spec.Networks { // an external one too: it may be of an app that is gone
			out[workload.NetworkName(u.was.App, use.Name, u.was.Networks[use.Name])] = true
		}
	}
	return out
}

// leavesNetwork reports whether an instance that is gone may have had a network that no other
// one uses.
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

// sweep removes this cluster's networks that no instance uses, since another app may be given
// their addresses. Podman keeps one that has a container.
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
		ctx, cancel := context.WithTimeout(w.ctx, patience)
		defer cancel()
		for _, n := range unused {
			if err := w.opts.Podman.RemoveNetwork(ctx, n.Name); err != nil && !errors.Is(err, podman.ErrInUse) {
				w.opts.Logger.Debug("network not removed", "network", n.Name, "error", err)
			}
		}
	})
}
