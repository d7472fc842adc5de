package agent

import (
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// withStarted returns the listed containers, plus the starts that the list does not show yet. The runner knows of its
// own starts before the Podman watch does, and a report must have the container of every instance that it calls
// running. The caller must hold mu.
func (a *Agent) withStarted(running []podman.Container) []workload.Container {
	if !a.complete {
		return a.containers
	}
	byName := func(c workload.Container, name string) int { return strings.Compare(c.Name, name) }
	list := slices.Clone(a.containers)
	for _, c := range running {
		started := a.ownContainer(c)
		at, listed := slices.BinarySearchFunc(list, c.Name, byName)
		switch {
		case listed && predates(list[at], c):
			list[at] = started
		case !listed && len(list) < maxReported:
			list = slices.Insert(list, at, started)
		}
	}
	return list
}

// predates reports whether a listed container knows nothing of the run of c. One that shows its end is newer.
func predates(listed workload.Container, c podman.Container) bool {
	sameRun := listed.StartedAt != nil && listed.StartedAt.Equal(c.StartedAt)
	return listed.ID != c.ID || listed.State != string(podman.StateRunning) && !sameRun
}

// ownContainer converts a container of this node.
func (a *Agent) ownContainer(c podman.Container) workload.Container {
	out := fromPodman(c)
	out.Node = a.opts.Identity.ID
	out.NodeName = a.opts.Identity.Name
	return out
}
